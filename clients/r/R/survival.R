# Survival curves and cumulative incidences as data frames.

# Guarded studies and competing risks have further keys, which are kept.
step_frame <- function(steps) {
  known <- c(
    strata = "group", state = "cause", time = "time", n.risk = "at_risk", n.event = "events", n.censor = "censored",
    estimate = "survival", estimate = "incidence", std.error = "std_error", conf.low = "ci_low", conf.high = "ci_high"
  )
  present <- unique(unlist(lapply(steps, names)))
  frame <- as_frame(steps, c(known[known %in% present], setdiff(present, known)))
  if (all(is.na(frame$strata))) frame$strata <- NULL
  frame
}

tidy.lepton_km <- function(x, ...) {
  labelled <- function(group) lapply(group$steps, c, list(group = group$level))
  step_frame(unlist(lapply(x$json$groups, labelled), recursive = FALSE))
}

summary.lepton_km <- function(object, times = NULL, ...) {
  if (!is.null(times)) object <- ask_again(object, at = as_array(sort(unique(as.double(times)))))
  step_frame(object$json[["at"]])
}
