# Moving a study to its owners' latest data, and keeping the results of different data apart.

refresh_study <- function(study) {
  outcome <- call_api(login_of(study), "studies.refresh", list(study = study_id(study)))
  refreshed <- call_api(login_of(study), "studies.get", list(study = outcome$id))
  notes <- unlist(outcome$notes)
  if (refreshed$state != "active") {
    state <- paste0("Refresh ", substr(refreshed$id, 1, 8), " has not taken effect: it is ", refreshed$state, ".")
    fail(paste(c(state, notes), collapse = " "))
  }
  for (note in notes) message(printable(note))
  sites <- unname(refreshed$sites)
  registered <- as.POSIXct(as.numeric(text_field(sites, "version_ms")) / 1000, origin = "1970-01-01", tz = "UTC")
  list2DF(list(
    site = names(refreshed$sites),
    data_set = text_field(sites, "data_sets"),
    version = as.integer(text_field(sites, "version")),
    date = as.Date(registered)
  ))
}

data_changed <- function() {
  fail("The study or its data has changed since this result, so another query would describe other rows. Repeat the ",
       "call that gave the result.", type = "DataChanged")
}

study_version <- function(x, id = x$request$arguments$study) call_api(login_of(x$study), "studies.get", list(study = id))

# The server moves a query of a refreshed study to the new version.
require_same_study <- function(x) if (!is.null(study_version(x)[["superseded_by"]])) data_changed()

# An amendment that only adds a derived column keeps the data, so a model can be updated with that column.
update.lepton_model <- function(object, ...) {
  if (!is.null(object$request) && !"study" %in% names(match.call())) {
    data_of <- function(version) lapply(Filter(is.list, version$sites), `[`, c("data_sets", "version", "rows"))
    before <- data_of(study_version(object))
    now <- data_of(study_version(object, study_id(object$study)))
    if (length(now) != length(before) || !identical(now[names(before)], before)) data_changed()
  }
  NextMethod()
}
