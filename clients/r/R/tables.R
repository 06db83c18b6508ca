# Table 1 as numbers.

# A row for each variable, level and group. The group of all rows is "Overall".
tidy.lepton_table1 <- function(x, ...) {
  groups <- c("Overall", vapply(x$json$groups, `[[`, "", "name"))
  records <- unlist(lapply(x$json$variables, variable_records, groups, x$json[["tests"]]), recursive = FALSE)
  first <- c("variable", "level", "group", "n", "missing", "count", "percent", "mean", "sd", "median", "q1", "q3")
  frame <- as_frame(records, union(first, unlist(lapply(records, names))))
  frame[c("variable", "level", "group")] <- lapply(c("variable", "level", "group"), function(key) {
    vapply(records, function(record) record[[key]] %or% NA_character_, "")
  })
  frame
}

variable_records <- function(variable, groups, tests) {
  shared <- list(smd = if (isTRUE(variable$smd_infinite)) Inf else variable[["smd"]])
  shared$unweighted.smd <- variable[["unweighted_smd"]]
  for (test in Filter(function(test) test$variable == variable$name, tests)) {
    shared[[if (test$method %in% c("wilcox.test", "kruskal.test")) "p.value.rank" else "p.value"]] <- test[["p"]]
  }
  of_group <- function(entry, group) {
    record <- c(list(variable = variable$name, group = group), Filter(Negate(is.list), entry), shared)
    if (!length(variable[["levels"]])) return(list(record))
    lapply(seq_along(variable$levels), function(at) {
      c(record, level = variable$levels[[at]], count = entry[["counts"]][[at]], percent = entry[["percentages"]][[at]])
    })
  }
  unlist(Map(of_group, c(list(variable$overall), variable[["groups"]]), groups), recursive = FALSE)
}
