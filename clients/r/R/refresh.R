# Moving a study to its owners' latest data.

refresh_study <- function(study) {
  outcome <- call_api(login_of(study), "studies.refresh", list(study = study_id(study)))
  refreshed <- call_api(login_of(study), "studies.get", list(study = outcome$transaction))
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
