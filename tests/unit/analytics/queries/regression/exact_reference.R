# Fits the models in a JSON file to a CSV file, and prints R's results. `python -m ...exact_reference` runs it.
library(survival)
files <- commandArgs(TRUE)
rows <- read.csv(files[1], check.names = FALSE)
rows$person <- paste(rows$site, rows$id)
tight <- glm.control(epsilon = 1e-13, maxit = 100)

balance <- function(x, treated, w) {
  means <- function(w) c(weighted.mean(x[!treated], w[!treated]), weighted.mean(x[treated], w[treated]))
  before <- means(w * 0 + 1)
  spread <- sqrt(mean(if (is.logical(x)) before * (1 - before) else c(var(x[!treated]), var(x[treated]))))
  list(smd = diff(before) / spread, weighted_smd = diff(means(w)) / spread, weighted_mean_treated = means(w)[2])
}

fit_model <- function(model) {
  result <- list()
  rows$w <- if (is.null(model$weights)) 1 else rows[[model$weights]]
  if (!is.null(model$ipw)) {
    propensity <- glm(as.formula(model$ipw), binomial, rows, control = tight)
    treated <- propensity$y == 1
    rows$w <- ifelse(treated, 1 / fitted(propensity), 1 / (1 - fitted(propensity)))
    result$effective_rows <- as.vector(tapply(rows$w, treated, function(w) sum(w)^2 / sum(w^2)))
    covariates <- list(age = rows$age, `sex M` = rows$sex == "M", `arm a` = rows$arm == "a")
    result$balance <- lapply(covariates, balance, treated, rows$w)
  }
  is_clustered <- grepl("cluster", model$formula)
  formula <- sub(" + cluster(id)", "", model$formula, fixed = TRUE)
  if (startsWith(formula, "Surv")) {
    call <- list(as.formula(paste(formula, "+ strata(site)")), rows, weights = quote(w),
                 ties = if (is.null(model$ties)) "efron" else model$ties,
                 control = coxph.control(eps = 1e-12, toler.chol = 1e-13, iter.max = 100))
    if (is_clustered) call$cluster <- quote(person)
    if (isTRUE(model$robust)) call$robust <- TRUE
    fit <- do.call(coxph, call)
    result$robust <- !is.null(fit$naive.var)
    covariance <- vcov(fit)
    terms <- fit$assign
    result$log_likelihood <- fit$loglik[2]
    result$null_log_likelihood <- fit$loglik[1]
    result$aic <- AIC(fit)
    test <- "Chisq"
  } else {
    family <- if (is.null(model$family)) "gaussian" else model$family
    # sandwich miscounts rows of weight 0, which glm ignores.
    rows <- rows[rows$w > 0, ]
    # glm finds aliased columns only at its default tolerance.
    control <- if (family == "gaussian") glm.control() else tight
    fit <- do.call(glm, list(as.formula(formula), family, rows, weights = quote(w), control = control))
    fit <- update(fit, etastart = fit$linear.predictors)
    result$robust <- is_clustered || isTRUE(model$robust) || !is.null(model$ipw)
    covariance <- if (is_clustered) sandwich::vcovCL(fit, rows$person) else
      if (result$robust) sandwich::vcovHC(fit, "HC0") else vcov(fit)
    labels <- attr(terms(fit), "term.labels")
    terms <- setNames(lapply(seq_along(labels), function(at) which(attr(model.matrix(fit), "assign") == at)), labels)
    result <- c(result, list(deviance = fit$deviance, null_deviance = fit$null.deviance, df_residual = fit$df.residual))
    if (is.null(model$ipw) && (family != "binomial" || all(rows$w == round(rows$w))))
      result <- c(result, list(aic = fit$aic, log_likelihood = as.numeric(logLik(fit))))
    test <- if (family == "gaussian") "F" else "LRT"
  }
  b <- coef(fit)
  b[unlist(model$infinite)] <- NA
  kept <- names(b)[!is.na(b)]
  covariance <- covariance[kept, kept, drop = FALSE]
  result <- c(result, list(name = I(names(b)), estimate = I(unname(b)), vcov = unname(covariance)))
  result$contrasts <- lapply(model$contrasts, function(text) {
    unit <- function(name) as.numeric(kept == name)
    multiples <- eval(str2lang(text), sapply(kept, unit, simplify = FALSE))
    c(sum(multiples * b[kept]), sqrt(multiples %*% covariance %*% multiples))
  })
  if (isTRUE(model$anova)) {
    result$wald <- lapply(terms, function(at) {
      if (any(names(b)[at] %in% model$infinite) || !length(at <- intersect(names(b)[at], kept))) return(NA)
      sum(b[at] * solve(covariance[at, at], b[at])) / if (test == "F") length(at) else 1
    })
    if (!result$robust) {
      dropped <- drop1(fit, intersect(drop.scope(fit), names(terms)), test = test)[-1, ]
      columns <- c(1, ncol(dropped) - 1, ncol(dropped))
      result$lr <- sapply(rownames(dropped), function(term) unname(unlist(dropped[term, columns])), simplify = FALSE)
    }
  }
  result
}

results <- lapply(jsonlite::read_json(files[2]), function(model) suppressWarnings(fit_model(model)))
cat(jsonlite::toJSON(results, digits = I(10), auto_unbox = TRUE, na = "null"))
