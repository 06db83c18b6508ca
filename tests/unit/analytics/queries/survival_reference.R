# Prints survival_reference.json, the numbers that test_km.py and test_validate.py compare with.
library(survival)
library(pROC)

i <- 0:239
rows <- data.frame(
  time = (i * 37) %% 101 + (i %% 3) * ((i * 11) %% 29), event = as.integer((i * 7) %% 10 < 7), arm = i %% 3,
  site = i %/% 120
)
curve <- function(time, event) {
  fit <- survfit(Surv(time, event) ~ 1)
  list(
    time = fit$time, at_risk = fit$n.risk, survival = fit$surv, ci_low = fit$lower, ci_high = fit$upper,
    medians = unname(summary(fit)$table[c("median", "0.95LCL", "0.95UCL")])
  )
}
steps <- function(time, events, censored) {
  curve(c(rep(time, events), rep(time, censored)), rep(1:0, c(sum(events), sum(censored))))
}
score <- plogis(((i * 37) %% 101 - 60) / 20)
label <- as.integer((i * 53) %% 97 / 97 < score)
cat(jsonlite::toJSON(list(
  arm_0 = with(rows[rows$arm == 0, ], curve(time, event)),
  log_rank = survdiff(Surv(time, event) ~ arm, rows)$chisq,
  stratified = survdiff(Surv(time, event) ~ arm + strata(site), rows)$chisq,
  flat = steps(c(10, 20, 30, 50), c(5, 5, 0, 5), c(0, 0, 5, 0)),
  flat_to_the_end = steps(c(10, 20, 30), c(5, 5, 0), c(0, 0, 10)),
  not_reached = steps(c(10, 20, 30), c(5, 5, 0), c(5, 0, 15)),
  to_zero = steps(c(0, 20), c(5, 15), c(5, 0)),
  auc = as.numeric(ci.auc(label, score, direction = "<", levels = 0:1))
), digits = 12, auto_unbox = TRUE, na = "null"), "\n")
