# What test_likelihoods.py runs on four daemons. The study has the epilepsy trial of MASS.
library(lepton)
suppressMessages({ library(lme4); library(MASS) })
rows <- transform(read.csv(file.path(Sys.getenv("TABLES"), "epilepsy.csv"), stringsAsFactors = TRUE), id = subject)
study <- connect()
tight <- glm.control(1e-12, 200)
quietly <- function(value) suppressWarnings(value, classes = "lepton_warning")

expect_fit <- function(fit, oracle, estimates = coef(oracle)) {
  errors <- sqrt(diag(as.matrix(vcov(oracle))))
  expect_equal(names(coef(fit)), names(estimates))
  expect_lt(max(abs(coef(fit) - estimates) / errors[seq_along(estimates)]), 1e-3)
  expect_equal(unname(sqrt(diag(vcov(fit)))), unname(errors), tolerance = 1e-3)
  expect_equal(AIC(fit), AIC(oracle), tolerance = 1e-6)
  expect_output(print(summary(fit)), "Std. Error")
  expect_equal(nrow(tidy(fit, conf.int = TRUE)), length(errors))
  expect_equal(glance(fit)$nobs, nrow(rows))
}

test_that("mixed models equal lme4's", {
  formula <- sqrt(y) ~ trt + period + (1 + period | id) + (1 | site)
  fit <- quietly(fed_lmer(study, formula))
  oracle <- suppressMessages(lmer(formula, rows, control = lmerControl("bobyqa")))
  expect_fit(fit, oracle, fixef(oracle))
  expect_equal(fixef(fit), coef(fit))
  expect_equal(as.data.frame(VarCorr(fit)), as.data.frame(VarCorr(oracle)), tolerance = 1e-3)
  expect_equal(fed_is_singular(fit), isSingular(oracle))
  expect_equal(predict(fit, rows, re.form = NA), predict(oracle, rows, re.form = NA), tolerance = 1e-4)
  expect_error(ranef(fit), "stay at their sites")

  counts <- lapply(c(y ~ trt + (1 | id), y ~ trt + period + (1 | id)), function(formula) {
    list(fed_glmer(study, formula, poisson), glmer(formula, rows, poisson, glmerControl("bobyqa", tolPwrss = 1e-13)))
  })
  smaller <- counts[[1]][[2]]
  larger <- counts[[2]][[2]]
  expect_fit(counts[[2]][[1]], larger, fixef(larger))
  expect_equal(anova(counts[[1]][[1]], counts[[2]][[1]])$Chisq, anova(smaller, larger)$Chisq, tolerance = 1e-5)
})

test_that("results count persons, and duplicated() selects R's rows", {
  expect_warning(fit <- fed_glm(study, base ~ age), "same id", class = "lepton_warning")
  expect_equal(fit$json$persons$id, length(unique(rows$id)))
  expect_output(print(fit), "Persons: 59 by id")

  fit <- fed_glm(study, y ~ age, subset = y > 2 & !duplicated(id))
  expect_equal(coef(summary(fit)), coef(summary(lm(y ~ age, rows, y > 2 & !duplicated(id)))), tolerance = 1e-6)
  expect_length(fit$report$warnings, 0)
  fit <- fed_glm(study, y ~ age, subset = !duplicated(id, fromLast = TRUE))
  expect_equal(coef(fit), coef(lm(y ~ age, rows, !duplicated(id, fromLast = TRUE))), tolerance = 1e-6)
})

test_that("site:group equals R's, and ends the warning about shared levels", {
  fit <- quietly(fed_glm(study, y ~ age + cluster(trt)))
  expect_match(unlist(fit$report$warnings), "levels of trt occur at several sites", all = FALSE)
  nested <- quietly(fed_glm(study, y ~ age + cluster(site:trt)))
  expect_false(any(grepl("several sites", nested$report$warnings)))
  oracle <- glm(y ~ age, data = rows)
  expect_equal(vcov(nested), sandwich::vcovCL(oracle, paste(rows$site, rows$trt), "HC0"), tolerance = 1e-6)
  expect_equal(predict(nested, rows), predict(oracle, rows), tolerance = 1e-6)
})

test_that("other families equal R's", {
  fit <- quietly(fed_glm_nb(study, y ~ trt + log(base)))
  oracle <- glm.nb(y ~ trt + log(base), rows, control = tight)
  expect_fit(fit, oracle)
  expect_equal(fit$theta, oracle$theta, tolerance = 1e-5)

  fit <- quietly(fed_glm(study, base ~ trt + age, Gamma("log")))
  oracle <- glm(base ~ trt + age, Gamma("log"), rows, control = tight)
  expect_fit(fit, oracle)
  expect_equal(coef(summary(fit)), coef(summary(oracle)), tolerance = 1e-4)
  expect_equal(predict(fit, rows, "response"), predict(oracle, rows, "response"), tolerance = 1e-5)

  formula <- cut(y, c(-1, 2, 6, 200)) ~ trt + log(base)
  fit <- quietly(fed_polr(study, formula))
  oracle <- polr(formula, rows, Hess = TRUE, control = list(reltol = 1e-15))
  expect_fit(fit, oracle)
  expect_equal(fit$zeta, oracle$zeta, tolerance = 1e-4)
  expect_equal(predict(fit, rows, "probs"), predict(oracle, rows, "probs"), tolerance = 1e-4)
})

test_that("adjusted risks and the AUC follow from R's predictions", {
  fit <- quietly(fed_glm(study, I(y > 4) ~ trt * log(base), binomial))
  oracle <- glm(I(y > 4) ~ trt * log(base), binomial, rows, control = tight)
  measures <- function(estimates) {
    oracle$coefficients <- estimates
    risks <- sapply(levels(rows$trt), function(level) mean(predict(oracle, transform(rows, trt = level), "response")))
    unname(c(risks, risks[2] - risks[1], risks[2] / risks[1]))
  }
  slopes <- apply(diag(4) * 1e-6, 1, function(step) (measures(coef(oracle) + step) - measures(coef(oracle) - step)) / 2e-6)
  risks <- fed_risks(fit, "trt")
  expect_equal(risks$estimate, measures(coef(oracle)), tolerance = 1e-6)
  expect_equal(risks$std.error, sqrt(diag(slopes %*% vcov(oracle) %*% t(slopes))), tolerance = 1e-5)
  scores <- split(predict(oracle), rows$y > 4)
  expect_equal(fed_auc(fit), mean(sign(outer(scores$`TRUE`, scores$`FALSE`, `-`)) + 1) / 2)
})
