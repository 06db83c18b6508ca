# Proportional odds models, with the conventions of MASS::polr.

fed_polr <- function(study, formula, subset = NULL, weights = NULL, robust = FALSE, ref = NULL, cohort = NULL,
                     spend = NULL, dry_run = FALSE, again = FALSE, Hess = TRUE) {
  arguments <- plain_model_arguments(formula, ref, enquo0(weights), robust)
  fit <- ask(study, "ordinal", arguments, enquo0(subset), cohort, spending(spend, dry_run, again))
  if (!is.null(fit$json[["levels"]])) fit$zeta <- fit$coefficients[is_threshold(fit)]
  with_call(fit, match.call(), quote(lepton::fed_polr))
}

is_threshold <- function(fit) rev(seq_along(fit$json$terms)) < length(fit$json$levels)

coef.lepton_ordinal <- function(object, ...) by_term(object, "estimate")[!is_threshold(object)]

confint.lepton_ordinal <- function(object, parm, level = 0.95, method = "Wald", ...) {
  chkDots(...)
  require_wald(method)
  tails <- c(1 - level, 1 + level) / 2
  limits <- by_term(object, "estimate") + outer(by_term(object, "std_error"), stats::qnorm(tails))
  colnames(limits) <- paste(format(100 * tails, trim = TRUE, digits = 3), "%")
  limits[if (missing(parm)) !is_threshold(object) else parm, , drop = FALSE]
}

tidy.lepton_ordinal <- function(x, conf.int = FALSE, conf.level = 0.95, exponentiate = FALSE, ...) {
  chkDots(...)
  terms <- as_frame(x$json$terms, term_keys)
  if (conf.int) terms[c("conf.low", "conf.high")] <- as.data.frame(stats::confint(x, seq_len(nrow(terms)), conf.level))
  effects <- intersect(c("estimate", "conf.low", "conf.high"), names(terms))
  if (exponentiate) terms[effects] <- exp(terms[effects])
  terms$coef.type <- ifelse(is_threshold(x), "scale", "coefficient")
  terms
}

glance.lepton_ordinal <- function(x, ...) {
  data.frame(edf = x$json$rank, logLik = c(stats::logLik(x)), AIC = stats::AIC(x), deviance = stats::deviance(x),
             nobs = stats::nobs(x))
}

deviance.lepton_ordinal <- function(object, ...) object$json$deviance %or% NA_real_

anova.lepton_ordinal <- function(object, ...) likelihood_ratio_table(compared_fits(object, ...))

predict.lepton_ordinal <- function(object, newdata = NULL, type = c("class", "probs"), ...) {
  chkDots(...)
  type <- match.arg(type)
  estimates <- by_term(object, "estimate")
  if (anyNA(estimates)) fail("Some coefficients have no estimate, so there are no predictions. Remove their terms.")
  thresholds <- estimates[is_threshold(object)]
  # The design begins with the thresholds.
  x <- stats::model.matrix(object, newdata)[, -seq_along(thresholds), drop = FALSE]
  below <- stats::plogis(outer(-(x %*% stats::coef(object))[, 1], thresholds, `+`))
  levels <- unlist(object$json$levels)
  probabilities <- cbind(below, 1) - cbind(0, below)
  dimnames(probabilities) <- list(rownames(x), levels)
  if (type == "probs") probabilities else factor(levels[max.col(probabilities, "first")], levels)
}
