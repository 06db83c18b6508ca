# The methods that all kinds of fit share, in a rehearsal. The expected values are R's own, from the pooled rows.
suppressMessages({ library(survival); library(lme4); library(testthat); library(lepton) })
rows <- transform(MASS::epil, age = replace(age, seq(3, 236, 20), NA), band = cut(base, c(0, 15, 40, 200)), seen = period %% 2)
rows <- rows[c("y", "trt", "lbase", "age", "band", "period", "subject", "seen")]
rows$site <- letters[rows$subject %% 2 + 1]
quietly <- function(value) suppressWarnings(value, classes = "lepton_warning")
study <- quietly(rehearse(split(rows, rows$site), lepton = Sys.getenv("COMMAND")))
complete <- na.omit(rows)
expect_same <- function(actual, expected) expect_equal(unname(unlist(actual)), unname(unlist(expected)), tolerance = 1e-4)

test_that("arguments that would change the model are refused", {
  expect_error(fed_glm(study, y ~ trt, offset = lbase), "offset() in the formula", fixed = TRUE)
  expect_error(fed_polr(study, band ~ trt, method = "probit"), "method can only be")
  expect_error(fed_lmer(study, y ~ (1 | subject), na.action = na.fail), "na.omit or na.exclude")
  expect_error(fed_survdiff(study, Surv(y, seen) ~ trt, rho = 1), "rho can only be 0")
  expect_error(fed_table1(study, vars = "y", tset = TRUE), "no argument tset")
  expect_error(survdiff(Surv(y, seen) ~ trt, study), "fed_survdiff")
  expect_error(glm(y ~ trt, data = study), "fed_glm")
})

test_that("a mixed model has lme4's tests and accessors", {
  model <- log(y + 1) ~ age + band * trt + (1 | subject)
  fit <- quietly(fed_lmer(study, model, control = lmerControl("bobyqa"), na.action = na.omit))
  oracle <- lmer(model, complete)
  expect_same(as.list(anova(fit))[c("npar", "F value")], as.list(anova(oracle))[c("npar", "F value")])
  dropped <- quietly(drop1(fit, ~age, test = "Chisq"))
  expect_same(as.list(dropped), as.list(drop1(oracle, ~age, test = "Chisq")))
  expect_equal(confint(fit, parm = "beta_", method = "Wald"), confint(oracle, "beta_", method = "Wald"), tolerance = 1e-4)
  for (method in list(isSingular, isREML, ngrps, df.residual, function(fit) getME(fit, "theta"))) {
    expect_same(method(fit), method(oracle))
  }
  expect_identical(family(fit)$link, "identity")
  expect_same(summary(fit)$varcor$subject[1], VarCorr(oracle)$subject[1])
  expect_identical(tidy(fit, effects = c("fixed", "ran_pars"), conf.int = TRUE)$effect, rep(c("fixed", "ran_pars"), c(7, 2)))
  expect_error(confint(fit, "theta_"), "no interval for theta_")
  expect_error(anova(fit, type = 3), "use drop1")
  fit$json$variance_components[[1]]$variance <- 0
  expect_true(isSingular(fit))
})

test_that("an ordinal model has the tests of MASS", {
  fit <- quietly(fed_polr(study, band ~ trt + age, ref = c(trt = "placebo"), Hess = TRUE, method = "logistic",
                          subset = complete.cases(age, y) & !(!complete.cases(cbind(age, y)) | period == 4)))
  oracle <- MASS::polr(band ~ trt + age, subset(complete, period < 4), Hess = TRUE, control = list(reltol = 1e-14))
  expect_same(quietly(drop1(fit))$LRT, drop1(oracle, test = "Chisq")$LRT[-1])
  expect_equal(anova(fit)["age", "F value"], coef(summary(oracle))["age", "t value"]^2, tolerance = 1e-3)
  expect_equal(confint(fit), confint.default(oracle), tolerance = 1e-3)
  expect_identical(tidy(fit, conf.int = TRUE)$coef.type, rep(c("coefficient", "scale"), each = 2))
})

test_that("an imputed fit has mice's summary, and tests of terms", {
  fit <- quietly(fed_coxph(study, Surv(y + 1, seen) ~ trt + age, impute = 2, x = TRUE))
  published <- t(sapply(fit$json$terms, function(term) unlist(term[c("ratio", "ratio_ci_low", "ratio_ci_high", "p")])))
  summary <- expect_no_warning(summary(fit, conf.int = TRUE, exponentiate = TRUE))
  expect_same(summary$conf.int[, c("exp(coef)", "lower .95", "upper .95")], published[, 1:3])
  expect_output(print(summary), "Pr(>|t|)", fixed = TRUE)
  expect_same(drop1(fit)$`Pr(>F)`, published[, "p"])
  expect_same(anova(fit)$`Pr(>F)`[2], published[2, "p"])
  expect_error(summary(fit, conf.int = 95), "between 0 and 1")
})

test_that("cox.zph takes the fits of both packages", {
  fit <- quietly(fed_coxph(study, Surv(y + 1, seen) ~ trt + lbase))
  oracle <- coxph(Surv(y + 1, seen) ~ trt + lbase + strata(site), rows)
  expect_message(tests <- quietly(cox.zph(fit)), 'transform = "log"')
  expect_same(tests$table, cox.zph(oracle, transform = "log")$table)
  expect_equal(summary(fit, conf.int = 0.9)$conf.int, summary(oracle, conf.int = 0.9)$conf.int, tolerance = 1e-5)
  expect_equal(coef(summary(fit)), coef(summary(oracle)), tolerance = 1e-5)
  expect_equal(summary(fit)$nevent, oracle$nevent)
})
