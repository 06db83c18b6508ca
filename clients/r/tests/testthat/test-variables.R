plan <- list(columns = list(age = list(), arm = list()))
study <- structure(list(login = list(rehearsal = "none", described = list(plan = plan))), class = "lepton_study")
rows <- data.frame(age = c(30, 45, 60, 75, 90), arm = c(0, 1, 0, 1, 1))

test_that("a variable's text computes what R does", {
  derive <- function(d) {
    limits <- c(40, 80)
    d$x <- ifelse(d$arm == 1, 1 - (d$age - 2), (-2)^d$arm) * (!is.na(d$age)) + 1
    d[["x"]] <- pmax(d$x, -50) / log(d$age, 2)
    d$x <- d$x / plogis(d$arm - 2) + qlogis(0.5 - d$age / 200) * complete.cases(d$age, d$arm)
    transform(d, y = (x + 1)^2 - pmin(age, limits[2]) * qlogis(age / 100) / plogis(1 - arm))$y
  }
  expect_equal(c(eval(str2lang(as_text(derive(study)$expression)), rows)), derive(rows))
})

test_that("a query gets the added columns and the subset", {
  study$centred <- with(study, age - mean(age))
  sent <- site_arguments(subset(study, arm == 1), list(formula = "centred ~ scale(age)", where = list("age is missing")))
  expect_equal(sent$arguments$formula, "I(age - mean(age)) ~ scale(ifelse(arm == 1, age, (NA)))")
  expect_equal(sent$arguments$where, list("arm == 1", "age is missing"))
})

test_that("a result loses the masks of a subset, but not the user's own ifelse", {
  masked <- 'ns(ifelse(band == "[0,50)" & x > min(ifelse(a, x, (NA))), ifelse(a, pmin(x, 2), NA), (NA)), df = 2)1'
  expect_identical(without_masks(list(list(masked, NULL, 1))), list(list("ns(ifelse(a, pmin(x, 2), NA), df = 2)1", NULL, 1)))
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
  expect_identical(dim(study), c(NA_integer_, NA_integer_))
  expect_output(str(list(study, study$age)), "Computed at the sites")
  expect_error(subset(study, !duplicated(age)), "whole study")
  expect_error(site_arguments(transform(study, x = -age), list(formula = "arm ~ .")), "List the terms")
  for (f in list(length, factor, table, stats::sd, function(x) x %in% 1)) expect_error(f(study$age))
})

test_that("a study has the shape of its columns", {
  for (f in list(names, colnames, length, ncol, seq_along, function(d) names(d$age))) {
    expect_identical(f(transform(study, old = age > 65)), f(transform(rows, old = age > 65)))
  }
})

test_that("base R does not compute on what stands for the rows", {
  both <- list(
    na.omit, na.exclude, nrow, NROW, head, tail, unique, duplicated, rev, sort, order, unlist, c, t, hist, plot, as.matrix,
    data.frame, function(x) cbind(1, x), function(x) merge(x, rows), function(x) split(x, 1), function(x) lapply(x, class),
    function(x) sapply(x, class), function(x) x[[1]], function(x) x[1:2], function(x) rep(x, 2)
  )
  of_study <- list(is.na, anyNA, summary, complete.cases, max, function(d) d[c("age", "arm")], function(d) d == 1,
                   function(d) within(d, x <- 1), function(d) `names<-`(d, c("a", "b")))
  of_variable <- list(levels, nlevels, is.numeric, is.finite, stats::density, function(x) `levels<-`(x, "a"))
  for (f in c(both, of_study)) expect_error(f(study), class = "lepton_error")
  for (f in c(both, of_variable)) expect_error(f(study$age), class = "lepton_error")
})

test_that("the masks leave other values to R", {
  gaps <- transform(rows, age = replace(age, 2, NA))
  expect_identical(var(gaps, use = "complete.obs"), stats::var(gaps, use = "complete.obs"))
  expect_identical(c(var(gaps$age), var(gaps$age, na.rm = TRUE)), c(NA, stats::var(gaps$age, na.rm = TRUE)))
  expect_identical(sd(gaps$age, TRUE), stats::sd(gaps$age, TRUE))
  expect_identical(plogis(1, scale = 2), stats::plogis(1, scale = 2))
  expect_identical(complete.cases(gaps), stats::complete.cases(gaps))
})

test_that("an unknown argument lists those of the function that was called", {
  expect_error(fed_survdiff(study, weights = age), "no argument weights. This function takes: study, formula, subset, cohort")
})
