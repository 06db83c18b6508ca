# The effect of hormonal therapy in survival's rotterdam, at four sites. Every expected value is R's, from the pooled rows.
library(lepton)
library(splines)
source("tables.R")

quietly <- function(value) suppressWarnings(value, classes = "lepton_warning")
expect_same <- function(actual, expected) {
  expect_equal(as.numeric(unlist(actual)), as.numeric(unlist(expected)), tolerance = 1e-6)
}
saved <- function(name) file.path(Sys.getenv("RESULTS"), name)
tight <- glm.control(epsilon = 1e-14)
study <- connect(study = "rotterdam")
rows <- tables$rotterdam
pdf(saved("plots.pdf"))

treatment <- hormon ~ ns(age, df = 3) + meno + size + log1p(nodes) + scale(pgr) + chemo
ps <- quietly(fed_glm(study, treatment, binomial))
rows$p <- fitted(glm(treatment, binomial, rows, control = tight))
ate <- quote(ifelse(hormon == 1, 1 / fitted(ps), 1 / (1 - fitted(ps))))
rows$w <- with(rows, ifelse(hormon == 1, 1 / p, 1 / (1 - p)))

test_that("inverse probabilities give the result of ipw", {
  expect_warning(fit <- quietly(fed_coxph(study, Surv(dtime, death) ~ hormon, weights = ate, robust = FALSE)), "has no effect")
  oracle <- coxph(Surv(dtime, death) ~ hormon + strata(site), rows, weights = w)
  short <- quietly(fed_coxph(study, Surv(dtime, death) ~ hormon, ipw = treatment))
  expect_same(c(coef(fit), vcov(fit)), c(coef(oracle), vcov(oracle)))
  expect_equal(c(coef(fit), vcov(fit)), c(coef(short), vcov(short)), tolerance = 1e-12)
  expect_equal(fit$var, oracle$var, tolerance = 1e-6)
  for (name in c("naive.var", "residuals", "linear.predictors")) expect_error(fit[[name]], class = "lepton_error")
  expect_error(weights(fit), "stay at their sites")
})

test_that("weights can be stabilized, truncated or those of the overlap", {
  expect_warning(
    fit <- fed_glm(study, death ~ hormon, quasibinomial,
                   weights = ate * ifelse(hormon == 1, mean(hormon), 1 - mean(hormon))),
    "do not hold for propensity weights"
  )
  oracle <- glm(death ~ hormon, quasibinomial, rows, w * ifelse(hormon == 1, mean(hormon), 1 - mean(hormon)), control = tight)
  expect_same(coef(summary(fit)), coef(summary(oracle)))

  fit <- fed_glm(study, death ~ hormon, quasibinomial("log"), weights = pmin(ate, quantile(ate, 0.99)), robust = TRUE)
  oracle <- glm(death ~ hormon, quasibinomial("log"), rows, pmin(w, quantile(w, 0.99)), control = tight)
  expect_same(coef(fit), coef(oracle))
  expect_same(vcov(fit), sandwich::sandwich(oracle))

  fit <- fed_glm(study, death ~ hormon, weights = abs(hormon - predict(ps, type = "response")), robust = TRUE)
  oracle <- lm(death ~ hormon, rows, weights = abs(hormon - p))
  expect_same(coef(fit), coef(oracle))
  expect_same(vcov(fit), sandwich::sandwich(oracle))
})

test_that("the score can trim, stratify and adjust", {
  again <- quietly(update(ps, hormon ~ age + nodes, subset = fitted(ps) > 0.05 & 0.5 > ps$fitted.values))
  expect_error(predict(again, study), "only the rows that a fit used")
  expect_error(quietly(mean(again$linear.predictors)), "na.rm = TRUE")
  kept <- subset(rows, p > 0.05 & p < 0.5)
  kept$logit <- predict(glm(hormon ~ age + nodes, binomial, kept, control = tight))
  fit <- quietly(fed_glm(study, death ~ hormon + predict(again), binomial))
  expect_same(coef(summary(fit)), coef(summary(glm(death ~ hormon + logit, binomial, kept, control = tight))))

  fit <- quietly(fed_coxph(study, Surv(dtime, death) ~ hormon + strata(cut(fitted(ps), quantile(fitted(ps), 0:5 / 5), include.lowest = TRUE))))
  oracle <- coxph(Surv(dtime, death) ~ hormon + strata(site, cut(p, quantile(p, 0:5 / 5), include.lowest = TRUE)), rows)
  expect_same(c(coef(fit), vcov(fit)), c(coef(oracle), vcov(oracle)))
})

test_that("plots show the overlap and the balance", {
  overlap <- plot(quietly(fed_histogram(study, fitted(ps), by = hormon)))
  bins <- overlap$report$figure$groups[[2]]
  expected <- table(cut(rows$p[rows$hormon == 1], c(-Inf, unlist(bins$edges), Inf), right = FALSE))
  is_shown <- unlist(bins$counts) >= 0
  expect_gt(sum(is_shown), 5)
  expect_same(bins$counts[is_shown], expected[is_shown])

  table <- plot(quietly(fed_table1(study, ~ age + nodes + size | hormon, weights = ate)))
  save_result(table, saved("balance.html"))
  balance <- subset(tidy(table), group != "Overall")
  means <- sapply(split(rows, rows$hormon), with, weighted.mean(age, w))
  variances <- sapply(split(rows, rows$hormon), with, cov.wt(cbind(age), w, method = "ML")$cov / (1 - 1 / length(w)))
  expect_same(subset(balance, variable == "age", c(mean, sd)), c(means, sqrt(variances)))
  expect_same(balance$smd[1], abs(diff(means)) / sqrt(mean(variances)))
  sizes <- subset(balance, variable == "size")
  expect_same(sizes$percent, 100 * proportions(xtabs(w ~ size + hormon, rows), 2)[cbind(sizes$level, sizes$group)])
})

test_that("weighted curves are those of survfit", {
  curves <- plot(fed_survfit(study, Surv(dtime, death) ~ hormon, weights = ate), risk.table = TRUE)
  save_result(curves, saved("curves.html"))
  oracle <- survfit(Surv(dtime, death) ~ hormon, rows, weights = w)
  for (key in c("time", "n.risk", "n.event", "n.censor", "surv", "lower", "upper")) expect_same(curves[[key]], oracle[[key]])
  parts <- function(at) list(at$surv, at$std.err, at$lower, at$upper)
  expect_same(parts(summary(curves, times = 1826)), parts(summary(oracle, times = 1826)))
  expect_error(summary(curves)$table, "rmean")
  expect_error(curves$cumhaz, "tidy")
  expect_same(quantile(curves, 0.25), quantile(oracle, 0.25))
})

# The same code prepares the study and the pooled rows.
prepared <- function(d, p) {
  d$e <- p
  d$ipw <- ifelse(d$hormon == 1, 1 / p, 1 / (1 - p))
  d$half <- cut(d$e, quantile(d$e, 0:2 / 2), include.lowest = TRUE, labels = FALSE)
  d <- transform(d, decade = age * 0.1, logit = qlogis(e), stage = factor(grade), old = age > 60, years = dtime / 365.25)
  subset(d, e > 0.05 & age <= max(age[hormon == 1]))
}
trimmed <- prepared(study, ps$fitted.values)
pooled <- prepared(rows, rows$p)

test_that("added columns have their names in a model", {
  model <- death ~ hormon * old + decade + logit + stage + factor(half)
  fit <- quietly(fed_glm(trimmed, model, weights = trimmed$ipw))
  oracle <- lm(model, pooled, weights = ipw)
  expect_equal(coef(fit), coef(oracle), tolerance = 1e-6)
  expect_equal(sandwich::vcovHC(fit, type = "HC0"), sandwich::vcovHC(oracle, type = "HC0"), tolerance = 1e-6)
  fit <- quietly(fed_coxph(trimmed, Surv(years, death) ~ old + strata(half)))
  expect_equal(coef(fit), coef(coxph(Surv(years, death) ~ old + strata(site, half), pooled)), tolerance = 1e-6)
})

test_that("summaries and knots are those of the subset", {
  model <- death ~ ns(age, df = 2) + scale(nodes)
  expect_same(coef(quietly(fed_glm(trimmed, model))), coef(lm(model, pooled)))
  summaries <- function(d) {
    list(summary(d$ipw[d$hormon == 1]), sum(d$old), quantile(d$age, 0.1), with(d, weighted.mean(age, ipw)))
  }
  expect_equal(quietly(summaries(trimmed)), summaries(pooled), tolerance = 1e-6)
})

test_that("crosstabs and histograms take weights", {
  found <- as.table(quietly(fed_crosstab(trimmed, old, hormon, weights = ipw)))
  expect_same(found, xtabs(ipw ~ old + hormon, pooled))
  expect_equal(as.table(quietly(fed_crosstab(trimmed, half, old))), with(pooled, table(half, old)))
  overlap <- plot(quietly(fed_histogram(trimmed, e, by = hormon, breaks = 0:3 / 10, weights = ipw)))
  expected <- xtabs(ipw ~ cut(e, c(-Inf, 0:3 / 10, Inf), right = FALSE) + hormon, pooled)
  expect_same(lapply(overlap$report$figure$groups, `[[`, "counts"), expected)
})

test_that("a doubly robust estimate is that of R", {
  model <- death ~ age + log1p(nodes)
  treated_risk <- function(d, outcome, p) {
    m <- plogis(predict(outcome, newdata = d))
    terms <- m + d$hormon * (d$death - m) / p
    c(mean(terms), var(terms))
  }
  outcome <- quietly(fed_glm(study, model, quasibinomial, weights = pmax(hormon, 1e-9)))
  oracle <- glm(model, binomial, rows, subset = hormon == 1, control = tight)
  expect_same(quietly(treated_risk(study, outcome, fitted(ps))), treated_risk(rows, oracle, rows$p))
})

test_that("a fit of this computer is not sent", {
  own <- glm(hormon ~ age, binomial, rows)
  expect_error(fed_count(study, subset = fitted(own) > 0.1), "must be the result of fed_glm")
})
dev.off()
