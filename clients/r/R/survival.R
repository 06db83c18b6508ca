# Survival curves and cumulative incidences as data frames.

# Guarded studies and competing risks have further keys, which are kept.
step_frame <- function(steps, method) {
  known <- c(
    strata = "group", state = "cause", time = "time", n.risk = "at_risk", n.event = "events", n.censor = "censored",
    approx.n.risk = "approximate_at_risk",
    estimate = "survival", estimate = "incidence", std.error = "std_error", conf.low = "ci_low", conf.high = "ci_high"
  )
  present <- unique(unlist(lapply(steps, names)))
  frame <- as_frame(steps, c(known[known %in% present], setdiff(present, known)))
  if (all(is.na(frame$strata))) frame$strata <- NULL
  # A guarded study's counts are those of its rounded and merged steps.
  is_count <- names(frame) %in% c("n.risk", "n.event", "n.censor")
  if (!identical(method, "exact")) names(frame)[is_count] <- paste0("approx.", names(frame)[is_count])
  frame
}

tidy.lepton_km <- function(x, ...) {
  labelled <- function(group) lapply(group$steps, c, list(group = group$level))
  step_frame(unlist(lapply(x$json$groups, labelled), recursive = FALSE), x$json$method)
}

summary.lepton_km <- function(object, times = NULL, ...) {
  chkDots(...)
  if (!is.null(times)) object <- ask_again(object, at = as_array(sort(unique(as.double(times)))))
  step_frame(object$json[["at"]], object$json$method)
}
