# Prints exact_survival.json, the numbers that test_exact_survival.py compares with. Both compute the same rows.
library(survival)

i <- 0:239
rows <- data.frame(
  days = 1 + (i * 37) %% 101 + (i %% 3) * ((i * 11) %% 29), status = c(1, 0, 2, 1, 1, 0, 1)[(i * 5) %% 7 + 1],
  arm = letters[i %% 3 + 1], sex = (i %/% 7) %% 2, age = 40 + (i * 13) %% 41, weight = 0.5 + (i * 7) %% 5 / 2,
  site = i %/% 80
)
rows$entry <- floor(rows$days * (i %% 5) / 8)
rows$years <- (rows$age + rows$days / 10) - rows$age
times <- c(0, 0.5, 30, 61.5, 100, 120, 500)

fit <- survfit(Surv(days, status == 1) ~ arm, rows)
at <- summary(fit, times)
tied <- survfit(Surv(years, status == 1) ~ 1, rows)
states <- summary(survfit(Surv(days, factor(status)) ~ arm, rows), times)
zph <- function(fit) {
  table <- cox.zph(fit, transform = "log")$table
  list(term = rownames(table), chi_square = table[, 1], df = table[, 2], p = table[, 3])
}
cat(jsonlite::toJSON(list(
  at = with(at, list(
    time = time, at_risk = n.risk, events = n.event, survival = surv, std_error = std.err, ci_low = lower, ci_high = upper
  )),
  medians = unname(summary(fit)$table[, c("median", "0.95LCL", "0.95UCL")]),
  log_rank = survdiff(Surv(days, status == 1) ~ arm, rows)$chisq,
  tied = list(at_risk = tied$n.risk, survival = tied$surv),
  tied_log_rank = survdiff(Surv(years, status == 1) ~ arm, rows)$chisq,
  tied_cox = unname(coef(coxph(Surv(years, status == 1) ~ sex + strata(site), rows))),
  causes = lapply(2:3, function(state) with(states, list(
    time = time, at_risk = n.risk[, 1], incidence = pstate[, state], std_error = std.err[, state],
    ci_low = lower[, state], ci_high = upper[, state]
  ))),
  ph_test = list(
    efron = zph(coxph(Surv(days, status == 1) ~ age + arm * sex + strata(site), data = rows, eps = 1e-11)),
    breslow = zph(coxph(Surv(days, status == 1) ~ age + I(age^2) + strata(site, arm), ties = "breslow", data = rows, eps = 1e-11)),
    entry = zph(coxph(Surv(entry, days, status == 1) ~ age + arm + strata(site), data = rows, eps = 1e-11)),
    weights = zph(coxph(Surv(entry, days, status == 1) ~ age + arm + strata(site), weights = rows$weight, data = rows, eps = 1e-11)),
    spline = zph(coxph(Surv(days, status == 1) ~ splines::ns(age, knots = c(50, 65), Boundary.knots = c(42, 78)) + sex + strata(site), data = rows, eps = 1e-11))
  )
), digits = I(12), auto_unbox = TRUE, na = "null"), "\n")
