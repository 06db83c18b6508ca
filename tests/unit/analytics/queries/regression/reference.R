# Fits the models in a JSON file to a CSV file, and prints R's results. `python reference.py` runs it.
library(survival)
files <- commandArgs(TRUE)
rows <- read.csv(files[1], check.names = FALSE)

fit_model <- function(model) {
  for (name in names(model$references)) rows[[name]] <- relevel(factor(rows[[name]]), model$references[[name]])
  if (startsWith(model$formula, "Surv")) {
    fit <- coxph(as.formula(paste(model$formula, "+ strata(site)")), rows,
                 ties = if (is.null(model$ties)) "efron" else model$ties, control = coxph.control(eps = 1e-11))
    extra <- list(null_log_likelihood = fit$loglik[1], log_likelihood = fit$loglik[2])
  } else {
    family <- if (is.null(model$family)) "gaussian" else model$family
    fit <- glm(as.formula(model$formula), family, rows)
    # glm's standard errors use the weights before its last step.
    for (again in 1:2) fit <- glm(as.formula(model$formula), family, rows, etastart = fit$linear.predictors)
    extra <- list(deviance = fit$deviance, null_deviance = fit$null.deviance, aic = fit$aic,
                  df_residual = fit$df.residual, df_null = fit$df.null)
  }
  kept <- !is.na(coef(fit))
  errors <- coef(fit)
  if (isTRUE(model$robust)) errors[kept] <- sqrt(diag(sandwich::vcovHC(fit, "HC0")))
  else errors[kept] <- sqrt(diag(vcov(fit)))[kept]
  c(list(name = I(names(coef(fit))), estimate = I(unname(coef(fit))), std_error = I(unname(errors))), extra)
}

results <- lapply(jsonlite::read_json(files[2]), function(model) tryCatch(fit_model(model), error = conditionMessage))
cat(jsonlite::toJSON(results, digits = I(12), auto_unbox = TRUE, na = "null"))
