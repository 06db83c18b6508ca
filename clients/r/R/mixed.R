# Mixed models, with lme4's names.

fed_lmer <- function(study, formula, REML = TRUE, subset = NULL, ref = NULL, cohort = NULL,
                     spend = NULL, dry_run = FALSE, again = FALSE) {
  arguments <- plain_model_arguments(formula, ref, ml = if (is.null(flag(REML))) TRUE)
  fit <- ask(study, "mixed", arguments, enquo0(subset), cohort, spending(spend, dry_run, again))
  with_call(fit, match.call(), quote(lepton::fed_lmer))
}

fed_glmer <- function(study, formula, family, nAGQ = 1, subset = NULL, ref = NULL, cohort = NULL,
                      spend = NULL, dry_run = FALSE, again = FALSE) {
  if (!is.null(family_link(family))) fail("A mixed model needs the default link of binomial or poisson.")
  arguments <- plain_model_arguments(formula, ref, family = family_name(family), nagq = nAGQ)
  fit <- ask(study, "mixed", arguments, enquo0(subset), cohort, spending(spend, dry_run, again))
  with_call(fit, match.call(), quote(lepton::fed_glmer))
}

# For the models that have neither propensity weights, a meta-analysis nor imputation.
plain_model_arguments <- function(formula, ref, weights = rlang::quo(NULL), robust = FALSE, ...) {
  model_arguments(formula, weights, NULL, robust, ref, FALSE, 0, NULL, ...)
}

require_mixed <- function(fit) {
  if (!inherits(fit, "lepton_mixed")) fail("fit must be the result of fed_lmer() or fed_glmer().")
}

fed_varcorr <- function(fit) {
  require_mixed(fit)
  keys <- c(grp = "group", var1 = "term", var2 = "other", vcov = "variance", sdcor = "sd_or_correlation")
  components <- as_frame(fit$json$variance_components, keys)
  components[1:3] <- lapply(components[1:3], as.character)
  components
}

fed_is_singular <- function(fit) {
  require_mixed(fit)
  fit$json$singular
}

fixef.lepton_mixed <- function(object, ...) stats::coef(object)

# As in lme4, a list with each random term's covariance matrix.
VarCorr.lepton_mixed <- function(x, sigma = 1, ...) {
  table <- fed_varcorr(x)
  random <- table[!is.na(table$var1), ]
  blocks <- lapply(split(random, factor(random$grp, unique(random$grp))), covariance_block)
  structure(blocks, sc = stats::sigma(x), table = table, class = "lepton_varcorr")
}

covariance_block <- function(rows) {
  terms <- rows$var1[is.na(rows$var2)]
  others <- ifelse(is.na(rows$var2), rows$var1, rows$var2)
  block <- matrix(0, length(terms), length(terms), dimnames = list(terms, terms))
  block[cbind(c(rows$var1, others), c(others, rows$var1))] <- rows$vcov
  deviations <- stats::setNames(sqrt(diag(block)), terms)
  structure(block, stddev = deviations, correlation = block / outer(deviations, deviations))
}

as.data.frame.lepton_varcorr <- function(x, ...) attr(x, "table")

print.lepton_varcorr <- function(x, ...) {
  print(as.data.frame(x))
  invisible(x)
}

tidy.lepton_mixed <- function(x, ..., effects = "fixed") {
  if (identical(effects, "fixed")) return(tidy.lepton_model(x, ...))
  if (!identical(effects, "ran_pars")) fail('effects can be "fixed" or "ran_pars". Those of single groups stay at their sites.')
  table <- fed_varcorr(x)
  deviation <- paste0("sd__", ifelse(is.na(table$var1), "Observation", table$var1))
  term <- ifelse(is.na(table$var2), deviation, paste0("cor__", table$var1, ".", table$var2))
  data.frame(effect = effects, group = table$grp, term = term, estimate = table$sdcor)
}

ranef.lepton_mixed <- function(object, ...) fail("The effects of single groups stay at their sites. Use fed_varcorr(fit).")

sigma.lepton_mixed <- function(object, ...) object$json[["sigma"]] %or% 1

logLik.lepton_mixed <- function(object, REML = NULL, ...) {
  if (!is.null(REML) && !identical(REML, object$json$reml)) {
    fail("A fit has only the likelihood that it maximizes. Use logLik(update(fit, REML = ", isTRUE(REML), ")).")
  }
  structure(object$json$log_likelihood, df = object$json$parameters, nobs = stats::nobs(object), class = "logLik")
}

glance.lepton_mixed <- function(x, ...) {
  data.frame(nobs = stats::nobs(x), sigma = stats::sigma(x), logLik = c(stats::logLik(x)), AIC = stats::AIC(x),
             BIC = stats::BIC(x))
}

predict.lepton_mixed <- function(object, newdata = NULL, re.form = NULL, ...) {
  if (!identical(re.form, NA) && !identical(deparse(re.form), "~0")) {
    fail("The effects of single groups stay at their sites. For a typical group, pass re.form = NA.")
  }
  # The variables that only have random slopes come last, and newdata may lack them.
  parts <- unlist(lapply(object$json$design$columns, `[[`, "parts"), recursive = FALSE)
  object$json$design$variables <- utils::head(object$json$design$variables, max(0, field(parts, "variable") + 1))
  predict.lepton_model(object, newdata, ...)
}

drop1.lepton_mixed <- function(object, ...) fail("To test a term of a mixed model, use anova(smaller, larger).")

# As in lme4, REML fits are repeated by maximum likelihood, since their likelihoods depend on the fixed effects' coding.
anova.lepton_mixed <- function(object, ..., refit = TRUE) {
  fits <- compared_fits(object, ...)
  if (refit) fits <- lapply(fits, function(fit) if (fit$json$reml) ask_again(fit, ml = TRUE) else fit)
  method <- function(fit) list(fit$json$reml, fit$json$nagq, if (fit$json$reml) sort(names(stats::coef(fit))))
  if (length(unique(lapply(fits, method))) > 1) {
    fail("The fits must have the same method and nAGQ. With refit = FALSE, REML fits need the same fixed effects.")
  }
  likelihood_ratio_table(fits)
}

compared_fits <- function(object, ...) {
  fits <- c(list(object), Filter(function(each) inherits(each, "lepton_model"), list(...)))
  if (length(fits) < 2) fail("For this model, anova() compares nested fits, as in anova(smaller, larger).")
  outcome <- function(fit) list(class(fit), sub(" ~ .*", "", fit$json$formula), fit$json$family, fit$json$rows,
                                fit$request$arguments[["weights"]])
  if (length(unique(lapply(fits, outcome))) > 1) {
    fail("The fits must be of the same kind, with the same outcome, family, rows and weights. Give the smaller one ",
         "subset = !is.na(x) for each further column x of the larger one.")
  }
  if (any(vapply(fits, function(fit) fit$json$robust, TRUE))) fail("Likelihood-ratio tests do not hold with robust errors.")
  fits
}

likelihood_ratio_table <- function(fits) {
  parameters <- vapply(fits, function(fit) as.numeric(attr(stats::logLik(fit), "df")), 0)
  fits <- fits[order(parameters)]
  parameters <- sort(parameters)
  likelihoods <- vapply(fits, function(fit) c(stats::logLik(fit)), 0)
  gain <- c(NA, pmax(2 * diff(likelihoods), 0))
  df <- c(NA, diff(parameters))
  table <- data.frame(npar = parameters, AIC = 2 * (parameters - likelihoods), logLik = likelihoods, Chisq = gain, Df = df)
  table$`Pr(>Chisq)` <- stats::pchisq(gain, replace(df, df %in% 0, NA), lower.tail = FALSE)
  formulas <- vapply(fits, function(fit) fit$json$formula, "")
  models <- paste0("Model ", seq_along(fits), ": ", printable(formulas), collapse = "\n")
  structure(table, heading = c("Likelihood-ratio tests\n", models), class = c("anova", "data.frame"))
}
