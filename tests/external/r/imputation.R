# The oracles of tests/external/r/test_imputation.py. Each function reads the tables in the working folder, and writes JSON.
suppressPackageStartupMessages({
  library(mice)
  library(survival)
})

read_table <- function(file) read.csv(file, stringsAsFactors = TRUE)
write_json <- function(value) jsonlite::write_json(value, "expected.json", digits = NA, dataframe = "columns")

pooled_table <- function(fits) {
  pooled <- pool(fits)
  table <- summary(pooled, conf.int = TRUE)
  data.frame(name = table$term, estimate = table$estimate, std_error = table$std.error, p = table$p.value,
             ci_low = table$`2.5 %`, ci_high = table$`97.5 %`, pooled$pooled[c("df", "riv", "lambda", "fmi")])
}

# `fit` is a function of one completed table.
pool_completed <- function(fit) write_json(pooled_table(lapply(Sys.glob("completed-*.csv"), function(file) fit(read_table(file)))))

impute_and_pool <- function(rows, model, imputations) {
  covariates <- c("x", "smoker", "arm", "z", "helper")
  if (model == "cox") {
    rows$hazard <- unsplit(lapply(split(rows, rows$site), function(own) nelsonaalen(own, days, dead)), rows$site)
  }
  used <- switch(model, gaussian = "score", binomial = "ill", cox = c("hazard", "dead", "site"))
  methods <- c("norm", "logreg", "polyreg", rep("", 2 + length(used)))
  imputed <- mice(rows[c(covariates, used)], imputations, methods, maxit = 10, printFlag = FALSE)
  fit <- function(completed) {
    switch(model,
      gaussian = glm(score ~ x + smoker + arm + z, gaussian, completed),
      binomial = glm(ill ~ x + smoker + arm + z, binomial, completed),
      cox = coxph(Surv(days, dead) ~ x + smoker + arm + z + strata(site), cbind(completed, days = rows$days))
    )
  }
  pooled_table(lapply(complete(imputed, "all"), fit))
}

impute_studies <- function(models, imputations) {
  set.seed(1)
  one <- function(at) impute_and_pool(read_table(sprintf("study-%d.csv", at - 1)), models[at], imputations)
  write_json(lapply(seq_along(models), one))
}

# The default method for numbers is predictive mean matching. With one incomplete column, one cycle is enough.
impute_by_default <- function(formula, studies, imputations) {
  set.seed(1)
  one <- function(at) {
    rows <- read_table(sprintf("study-%d.csv", at - 1))[all.vars(formula)]
    imputed <- mice(rows, imputations, maxit = 1, printFlag = FALSE)
    pooled_table(lapply(complete(imputed, "all"), function(completed) lm(formula, completed)))
  }
  write_json(lapply(seq_len(studies), one))
}
