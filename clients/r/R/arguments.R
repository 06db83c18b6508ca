# The arguments of R's own fitting functions that the queries lack.

# These only steer an optimizer, or choose what is stored or printed. They are never evaluated.
idle_arguments <- c(
  "control", "start", "etastart", "mustart", "init", "init.theta", "iter.max", "eps", "maxit", "verbose", "trace",
  "Hess", "model", "x", "y", "qr", "se.fit", "addOverall", "smd"
)

# These are accepted with the values that describe what Lepton does anyway.
settled_arguments <- list(
  na.action = c("na.omit", "na.exclude"), method = c("glm.fit", "qr", "logistic"), link = "log", singular.ok = "TRUE",
  rho = "0", conf.int = "0.95", type = "kaplan-meier", includeNA = "FALSE"
)

argument_remedies <- c(
  data = "The study has the rows. Pass it as the first argument, or to update() as study.",
  offset = "Write offset() in the formula.",
  cluster = "Write cluster(id) in a model's formula.",
  id = "Write cluster(id) in a model's formula.",
  contrasts = 'Choose reference levels with ref = c(sex = "Male"), or use fed_contrast().',
  method = "In a Cox model, use ties.",
  factorVars = "Write factor(x) among the variables.",
  includeNA = "Write addNA(x) among the variables."
)

check_other_arguments <- function(...) {
  given <- rlang::enquos0(...)
  names <- rlang::names2(given)
  own <- setdiff(names(formals(sys.function(sys.parent()))), "...")
  listing <- paste0("This function takes: ", paste(own, collapse = ", "), ".")
  for (at in which(!names %in% idle_arguments)) {
    name <- names[at]
    if (!nzchar(name)) fail("There are too many arguments. Give them by name.")
    allowed <- settled_arguments[[name]]
    if (length(allowed) && has_value(given[[at]], allowed)) next
    problem <- if (length(allowed)) paste0(name, " can only be ", paste(allowed, collapse = " or "), ".") else
      paste0("There is no argument ", name, ".")
    fail(problem, " ", if (name %in% names(argument_remedies)) argument_remedies[[name]] else listing)
  }
}

has_value <- function(quosure, allowed) {
  value <- rlang::eval_tidy(quosure)
  if (!is.function(value)) return(is.atomic(value) && isTRUE(as.character(value) %in% allowed))
  any(vapply(allowed, function(name) identical(value, get0(name, asNamespace("stats"))), TRUE))
}

# Every fitting function of R converts its `data` to a data frame, so this answers them all.
as.data.frame.lepton_study <- function(x, ...) {
  fail("A study's rows stay at their sites. Pass the study as the first argument of fed_glm(), fed_coxph(), fed_survfit(), ",
       "fed_survdiff(), fed_lmer(), fed_glmer(), fed_polr(), fed_glm_nb() or fed_table1(). To compare groups, use ",
       "fed_table1(tests = TRUE), fed_crosstab() or fed_histogram().")
}
