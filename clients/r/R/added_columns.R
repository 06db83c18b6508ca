# A study as a data frame. Its attribute `added` has the expressions of new columns, and `kept` the condition of its rows.
#
# Both exist only in this session, so `send` writes them into each query.

connection_fields <- c("login", "study", "user", "org")
column_fields <- c("variables", "by", "row", "column", "weights", "time", "entry", "event", "strata", "auxiliary", "risks")
pooled_summaries <- c("mean", "sd", "median", "min", "max", "range", "IQR", "quantile")

column_names <- function(study, id = study_id(study)) {
  structure(c(names(plan_columns(study, id)), "site", added_names(study)), study = study)
}

added_names <- function(study) names(attr(study, "added"))

names.lepton_study <- function(x) setdiff(column_names(x), "site")

length.lepton_study <- function(x) length(names(x))

dimnames.lepton_study <- function(x) list(NULL, names(x))

`$.lepton_study` <- function(x, name) if (name %in% connection_fields) .subset2(x, name) else x[[name]]

`[[.lepton_study` <- function(x, i, ...) {
  if (!is_string(i)) fail('Choose a column by its name, as in study[["age"]].')
  if (i %in% connection_fields) return(NextMethod())
  if (!i %in% column_names(x)) fail("The study has no column ", i, ". columns(study) lists them.")
  new_variable(x, with_added(as.name(i), x))
}

add_column <- function(x, name, value) {
  if (!is_string(name) || !nzchar(name)) fail("Name the new column, as in transform(study, old = age > 65).")
  if (name %in% connection_fields && !is_variable(value)) return(`class<-`(`[[<-`(unclass(x), name, value), class(x)))
  if (name %in% c(connection_fields, setdiff(column_names(x), added_names(x)))) {
    fail("You cannot change the study's own ", name, ". Give the new column another name, or use fed_risks() for the risks ",
         "under each treatment.")
  }
  if (!is.null(value) && !is_variable(value)) fail(name, " must be computed from the study's columns, as in study$age / 10.")
  added <- as.list(attr(x, "added"))
  added[[name]] <- if (!is.null(value)) operand(value, x)
  structure(x, added = added)
}

variable_of <- function(study, expression, env) {
  columns <- column_names(study)
  expression <- with_constants(with_variables(expression, columns, env), columns, env, is_term = FALSE)
  unknown <- setdiff(all.vars(expression), columns)
  if (length(unknown)) fail("The study has no column ", unknown[1], ". columns(study) lists them.")
  new_variable(study, with_added(expression, study))
}

with.lepton_study <- function(data, expr, ...) {
  expression <- substitute(expr)
  env <- parent.frame()
  used <- intersect(all.vars(expression), column_names(data))
  if (!is_summary(expression, used)) return(variable_of(data, expression, env))
  # A summary gives a number, as it does outside with().
  eval(expression, sapply(used, function(name) variable_of(data, as.name(name), env), simplify = FALSE), env)
}

# Whether it is a summary, or reads the rows only through summaries.
is_summary <- function(expression, columns) {
  if (is_call(expression, c(pooled_summaries, "sum", "summary", "var", "weighted.mean"))) return(TRUE)
  if (!is.call(expression) || is_prediction(expression)) return(FALSE)
  reading <- Filter(function(operand) reads_rows(operand, columns), as.list(expression)[-1])
  length(reading) > 0 && all(vapply(reading, is_summary, NA, columns))
}

transform.lepton_study <- function(`_data`, ...) {
  study <- `_data`
  variables <- lapply(rlang::enquos0(...), function(each) variable_of(study, rlang::quo_get_expr(each), rlang::quo_get_env(each)))
  for (at in seq_along(variables)) study <- add_column(study, names(variables)[at], variables[[at]])
  study
}

subset.lepton_study <- function(x, subset, ...) {
  if (missing(subset) || ...length()) fail("subset() of a study takes only a condition, such as age >= 65.")
  x[variable_of(x, substitute(subset), parent.frame()), ]
}

`[.lepton_study` <- function(x, i, j) {
  if (nargs() == 2 && !missing(i) && is.character(i) && all(i %in% connection_fields)) return(unclass(x)[i])
  if (!missing(j) || (nargs() == 2 && !missing(i) && !is_variable(i))) {
    fail("A study keeps all its columns, and a query reads only those that it names. For one column, write study$age.")
  }
  if (missing(i) || !is_variable(i)) fail("Choose rows by a condition, as in study[study$age >= 65, ].")
  condition <- operand(i, x)
  if ("duplicated" %in% all.names(condition)) needs_whole_study()
  if (!is.null(attr(x, "kept"))) condition <- call("&", attr(x, "kept"), condition)
  structure(x, kept = condition)
}

needs_whole_study <- function() fail("duplicated() needs the whole study. Put all conditions in the query's subset.")

# Editors and backtraces call dim(), so it must neither ask the server nor fail. nrow() and ncol() are not generic, but call it.
unknown_dim <- function(x) {
  caller <- sys.function(sys.parent())
  is_called_by <- function(...) any(vapply(list(...), identical, NA, caller))
  if (is_called_by(nrow, NROW)) fail("Counting the rows takes a query. Use nobs(fed_count(study)).")
  c(NA_integer_, if (is_called_by(ncol, NCOL)) length(x) else NA_integer_)
}

# The expression in the plan's columns. `mark` is applied to each added column's expression.
with_added <- function(expression, study, mark = identity) {
  if (is.name(expression) && as.character(expression) %in% added_names(study)) {
    return(mark(attr(study, "added")[[as.character(expression)]]))
  }
  if (!is.call(expression)) return(expression)
  expression <- map_operands(expression, with_added, study, mark)
  kept <- attr(study, "kept")
  if (is.null(kept)) return(expression)
  if (is_call(expression, "duplicated")) needs_whole_study()
  # The sites summarize all rows, but R would see only those of the subset. `without_masks` recognizes the (NA).
  has_knots <- all(c("knots", "Boundary.knots") %in% names(expression))
  if (is_call(expression, c(pooled_summaries, "scale", "poly", "ns")) && !has_knots) {
    expression[[2]] <- call("ifelse", kept, expression[[2]], quote((NA)))
  }
  expression
}

# A query's arguments as the sites need them, and the `labels` that its added columns will have in the result.
site_arguments <- function(study, arguments) {
  kept <- attr(study, "kept")
  if (is.null(kept) && !length(added_names(study))) return(list(arguments = arguments))
  used <- character()
  marked <- function(expression) call("I", expression)
  expand <- function(text) {
    # A column's name or a plain condition need not be valid R.
    expression <- if (text %in% added_names(study)) as.name(text) else tryCatch(str2lang(text), error = function(error) NULL)
    if ("." %in% all.vars(expression) && length(added_names(study))) fail("A dot would omit the columns that you added. List the terms.")
    used <<- union(used, intersect(all.vars(expression), added_names(study)))
    expanded <- with_added(expression, study, marked)
    if (identical(expanded, expression)) text else as_text(expanded)
  }
  for (key in intersect(names(Filter(length, arguments)), c(column_fields, "formula", "ipw", "where"))) {
    arguments[key] <- rapply(arguments[key], expand, how = "replace")
  }
  if (length(arguments[["ref"]])) names(arguments$ref) <- vapply(names(arguments$ref), expand, "")
  arguments$where <- as_array(c(conditions(kept, all.vars(kept), baseenv()), unlist(arguments[["where"]])))
  list(arguments = arguments, labels = vapply(attr(study, "added")[used], function(each) with_12_digits(as_text(marked(each))), ""))
}

# A result with the added columns' names in place of their expressions. The design keeps the sites' own.
with_names <- function(value, labels) {
  if (!length(labels)) return(value)
  if (is.list(value)) {
    is_shown <- rlang::names2(value) != "expression"
    value[is_shown] <- lapply(value[is_shown], with_names, labels)
  } else if (is_string(value) && grepl("I(", value, fixed = TRUE)) {
    for (name in names(sort(-nchar(labels)))) {
      rounded <- with_12_digits(value)
      written <- if (rounded == labels[[name]]) name else deparse(as.name(name), backtick = TRUE)
      if (grepl(labels[[name]], rounded, fixed = TRUE)) value <- gsub(labels[[name]], written, rounded, fixed = TRUE)
    }
  }
  value
}

# A result without the masks that `with_added` put on a subset's summaries and knots. New rows may lie outside the subset.
without_masks <- function(result) {
  argument <- r"--((?:"[^"]*"|'[^']*'|`[^`]*`|[^(),"'`]|\((?:(?1)|,)*+\))++)--"
  mask <- sprintf("ifelse\\((%s), ((?1)), \\(NA\\)\\)", argument)
  unmasked <- function(text) {
    shorter <- gsub(mask, "\\2", text, perl = TRUE)
    if (identical(shorter, text)) text else unmasked(shorter)
  }
  rapply(result, unmasked, "character", how = "replace")
}

# R and the server write the last digits of a number differently.
with_12_digits <- function(text) {
  at <- gregexpr("[0-9]+[.][0-9]+(e[-+][0-9]+)?", text)
  numbers <- regmatches(text, at)[[1]]
  is_long <- nchar(numbers) > 12
  numbers[is_long] <- vapply(signif(as.numeric(numbers[is_long]), 12), deparse, "")
  regmatches(text, at) <- list(numbers)
  text
}
