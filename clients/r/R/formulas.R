# Turns R's formulas and `subset` conditions into the text that the server parses.
#
# Queries are public, so the workspace's values are read only where a constant is expected, never for a term.

constant_arguments <- c("knots", "Boundary.knots", "breaks", "labels", "levels", "probs", "ref", "df", "degree")
term_operators <- c("~", "+", "-", "*", ":", "(", "^", "|", "||")
constants_max <- 256

formula_text <- function(formula, columns) {
  if (is.null(formula) || is_string(formula)) return(formula)
  if (!inherits(formula, "formula")) fail("Give a formula, such as disease ~ age + sex.")
  expression <- with_variables(as.call(as.list(formula)), columns, environment(formula), is_term = TRUE)
  as_text(with_constants(expression, columns, environment(formula)))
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
    if (isTRUE(value) || isFALSE(value)) return(value)
    if (is.atomic(value) && length(value) == 1) return(constant(expression, columns, env))
  }
  if (!is.call(expression)) return(expression)
  if (is_call(expression[[1]], "::")) expression[[1]] <- expression[[1]][[3]]
  if (is_prediction(expression)) return(if (is.null(env)) expression else with_fit_id(expression, env))
  if (is_call(expression, "complete.cases")) return(with_constants(all_present(expression), columns, env, FALSE))
  if (is_call(expression, c("[", "[[")) && !is_term && !reads_rows(expression, columns)) {
    value <- constant(expression, columns, env)
    if (length(value) != 1) fail(as_text(expression), " must be a single value.")
    return(value)
  }
  parts <- as.list(in_site_functions(expression, columns))
  is_constant <- (names(parts) %or% character(length(parts))) %in% constant_arguments
  if (is_call(expression, c("cut", "%in%", "quantile")) && length(parts) > 2 && !any(c("breaks", "probs") %in% names(parts))) is_constant[3] <- TRUE
  for (at in seq_along(parts)[-1]) {
    # The sites compute such constants as quantile(age, 1:3 / 4).
    variables <- all.vars(parts[[at]])
    parts[[at]] <- if (is_constant[at] && length(variables) && !reads_rows(parts[[at]], columns)) {
      constant(parts[[at]], columns, env)
    } else {
      with_constants(parts[[at]], columns, env, is_term && is_call(expression, term_operators))
    }
  }
  as.call(parts)
}

# The sites have no indexing, qlogis() or plogis(). Their summaries skip missing values.
in_site_functions <- function(expression, columns) {
  if (length(expression) < 2 || !reads_rows(expression[[2]], columns)) return(expression)
  x <- expression[[2]]
  if (is_call(expression, c("qlogis", "plogis")) && length(expression) == 2) return(logistic_call(expression[[1]], x))
  if (is_call(expression, pooled_summaries) && is_call(x, "[") && length(x) == 3 && reads_rows(x[[3]], columns)) {
    expression[[2]] <- call("ifelse", x[[3]], x[[2]], NA)
  }
  expression
}

logistic_call <- function(name, x) if (name == "qlogis") bquote(log(.(x) / (1 - .(x)))) else bquote(I(1 / (1 + exp(0 - .(x)))))

# complete.cases(a, b) is (!is.na(a) & !is.na(b)), and so is complete.cases(cbind(a, b)).
all_present <- function(expression) {
  if (!is_call(expression, c("complete.cases", "cbind", "data.frame"))) return(call("!", call("is.na", expression)))
  if (length(expression) == 1) fail("Name the columns, as in complete.cases(age, bmi).")
  call("(", Reduce(function(left, right) call("&", left, right), lapply(as.list(expression)[-1], all_present)))
}

constant <- function(expression, columns, env) {
  if (reads_rows(expression, columns)) {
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
  expression <- with_variables(expression, columns, env)
  if (is_call(expression, "(")) return(conditions(expression[[2]], columns, env))
  if (is_call(expression, "complete.cases")) return(conditions(all_present(expression), columns, env))
  if (is_call(expression, "&")) return(unlist(lapply(as.list(expression)[-1], conditions, columns, env)))
  if (is_call(expression, c(names(opposites), "is.na", "|", "!")) || reads_rows(expression, columns)) {
    is_negated <- is_call(expression, "!")
    plain <- comparison(if (is_negated) unwrap(expression[[2]]) else expression, columns, env, is_negated)
    return(plain %or% as_text(call("I", with_constants(expression, columns, env, is_term = FALSE))))
  }
  given <- eval(expression, env)
  if (is.language(given)) return(conditions(given, columns, env))
  if (is.null(given) || is.character(given)) return(given)
  fail("subset cannot use ", as_text(expression), ". Write a condition on the study's columns, such as age >= 65.")
}

opposites <- c(`==` = "!=", `!=` = "==", `<` = ">=", `<=` = ">", `>` = "<=", `>=` = "<", `%in%` = "not in")
mirrored <- c(`<` = ">", `<=` = ">=", `>` = "<", `>=` = "<=")

# The comparison of a column in the form that all studies read, or NULL if the condition needs an expression.
comparison <- function(expression, columns, env, is_negated) {
  if (any(all.vars(expression) %in% added_names(attr(columns, "study")))) return(NULL)
  if (is.name(expression)) expression <- call("==", expression, TRUE)
  if (is_call(expression, names(mirrored)) && !reads_rows(expression[[2]], columns) && is.name(expression[[3]])) {
    expression <- call(mirrored[[as.character(expression[[1]])]], expression[[3]], expression[[2]])
  }
  if (!is_call(expression, c(names(opposites), "is.na")) || !is.name(expression[[2]])) return(NULL)
  column <- quoted(as.character(expression[[2]]), "`")
  if (is_call(expression, "is.na")) return(paste(column, if (is_negated) "is not missing" else "is missing"))
  operator <- as.character(expression[[1]])
  right <- expression[[3]]
  if (is.name(right) && as.character(right) %in% columns) {
    if (!operator %in% c("<", "<=", ">", ">=")) return(NULL)
    values <- quoted(as.character(right), "`")
  } else {
    if (reads_rows(right, columns)) return(NULL)
    values <- vapply(constant(right, columns, env), literal, "", USE.NAMES = FALSE)
  }
  if (operator == "%in%") {
    # R keeps the rows whose value is missing, and `not in` would not.
    if (is_negated) return(NULL)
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

# The parts of `age + log(bmi)`.
summands <- function(expression) {
  if (!is_call(expression, "+") || length(expression) != 3) return(list(expression))
  c(summands(expression[[2]]), summands(expression[[3]]))
}

# A column's name, or the text of an expression.
column_text <- function(expression, columns, env) {
  expression <- with_variables(expression, columns, env)
  if (is.name(expression)) as.character(expression) else as_text(with_constants(expression, columns, env, is_term = FALSE))
}

# The groups of `a + b` are the combinations of their levels.
group_text <- function(parts, columns, env) {
  if (!length(parts)) return(NULL)
  column_text(if (length(parts) == 1) parts[[1]] else as.call(c(quote(strata), parts)), columns, env)
}

`%or%` <- function(value, default) if (is.null(value)) default else value
