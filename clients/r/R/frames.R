# Converts the server's JSON values to R's vectors and data frames.

non_finite <- c("Infinity", "-Infinity", "NaN")

# A vector, with NA for null. It is numeric if every value is a number.
as_vector <- function(values) {
  values <- lapply(values, function(value) value %or% NA)
  is_number <- vapply(values, function(value) is.numeric(value) || is.na(value) || value %in% non_finite, TRUE)
  if (all(is_number)) vapply(values, as.double, 0, USE.NAMES = FALSE) else unlist(values, use.names = FALSE)
}

field <- function(records, key) as_vector(lapply(records, `[[`, key))

# `keys` may have names, which become those of the columns.
as_frame <- function(records, keys = names(records[[1]])) {
  columns <- lapply(keys, field, records = records)
  names(columns) <- if (is.null(names(keys))) keys else ifelse(nzchar(names(keys)), names(keys), keys)
  list2DF(columns, length(records))
}

# A printed table's cells, as `value` or as `text`.
table_frame <- function(table, part) {
  header <- unlist(table$header)
  columns <- lapply(seq_along(header), function(at) field(lapply(table$rows, `[[`, at), part))
  list2DF(stats::setNames(columns, header), length(table$rows))
}

as_matrix <- function(rows, names) {
  matrix(as_vector(unlist(rows, recursive = FALSE)), length(names), byrow = TRUE, dimnames = list(names, names))
}
