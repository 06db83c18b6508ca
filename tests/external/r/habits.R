# What R users type, on survival's pbc at four sites. Every expected value is R's own, from the pooled rows.
library(lepton)
library(splines)
source("tables.R")

quietly <- function(value) suppressWarnings(value, classes = "lepton_warning")
expect_same <- function(actual, expected) {
  expect_equal(as.numeric(unlist(actual)), as.numeric(unlist(expected)), tolerance = 1e-6)
}
tight <- glm.control(epsilon = 1e-14)
study <- connect(study = "pbc")
rows <- tables$pbc
new <- rows[c(3, 50, 14, 200, 350), ]

expect_fit <- function(fit, oracle, type = "response") {
  expect_equal(names(coef(fit)), names(coef(oracle)))
  expect_same(coef(fit), coef(oracle))
  expect_same(predict(fit, new, type, se.fit = TRUE)[1:2], predict(oracle, new, type = type, se.fit = TRUE)[1:2])
}

test_that("constants come from the rows before subset and missing values, and predictions keep them", {
  model <- log(bili) ~ ns(age, df = 3) + scale(chol) + poly(albumin, 2) * sex + relevel(factor(stage), ref = "3")
  fit <- quietly(fed_glm(study, model, subset = edema == 0 | !(stage %in% c(1, 2))))
  oracle <- glm(model, gaussian, rows, subset = edema == 0 | !(stage %in% c(1, 2)))
  expect_fit(fit, oracle)
  components <- c("deviance", "null.deviance", "df.residual", "df.null", "aic", "rank")
  expect_same(fit[components], oracle[components])
  expect_same(as.matrix(quietly(anova(fit))), as.matrix(anova(oracle, test = "F")))
  linear <- lm(model, rows, subset = edema == 0 | !(stage %in% c(1, 2)))
  expect_same(predict(fit, new, interval = "prediction"), predict(linear, new, interval = "prediction"))
  expect_error(predict(fit, transform(new, sex = "x")), "no level x")
  expect_error(predict(fit, new["age"]), "needs the column chol")
})

test_that("grouped counts, nested terms and missing values as a level", {
  model <- cbind(stage, 5 - stage) ~ sex / age + addNA(ascites) + as.factor(status)
  fit <- quietly(fed_glm(study, model, binomial))
  oracle <- glm(model, binomial, rows, control = tight)
  expect_equal(names(coef(fit)), names(coef(oracle)))
  expect_same(predict(fit, rows[300:320, ], "response"), predict(oracle, rows, "response")[300:320])
  expect_same(c(vcov(fit), fit$deviance, fit$null.deviance, AIC(fit)), c(vcov(oracle), oracle$deviance, oracle$null.deviance, AIC(oracle)))
})

test_that("predictions follow references, offsets and weights", {
  fit <- quietly(fed_glm(study, I(status == 2) ~ sex + offset(log(time / 365)), poisson, weights = stage / 2, ref = c(sex = "m")))
  oracle <- glm(I(status == 2) ~ sex + offset(log(time / 365)), poisson, rows, weights = stage / 2, control = tight)
  expect_same(predict(fit, new, "response", se.fit = TRUE)[1:2], predict(oracle, new, "response", se.fit = TRUE)[1:2])
})

test_that("a Cox model of quartiles has R's sequential tests", {
  model <- Surv(time, status == 2) ~ cut(bili, quantile(bili, 0:4 / 4)) + poly(age, 2, raw = TRUE)
  fit <- quietly(fed_coxph(study, model))
  oracle <- coxph(update(model, . ~ . + strata(site)), rows, model = TRUE)
  expect_equal(names(coef(fit)), names(coef(oracle)))
  expect_same(fit[c("n", "nevent", "loglik")], oracle[c("n", "nevent", "loglik")])
  expect_same(predict(fit, new, reference = "zero"), predict(oracle, reference = "zero")[match(rownames(new), rownames(oracle$model))])
  expect_same(quietly(anova(fit))$Chisq, anova(oracle)$Chisq[1:3])
})

test_that("every method of a meta-analysis describes the pooled estimates", {
  fit <- quietly(fed_glm(study, protime ~ age, meta_analysis = "REML"))
  own <- sapply(split(rows, rows$site), function(own) coef(summary(lm(protime ~ age, own)))[1, ])
  expected <- metafor::rma(own[1, ], sei = own[2, ], control = list(threshold = 1e-12))
  actual <- tidy(fit, conf.int = TRUE)[1, c("estimate", "std.error", "conf.low", "tau.squared", "i.squared")]
  expect_gt(expected$tau2, 0)
  expect_same(unlist(actual), with(expected, c(b, se, ci.lb, tau2, I2)))
  expect_same(c(coef(fit)[1], coef(summary(fit))[1, 1], as.data.frame(fit)$Estimate[1]), rep(expected$b, 3))
  for (method in list(vcov, AIC, deviance, anova, drop1)) expect_error(method(fit), "meta_analysis = FALSE")
  pdf(NULL)
  on.exit(dev.off())
  expect_no_error(plot(fit))
})

test_that("curves take expressions, two grouping columns, log-log intervals and quantiles", {
  model <- Surv(time / 365.25, status > 0) ~ sex + I(age > 50)
  curves <- quietly(fed_survfit(study, model, conf.type = "log-log"))
  oracle <- survfit(model, rows, conf.type = "log-log")
  expect_equal(unique(tidy(curves)$strata), trimws(names(oracle$strata)))
  expect_same(as.list(tidy(curves)[c("time", "estimate", "conf.low", "conf.high")]), unclass(oracle)[c("time", "surv", "lower", "upper")])
  expect_same(quietly(quantile(curves, c(0.5, 0.1, 0.25))), quantile(oracle, c(0.5, 0.1, 0.25)))

  drawn <- tempfile(fileext = ".pdf")
  pdf(drawn, compress = FALSE)
  plot(curves, risk.table = TRUE, mark.time = TRUE, xscale = 2, xlim = c(0, 8))
  expect_same(par("usr")[1:2], c(-0.32, 8.32))
  dev.off()
  at_risk <- summary(oracle, times = c(0, 2, 4, 6, 8), extend = TRUE)$n.risk
  lines <- readLines(drawn, warn = FALSE)
  texts <- sub(".*\\((.*)\\) Tj", "\\1", grep("\\([0-9]+\\) Tj", lines, value = TRUE, useBytes = TRUE))
  expect_equal(tail(texts, length(at_risk)), as.character(at_risk))
})

test_that("curves have delayed entry, and the log-rank test has strata", {
  model <- Surv(age, age + time / 365.25, status == 2) ~ trt
  steps <- tidy(quietly(fed_survfit(study, model, subset = age > median(age))))
  oracle <- survfit(model, rows, subset = age > median(age))
  expect_same(as.list(steps[c("time", "n.risk", "estimate", "conf.low")]), unclass(oracle)[c("time", "n.risk", "surv", "lower")])

  model <- Surv(time, status == 2) ~ stage + strata(sex, site)
  expect_same(quietly(fed_survdiff(study, model))$chisq, survdiff(model, rows)$chisq)
})

test_that("Table 1 has expressions, ranges and Fisher's test, and tidies to numbers", {
  table <- tidy(quietly(fed_table1(study, ~ log(chol) + I(albumin < 3.5) + stage | trt, ranges = TRUE, fisher = TRUE)))
  treated <- subset(rows, trt == 1)
  actual <- subset(table, group == "1")
  values <- na.omit(log(treated$chol))
  expect_same(unlist(actual[1, c("n", "mean", "sd", "min", "max")]), c(length(values), mean(values), sd(values), range(values)))
  expect_equal(actual$level[2:3], c("FALSE", "TRUE"))
  expect_same(actual$percent[3], 100 * mean(treated$albumin < 3.5))
  expect_same(actual$p.value[3:4], with(rows, c(fisher.test(albumin < 3.5, trt)$p.value, fisher.test(stage, trt)$p.value)))
})
