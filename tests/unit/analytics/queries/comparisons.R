# Prints R's results as JSON for a CSV file of `uneven_trial()` with a column `site`: Rscript comparisons.R FILE
suppressMessages({library(survival); library(metafor)})
rows <- read.csv(commandArgs(TRUE)[1], na.strings = c("", "nan"))

entry <- function(x) c(length(x), mean(x), sd(x), quantile(x, c(0.25, 0.5, 0.75), names = FALSE))
test <- function(call) tryCatch(unname(c(call$statistic, call$p.value)), error = function(e) NULL)
describe <- function(x, by) {
  if (!is.numeric(x)) return(list(tests = list(chisq.test = test(suppressWarnings(chisq.test(table(x, by)))))))
  tests <- if (length(unique(by[!is.na(x)])) == 2) {
    list(t.test = test(t.test(x ~ by)), wilcox.test = test(wilcox.test(x ~ by, exact = FALSE)))
  } else {
    list(oneway.test = test(oneway.test(x ~ by)), kruskal.test = test(kruskal.test(x ~ by)))
  }
  groups <- c(list(x), unname(split(x, by)))
  list(tests = Filter(Negate(is.null), tests), entries = lapply(groups, function(x) entry(x[!is.na(x)])))
}
variables <- c("age", "change", "cost", "score", "stage", "died", "rare")
table1 <- sapply(c("sex", "arm", "ward"), function(by) lapply(rows[variables], describe, rows[[by]]), simplify = FALSE)

# Site 1 has no reference for stage, site 2 has one sex, and site 3 has too few rows for any fit.
complete <- rows[!is.na(rows$stage), ]
terms <- list(age = 0:2, sexM = 0:1, stageIII = c(0, 2))
pool <- function(fit) {
  fits <- lapply(0:2, function(site) fit(complete[complete$site == site, ], if (site == 2) "" else "+ sex"))
  sapply(names(terms), simplify = FALSE, function(name) {
    own <- fits[terms[[name]] + 1]
    y <- sapply(own, function(f) coef(f)[[name]])
    se <- sapply(own, function(f) sqrt(vcov(f)[name, name]))
    m <- rma(y, sei = se, method = "DL")
    list(sites = paste0("s", terms[[name]]), estimates = y, std_errors = se, weights = unname(weights(m)), pooled = list(
      estimate = m$b[1], std_error = m$se, ci_low = m$ci.lb, p = m$pval, tau2 = m$tau2, q = m$QE, q_p = m$QEp, i2 = m$I2))
  })
}
formula_of <- function(left, more) as.formula(paste(left, "~ age + stage", more))
meta <- list(
  gaussian = pool(function(d, more) lm(formula_of("score", more), d)),
  binomial = pool(function(d, more) glm(formula_of("died == 'yes'", more), binomial, d, epsilon = 1e-14)),
  cox = pool(function(d, more) coxph(formula_of("Surv(days, died == 'yes')", more), d, eps = 1e-11))
)
correlation <- unname(cor(rows[c("age", "change", "cost", "stamp")], use = "complete.obs"))
results <- list(table1 = table1, correlation = correlation, meta = meta)
cat(jsonlite::toJSON(results, digits = NA, auto_unbox = TRUE, na = "null"), "\n", sep = "")
