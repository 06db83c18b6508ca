# Records R's values of expressions, and its fits of formulas that have them. Run it in this folder.
library(survival); library(splines); library(jsonlite)
set.seed(1)
edges <- data.frame(
  x = c(-2, 0, 0, 0.15, 1, 2.5, 18.5, 40, 65, NA, NA, 1234.5),
  y = c(3, 0, 2, NA, -1, 2.5, 0, 7, NA, 0, NA, -4),
  g = c("a", "b", "c", NA, "a", "b", "c", "a", "b", "c", NA, "a"),
  s = c(1, 2, 3, 1, NA, 3, 1, 2, 3, 1, 2, 3),
  b = c(TRUE, FALSE, NA, TRUE, FALSE, NA, TRUE, FALSE, NA, TRUE, FALSE, NA),
  d = as.Date("1969-12-20") + c(0, 10, 20, NA, 4000, 11027, 11028, 18321, 18322, 20000, NA, 5),
  e = as.Date("2000-02-28") + c(0, 1, 2, 3, NA, 5, 6, 7, 8, 9, NA, 11))
texts <- c(
  "-x^2 + 2^-y*3", "2^y^2/10 - -x", "x-y-1", "x**2/4/2", "-x %% 3 + x %/% 2 * y", "pmin(x/y, 5)", "x^0",
  "pmax(x, y, 1)", "pmin(x, y, na.rm=TRUE)", "pmax(log(x), -9)", "log(abs(x)+1e-4, 2) + log10(x + 100000)",
  "log(base=3, x+3) + log1p(s) + log2(s)", "sqrt(x) + exp(y/10)", "floor(x) + ceiling(y/2) + as.integer(-x)",
  "round(x, 1)", "round(x)", "round(x, -1)", "x > 0 & y > 0", "x > 0 | y > 0", "!x > 1 | b & y == 0", "!b", "b + 1",
  "is.na(x) | is.na(g)", "is.na(x/y)", "x/y > 1", "g == 'a'", "g != \"b\"", "g %in% c('a', 'c')", "!g %in% c('a', NA)",
  "s %in% 2:3", "s == '2'", "ifelse(x > 1, y, -1)", "ifelse(is.na(x), 0, x)", "ifelse(b, 1, 0)",
  "ifelse(x > 20, 'old', ifelse(b, 'Young', NA))", "ifelse(x > 1, g, 'z')", "as.numeric(x >= 1)", "1 - b", "s - 1",
  "cut(x, c(0, 18.5, 65))", "cut(x, c(-Inf, 0, 1000, 1234.5, Inf))", "cut(x, c(0, 40, Inf), right=FALSE)",
  "cut(x, breaks=c(65, 0, 1), include.lowest=TRUE)", "cut(x, c(0, 1, 65), include.lowest=T, right=F)",
  "cut(x, c(1000, 1001, 1234.5))", "cut(x, seq(0, 60, by=20), labels=c('low', 'mid', 'low'))",
  "cut(x, c(0, 2, 99), labels=FALSE)", "cut(x, c(0, 1234.5), dig.lab=6)", "factor(s, levels=c(3, 1))",
  "factor(g, c('c', 'b', 'a'), c('rest', 'rest', 'first'))", "factor(s - 1)", "as.numeric(e - d)/365.25",
  "as.numeric(pmin(d, e, na.rm=TRUE) - as.Date('1960-01-01'))", "d >= '2000-02-28'", "d + 30 < e",
  "as.numeric(difftime(e, d, units='weeks'))")
values <- lapply(texts, function(text) {
  value <- suppressWarnings(eval(str2lang(text), edges))
  if (is.character(value)) value <- factor(value, sort(unique(c(value, if (grepl("'z'", text)) letters[1:3]))))
  list(text = text, deparsed = deparse1(str2lang(text)), levels = I(as.character(levels(value))),
       values = if (is.factor(value)) as.character(value) else as.numeric(value))
})

n <- 120
rows <- data.frame(site = rep(c("a", "b", "c"), c(70, 47, 3)), age = round(runif(n, 20, 90)), z = round(rexp(n), 1),
                   arm = sample(c("new", "old"), n, TRUE), status = sample(0:2, n, TRUE), days = sample(900, n))
rows$y <- round(rows$age / 20 + rnorm(n), 2)
rows$z[c(3, 80, 119)] <- NA
rows$age[c(5, 90)] <- NA
formulas <- list(
  gaussian = c("y ~ I(age/10) + log(z+1)", "log(y + 5) ~ cut(age, c(30, 50, 70, 90)) * arm", "I(y*2) ~ I(age >= 65) * arm",
               "y ~ ns(age, knots=c(45, 60), Boundary.knots=c(30, 80))",
               "y ~ arm * ns(log(z + 1), knots=0.5, Boundary.knots=c(0.1, 1))",
               "y ~ 0 + ns(age, knots=c(70, 40, 55), Boundary.knots=c(0, 100)):arm",
               "y ~ ifelse(is.na(z), 0, z) + is.na(z) + I(status/2) + cut(age, c(0, 50, 99), labels=1:2)",
               "y ~ sqrt(z - 0.25) + I(age^4)"),
  binomial = c("I(y > 3) ~ pmin(age, 70) + factor(status, levels=c(2, 0, 1))", "status != 0 ~ I(age/10)"),
  poisson = "I(status * 2) ~ arm + offset(log(days/365))",
  cox = c("Surv(days/365.25, status %in% c(1, 2)) ~ ns(age, knots=50, Boundary.knots=c(30, 80)) + I(z > 1)",
          "Surv(days, I(status == 1 | y > 4)) ~ arm + strata(age > 60)"))
fits <- unlist(lapply(names(formulas), function(family) lapply(formulas[[family]], function(text) {
  fit <- suppressWarnings(
    if (family == "cox") coxph(as.formula(paste(text, "+ strata(site)")), rows, eps = 1e-11)
    else glm(as.formula(text), family, rows, epsilon = 1e-14))
  list(family = family, formula = text, rows = if (family == "cox") fit$n else nobs(fit), names = I(names(coef(fit))),
       estimates = I(unname(coef(fit))), errors = I(unname(sqrt(diag(vcov(fit))))))
})), recursive = FALSE)
factors <- c(s = "factor(status, levels = c(2, 0, 1))", ag = "cut(age, c(0, 40, 65, 99), labels = c('1', '2', '03'))",
             t = "ifelse(arm == 'new', '2', '10')", e = "factor(status > 0, c(TRUE, FALSE), c(1, 0))")
for (name in names(factors)) assign(name, eval(str2lang(factors[[name]]), rows))
labelled <- sapply(c("y ~ s + ag", "y ~ t * age", "y ~ as.numeric(s) + as.numeric(t) + I(s == 1)", "e ~ t"), function(text)
  as.list(coef(glm(as.formula(text), if (text == "e ~ t") binomial else gaussian, rows, epsilon = 1e-14))))
local <- lm(y ~ ns(age, knots = c(45, 60)), rows)
write_json(list(edges = edges, values = values, rows = rows, fits = fits, local = as.list(coef(local)),
                factors = as.list(factors), labelled = labelled),
           "derived_reference.json", dataframe = "columns", auto_unbox = TRUE, digits = NA, na = "null")
