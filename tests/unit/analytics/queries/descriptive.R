# Prints R's Table 1 and tests for a CSV file as JSON: Rscript descriptive.R FILE BY
# The SMDs follow the definitions of the tableone package (Yang and Dalton 2012).
arguments <- commandArgs(TRUE)
rows <- read.csv(arguments[1], na.strings = "")
by <- factor(rows[[arguments[2]]])
over_pairs <- function(f) mean(combn(nlevels(by), 2, function(pair) f(pair[1], pair[2])))

numeric_entry <- function(x) {
  x <- x[!is.na(x)]
  c(length(x), mean(x), sd(x), quantile(x, c(0.25, 0.5, 0.75), names = FALSE))
}

describe <- function(x) {
  if (is.numeric(x)) {
    groups <- unname(lapply(split(as.double(x), by), numeric_entry))
    smd <- over_pairs(function(i, j) abs(groups[[i]][2] - groups[[j]][2]) / sqrt((groups[[i]][3]^2 + groups[[j]][3]^2) / 2))
    return(list(entries = c(list(numeric_entry(as.double(x))), groups), smd = smd))
  }
  counts <- table(x, by)
  shares <- prop.table(counts, 2)[-1, , drop = FALSE]
  covariance <- function(p) diag(p, length(p)) - outer(p, p)
  smd <- if (anyNA(shares)) NA else over_pairs(function(i, j) {
    d <- shares[, i] - shares[, j]
    sqrt(drop(d %*% MASS::ginv((covariance(shares[, i]) + covariance(shares[, j])) / 2) %*% d))
  })
  test <- suppressWarnings(chisq.test(counts[, colSums(counts) > 0]))
  fisher <- if (all(dim(counts) == 2)) fisher.test(counts)$p.value else NA
  list(counts = unclass(counts), smd = smd, chi_square = unname(test$statistic), p = test$p.value, fisher = fisher)
}

variables <- lapply(rows[setdiff(names(rows), arguments[2])], describe)
cat(jsonlite::toJSON(variables, digits = I(17), auto_unbox = TRUE, na = "null"), "\n")
