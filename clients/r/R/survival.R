# Survival curves and cumulative incidences as data frames.

# Guarded studies and competing risks have further keys, which are kept.
step_frame <- function(steps, method) {
  known <- c(
    strata = "group", state = "cause", time = "time", n.risk = "at_risk", n.event = "events", n.censor = "censored",
    approx.n.risk = "approximate_at_risk",
    estimate = "survival", estimate = "incidence", std.error = "std_error", conf.low = "ci_low", conf.high = "ci_high",
    noise.std.error = "noise_std_error", noise.share = "noise_share"
  )
  present <- unique(unlist(lapply(steps, names)))
  frame <- as_frame(steps, c(known[known %in% present], setdiff(present, known)))
  if (all(is.na(frame$strata))) frame$strata <- NULL
  # A guarded study's counts are those of its rounded and merged steps, and a private study's are noisy.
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
  at <- as_array(sort(unique(as.double(times))))
  json <- if (is.null(at)) {
    object$json
  } else if (is_private(object)) {
    call_api(object$study$login, "stats.result", list(query = object$id, at = at))$report$json
  } else {
    ask_again(object, at = at)$json
  }
  step_frame(json[["at"]], json$method)
}
