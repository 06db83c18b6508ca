# Records habits.json for test_habits.py: Rscript habits.R, in this folder. The rows are a function of their index.
library(splines)
library(survival)
i <- 0:239
rows <- data.frame(
  age = 40 + (i * 13) %% 41 + (i %% 7) / 8, dose = ifelse(i %% 11 == 0, NA, 1 + (i * 29) %% 53 / 4),
  days = 1 + (i * 37) %% 101, dead = as.integer((i * 5) %% 7 < 4), grade = c(1, 2, 3, 4, 5, 7, 10, 20)[1 + (i %/% 3) %% 8],
  arm = c("a", "b", "c")[1 + i %% 3], sex = ifelse(i %% 13 == 0, NA, c("F", "M")[1 + (i %/% 7) %% 2]),
  hits = (i * 3) %% 5, misses = (i * 7) %% 4, site = c("A", "B", "C")[1 + i %/% 80]
)
models <- list(
  c("days ~ ns(age, df = 4) + scale(dose) + sex", "gaussian", "age > median(age) | arm == 'a'"),
  c("days ~ ns(age, 3, Boundary.knots = c(45, 70)) + ns(dose, df = 1) + poly(hits, 1)", "gaussian", "age > 0"),
  c("days ~ ns(age, knots = quantile(age, c(0.3, 0.6))) + scale(dose, scale = FALSE)", "gaussian", "age > 0"),
  c("dead ~ poly(scale(age), 4) + arm/dose + addNA(sex)", "binomial", "!(arm %in% c('b')) | days < dose"),
  c("hits ~ poly(days, 3, raw = TRUE) + I((age - mean(age))/IQR(age)) + as.factor(grade)", "poisson", "age > 0"),
  c("cbind(hits, misses) ~ relevel(factor(arm), 2) + cut(age, quantile(age), include.lowest = TRUE)", "binomial", "age > 0"),
  c("I(age > median(age)) ~ interaction(arm, sex) + I(hits - median(hits))", "binomial", "age > 0")
)
fits <- lapply(models, function(model) {
  fit <- eval(bquote(glm(.(str2lang(model[1])), model[2], rows, subset = .(str2lang(model[3])), epsilon = 1e-14)))
  tests <- anova(fit, test = if (model[2] == "gaussian") "F" else "Chisq")
  list(formula = model[1], family = model[2], where = model[3], p = tests[[ncol(tests)]][-1], r = list(
    name = names(coef(fit)), estimate = unname(coef(fit)), std_error = unname(sqrt(diag(vcov(fit)))),
    deviance = deviance(fit), null_deviance = fit$null.deviance, aic = AIC(fit), df_residual = fit$df.residual
  ))
})
curves <- lapply(c(log = "log", `log-log` = "log-log", plain = "plain"), function(type) {
  fit <- survfit(Surv(age, age + days / 10, dead) ~ arm + sex, rows, conf.type = type)
  quantiles <- lapply(quantile(fit, c(0.25, 0.5, 0.9)), function(times) c(t(times)))
  list(at_risk = fit$n.risk, survival = fit$surv, ci_low = fit$lower, ci_high = fit$upper, quantiles = quantiles)
})
tables <- list(
  rbind(c(3, 1), c(1, 4), c(0, 5)), rbind(c(12, 4), c(35, 32), c(56, 64), c(55, 54)), rbind(c(2, 2), c(2, 2), c(2, 2)),
  rbind(c(10, 2, 7), c(3, 9, 1), c(4, 4, 12)), rbind(c(1, 0, 3, 2), c(90, 80, 70, 85)), rbind(c(40, 1), c(2, 50), c(9, 9))
)
studies <- list(c(0.1, 0.9, -0.4, 0.5), c(0.2, 0.21, 0.19), c(-3, 40))
errors <- list(c(0.1, 0.3, 0.2, 0.6), c(0.3, 0.2, 0.1), c(0.01, 5))
jsonlite::write_json(list(
  fits = fits, curves = curves, log_rank = survdiff(Surv(days, dead) ~ arm + strata(sex, site), rows)$chisq,
  entry_log_rank = coxph(Surv(hits, hits + days, dead) ~ arm, rows, ties = "exact")$score,
  fisher = lapply(tables, function(cells) list(cells = cells, p = fisher.test(cells)$p.value)),
  reml = Map(function(y, se) list(y = y, se = se, tau2 = metafor::rma(y, sei = se, control = list(threshold = 1e-9))$tau2), studies, errors)
), "habits.json", auto_unbox = TRUE, digits = 11, na = "null")
