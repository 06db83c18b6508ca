plan <- list(columns = list(age = list(), arm = list()))
study <- structure(list(login = list(rehearsal = "none", described = list(plan = plan))), class = "lepton_study")
rows <- data.frame(age = c(30, 45, 60, 75, 90), arm = c(0, 1, 0, 1, 1))

test_that("a variable's text computes what R does", {
  derive <- function(d) {
    limits <- c(40, 80)
    d$x <- ifelse(d$arm == 1, 1 - (d$age - 2), (-2)^d$arm) * (!is.na(d$age)) + 1
    d[["x"]] <- pmax(d$x, -50) / log(d$age, 2)
    transform(d, y = (x + 1)^2 - pmin(age, limits[2]) * qlogis(age / 100))$y
  }
  expect_equal(eval(str2lang(as_text(derive(study)$expression)), rows), derive(rows))
})

test_that("a query gets the added columns and the subset", {
  study$centred <- with(study, age - mean(age))
  sent <- site_arguments(subset(study, arm == 1), list(formula = "centred ~ scale(age)", where = list("age is missing")))
  expect_equal(sent$arguments$formula, "I(age - mean(age)) ~ scale(ifelse(arm == 1, age, NA))")
  expect_equal(sent$arguments$where, list("arm == 1", "age is missing"))
})

test_that("quoted expressions nest, and stay one term", {
  inner <- quote(age + 1)
  outer <- quote(inner * arm)
  circular <- quote(circular + 1)
  expect_equal(formula_text(arm ~ outer + circular, column_names(study)), "arm ~ I((age + 1) * arm) + I(circular + 1)")
})

test_that("what would differ from a data frame is refused", {
  expect_error(study$age <- study$age / 10, "another name")
  expect_error(study$own <- rows$age, "computed from the study's columns")
  expect_error(study$age + rows$age, "single values")
  expect_error(study$age[study$arm == 1] + study$age, "different rows")
  expect_error(study$agee, "no column agee")
  expect_identical(nrow(study), NA_integer_)
  expect_output(str(list(study, study$age)), "Computed at the sites")
  expect_error(subset(study, !duplicated(age)), "whole study")
  expect_error(site_arguments(transform(study, x = -age), list(formula = "arm ~ .")), "List the terms")
  for (f in list(length, factor, table, sd, as.numeric, function(x) x %in% 1)) expect_error(f(study$age))
})
