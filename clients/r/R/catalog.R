# The variables of all members' tables.

catalog <- function(study, word = NULL) {
  if (!is.null(word) && !is_string(word)) fail("word must be one text, in quotes.")
  listed <- call_api(login_of(study), "data.catalog", list(word = word))
  if (length(listed$truncated)) {
    members <- paste(listed$truncated, collapse = ", ")
    message(printable(paste0("These members have more data sets than fit: ", members, ". Try a longer word.")))
  }
  counts <- vapply(listed$data_sets, function(entry) length(entry$columns), 0L)
  variables <- unlist(lapply(listed$data_sets, `[[`, "columns"), recursive = FALSE)
  data_set_text <- function(key) rep(text_field(listed$data_sets, key), counts)
  list2DF(list(
    member = data_set_text("owner"),
    data_set = data_set_text("name"),
    version = as.integer(data_set_text("version")),
    name = text_field(variables, "name"),
    type = text_field(variables, "type"),
    unit = text_field(variables, "unit"),
    levels = text_field(variables, "levels"),
    least = as.numeric(text_field(variables, "least")),
    most = as.numeric(text_field(variables, "most")),
    meaning = text_field(variables, "meaning")
  ))
}

# Always text, unlike `field`, which would read a variable called NaN as a number. Empty values are NA.
text_field <- function(records, key) {
  texts <- vapply(records, function(record) paste(record[[key]], collapse = ", "), "")
  replace(texts, !nzchar(texts), NA)
}
