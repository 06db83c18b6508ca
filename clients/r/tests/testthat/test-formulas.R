where <- function(subset) conditions(substitute(subset), c("age", "sex", "entry", "exit", "BMI>30"), parent.frame())

test_that("subset becomes one condition for each comparison", {
  cutoff <- 0.1 + 0.2
  levels <- c("f", 'say "no"')
  expect_equal(
    where(age >= cutoff & (sex %in% levels & !is.na(exit)) & entry < exit & !(age > 1e5) & `BMI>30` == -1),
    c("age >= 0.30000000000000004", "sex in [\"f\", 'say \"no\"']", "exit is not missing", "entry < exit",
      "age <= 100000", "`BMI>30` == -1")
  )
  text <- c("age > 3", "sex == f")
  expect_equal(where(text), text)
})

test_that("any other condition is sent as an expression", {
  limit <- 3
  expect_equal(
    where((age > limit | sex == "f") & age > 2 * exit & age == exit & !sex %in% "f"),
    c('I(age > 3 | sex == "f")', "I(age > 2 * exit)", "I(age == exit)", 'I(!sex %in% "f")')
  )
  expect_error(where(sex == c("f", "m")), "%in%")
  expect_error(where(age > NA), "none of them NA")
})

test_that("a logical column and a mirrored comparison are conditions", {
  expect_equal(where(sex & !exit & 60 < age), c('sex == "TRUE"', 'exit != "TRUE"', "age > 60"))
})

test_that("the workspace supplies constants, but never a term or a column", {
  text <- function(formula) formula_text(formula, c("y", "x", "z", "a b"))
  x <- limit <- 7
  age <- 1:3
  knots <- quantile(0:100, c(0.25, 0.5))
  expect_equal(
    text(y ~ limit + log(age) + splines::ns(x, knots = knots, Boundary.knots = c(0, 1e2)) + cut(z, age)),
    "y ~ limit + log(age) + ns(x, knots = c(25, 50), Boundary.knots = c(0, 100)) + cut(z, c(1, 2, 3))"
  )
  expect_equal(text(y ~ poly(x, 2, raw = T)), "y ~ poly(x, 2, raw = TRUE)")
  expect_equal(text(y ~ I(`a b` / 0.1) + I(x > limit)), "y ~ I(`a b`/0.1) + I(x > 7)")
  expect_equal(text(y ~ cut(x, quantile(x, age / 4))), "y ~ cut(x, quantile(x, c(0.25, 0.5, 0.75)))")
})

test_that("another link or family is refused", {
  expect_equal(lapply(list(binomial, poisson(), "gaussian"), family_name), list("binomial", "poisson", "gaussian"))
  expect_equal(lapply(list(binomial("probit"), Gamma(), "Gamma"), family_link), list("probit", NULL, NULL))
  expect_error(family_name(inverse.gaussian), "family must be")
})

test_that("a query names an earlier fit by its id", {
  ps <- structure(list(id = "0123abcd99", json = list(converged = TRUE)), class = "lepton_glm")
  w <- quote(1 - fitted(ps))
  expect_equal(weights_column(rlang::quo(1 / w), "age"), '1/(1 - fitted("0123abcd"))')
  expect_equal(formula_text(age ~ stats::predict(ps), "age"), 'age ~ predict("0123abcd")')
  expect_equal(conditions(quote(age > ps$fitted.values), "age", environment()), 'I(age > fitted("0123abcd"))')
  limits <- matrix(50)
  expect_equal(conditions(quote(age > limits[1, ]), "age", environment()), "age > 50")
})
