# Turns R's formulas and `subset` conditions into the text that the server parses.
#
# Queries are public, so the workspace is read only where a constant is expected, never for a term.

constant_arguments <- c("knots", "Boundary.knots", "breaks", "labels", "levels")
term_operators <- c("~", "+", "-", "*", ":", "(", "^", "|", "||")
constants_max <- 256

formula_text <- function(formula, columns) {
  if (is.null(formula) || is_string(formula)) return(formula)
  if (!inherits(formula, "formula")) fail("Give a formula, such as disease ~ age + sex.")
  as_text(with_constants(as.call(as.list(formula)), columns, environment(formula)))
}

# Numbers get 17 digits only if 15 would change one.
as_text <- function(expression) {
  written <- function(expression, control) paste(trimws(deparse(expression, 500L, TRUE, control)), collapse = " ")
  short <- written(expression, NULL)
  exact <- written(expression, "digits17")
  if (written(str2lang(short), "digits17") == exact) short else exact
}

# Evaluates `k` in `knots = k` and `I(age > k)`, and drops prefixes such as `splines::`.
with_constants <- function(expression, columns, env, is_term = TRUE) {
  if (is.name(expression) && !is_term && !as.character(expression) %in% columns) {
    value <- get0(as.character(expression), env)
    if (is.atomic(value) && length(value) == 1) return(constant(expression, columns, env))
  }
  if (!is.call(expression)) return(expression)
  if (is_call(expression[[1]], "::")) expression[[1]] <- expression[[1]][[3]]
  parts <- as.list(expression)
  is_constant <- (names(parts) %or% character(length(parts))) %in% constant_arguments
  if (is_call(expression, c("cut", "%in%")) && length(parts) > 2 && !"breaks" %in% names(parts)) is_constant[3] <- TRUE
  for (at in seq_along(parts)[-1]) {
    parts[[at]] <- if (is_constant[at] && length(all.vars(parts[[at]]))) {
      constant(parts[[at]], columns, env)
    } else {
      with_constants(parts[[at]], columns, env, is_term && is_call(expression, term_operators))
    }
  }
  as.call(parts)
}

constant <- function(expression, columns, env) {
  if (any(all.vars(expression) %in% columns)) {
    fail(as_text(expression), " must be a constant here, because the rows stay at their sites.")
  }
  value <- eval(expression, env)
  if (!is.atomic(value) || !length(value) || length(value) > constants_max || anyNA(value)) {
    fail(as_text(expression), " must be 1 to ", constants_max, " numbers or strings, and none of them NA.")
  }
  if (is.numeric(value)) as.double(value) else as.character(value)
}

is_call <- function(expression, names) {
  is.call(expression) && is.name(expression[[1]]) && as.character(expression[[1]]) %in% names
}

# The conditions that `subset` joins with `&`. A string, or a variable that holds strings, is passed on as it is.
conditions <- function(expression, columns, env) {
  if (is.null(expression)) return(NULL)
  if (is_call(expression, "(")) return(conditions(expression[[2]], columns, env))
  if (is_call(expression, "&")) return(unlist(lapply(as.list(expression)[-1], conditions, columns, env)))
  if (is_call(expression, "!")) return(condition(unwrap(expression[[2]]), columns, env, is_negated = TRUE))
  if (is_call(expression, c(names(opposites), "is.na", "|")) || any(all.vars(expression) %in% columns)) {
    return(condition(expression, columns, env, is_negated = FALSE))
  }
  given <- eval(expression, env)
  if (is.language(given)) return(conditions(given, columns, env))
  if (is.null(given) || is.character(given)) given else unsupported(expression)
}

opposites <- c(`==` = "!=", `!=` = "==", `<` = ">=", `<=` = ">", `>` = "<=", `>=` = "<", `%in%` = "not in")
mirrored <- c(`<` = ">", `<=` = ">=", `>` = "<", `>=` = "<=")

condition <- function(expression, columns, env, is_negated) {
  if (is.name(expression)) expression <- call("==", expression, TRUE)
  if (is_call(expression, names(mirrored)) && !any(all.vars(expression[[2]]) %in% columns) && is.name(expression[[3]])) {
    expression <- call(mirrored[[as.character(expression[[1]])]], expression[[3]], expression[[2]])
  }
  if (!is_call(expression, c(names(opposites), "is.na")) || !is.name(expression[[2]])) unsupported(expression)
  column <- quoted(as.character(expression[[2]]), "`")
  if (is_call(expression, "is.na")) return(paste(column, if (is_negated) "is not missing" else "is missing"))
  operator <- as.character(expression[[1]])
  right <- expression[[3]]
  if (is.name(right) && as.character(right) %in% columns) {
    if (!operator %in% c("<", "<=", ">", ">=")) unsupported(expression)
    values <- quoted(as.character(right), "`")
  } else {
    if (any(all.vars(right) %in% columns)) unsupported(expression)
    values <- vapply(constant(right, columns, env), literal, "", USE.NAMES = FALSE)
  }
  if (operator == "%in%") {
    # R keeps the rows whose value is missing, and Lepton would not.
    if (is_negated) {
      fail("In subset, !(x %in% ...) would keep missing values. List the levels to keep, or join x != ... with &.")
    }
    return(sprintf("%s in [%s]", column, paste(values, collapse = ", ")))
  }
  if (length(values) != 1) fail(as_text(right), " has several values. Use %in%.")
  paste(column, if (is_negated) opposites[[operator]] else operator, values)
}

literal <- function(value) {
  if (is.numeric(value)) return(format(value, digits = if (signif(value, 15) == value) 15 else 17, scientific = FALSE, decimal.mark = "."))
  quoted(value, if (grepl('"', value, fixed = TRUE)) "'" else '"')
}

quoted <- function(text, mark) {
  if (grepl(mark, text, fixed = TRUE)) fail("A condition cannot name ", text, ", because of its quotes.")
  if (mark == "`" && identical(make.names(text), text)) text else paste0(mark, text, mark)
}

unwrap <- function(expression) if (is_call(expression, "(")) unwrap(expression[[2]]) else expression

unsupported <- function(expression) {
  fail("subset cannot use ", as_text(expression), ". Join comparisons of a column with &, such as ",
       'age >= 65 & stage %in% c("I", "II") & !is.na(bmi). For anything else, add a derived column to the study.')
}

# The names in `~ age + sex | arm` or `Surv(time, status) ~ arm`.
summands <- function(expression) {
  if (is_call(expression, "+")) return(unlist(lapply(as.list(expression)[-1], summands)))
  if (!is.name(expression)) fail(as_text(expression), " is not a column. Add it to the study as a derived column.")
  as.character(expression)
}

`%or%` <- function(value, default) if (is.null(value)) default else value
