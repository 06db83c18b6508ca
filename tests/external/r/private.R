# What tests/external/r/test_studies.py runs in a private study of rows.csv.
library(lepton)

quietly <- function(value) suppressMessages(suppressWarnings(value, classes = "lepton_warning"))
study <- connect()
rows <- read.csv(file.path(Sys.getenv("RESULTS"), "rows.csv"))
grDevices::pdf(NULL)
remaining <- function() round(studies(study)$remaining, 3)

test_that("a dry run and invalid shares cost nothing", {
  preview <- quietly(fed_glm(study, disease ~ age + sex, binomial, spend = "30%", dry_run = TRUE))
  expect_output(print(preview), "70% after this query")
  expect_true(all(as.data.frame(preview)$`noise SD` > 0))
  expect_error(coef(preview), "dry run has no result")
  expect_error(save_result(preview, "fit.html"), "dry run has no result")
  expect_error(fed_count(study, spend = 0.3), "in quotes")
  expect_error(fed_count(study), 'spend = "10%", and dry_run = TRUE', class = "lepton_invalid_argument")
  expect_equal(remaining(), 1)
})

test_that("a model's methods include the noise, and none pays", {
  for (family in c("binomial", "gaussian")) {
    formula <- if (family == "binomial") disease ~ age + sex else age ~ disease + sex
    fit <- quietly(fed_glm(study, formula, family, spend = "30%"))
    oracle <- glm(formula, family, rows)
    terms <- tidy(fit, conf.int = TRUE)
    own <- function(key) vapply(fit$json$terms, `[[`, 0, key)

    expect_lt(max(abs(coef(fit) - coef(oracle)) / terms$std.error), 6)
    expect_equal(unname(sqrt(diag(vcov(fit)))), terms$std.error)
    expect_true(all(terms$std.error > own("noise_std_error") & terms$noise.share > 0))
    expect_equal(unname(confint(fit)), cbind(own("ci_low"), own("ci_high")))
    expect_equal(terms$p.value, 2 * pnorm(-abs(terms$estimate / terms$std.error)))
    expect_output(print(summary(fit)), "z value.*noise share.*Cost: 30%")
    expect_equal(glance(fit)$spent, 0.3, tolerance = 1e-4)
    for (method in list(logLik, AIC, deviance, function(fit) anova(fit, fit))) expect_error(method(fit), "no likelihood")
    expect_error(drop1(fit), "would pay")
    expect_error(fed_contrast(fit, "age"), "would pay")
    expect_equal(coef(quietly(update(fit))), coef(fit))
    plot(fit)
  }
  expect_equal(remaining(), 0.4)
})

test_that("curves are stated at any time for free, and tables convert", {
  curves <- quietly(fed_survfit(study, Surv(days, disease) ~ sex, spend = "20%", again = TRUE))
  steps <- tidy(curves)
  at <- summary(curves, times = c(400, 450))

  expect_equal(at$estimate[c(1, 3)], steps$estimate[steps$time == 400])
  expect_equal(at$time, c(400, 450, 400, 450))
  expect_true(all(is.na(summary(curves, times = 5000)$estimate)))
  plot(curves)
  plot(quietly(fed_histogram(study, "age", spend = "5%")))
  expect_gt(nrow(as.data.frame(quietly(fed_table1(study, ~ age | sex, spend = "5%")))), 1)
  expect_lt(abs(nobs(quietly(fed_count(study, subset = age >= 50, spend = "10%"))) - sum(rows$age >= 50)), 30)
  expect_error(fed_count(study, spend = "1%"), "is spent")
})
