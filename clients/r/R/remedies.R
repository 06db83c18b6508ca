# Shows the remedies of a message as arguments of this package. Its text has them as command-line options.

# R's name for each argument of the HTTP API that a query function has.
argument_names <- c(
  again = "again", by = "by", censor_level = "censor_level", cohort = "cohort", competing = "competing",
  dry_run = "dry_run", family = "family", ipw = "ipw", meta_analysis = "meta_analysis", ref = "ref", robust = "robust",
  spend = "spend", tests = "tests", weights = "weights", where = "subset"
)
logical_arguments <- c("again", "competing", "dry_run", "meta_analysis", "robust", "tests")

# The remedies that R has an argument for, in the order of the text. Malformed ones are ignored.
r_remedies <- function(text, remedies) {
  usable <- list()
  position <- 0
  for (remedy in remedies) {
    if (!is_remedy(remedy) || !is_string(text) || remedy$start < position || remedy$end > nchar(text)) next
    argument <- argument_names[[remedy$argument]]
    value <- if (argument %in% logical_arguments) TRUE else remedy$value
    usable <- c(usable, list(list(argument = argument, value = value, start = remedy$start, end = remedy$end)))
    position <- remedy$end
  }
  usable
}

is_remedy <- function(remedy) {
  is.list(remedy) && is_string(remedy$argument) && remedy$argument %in% names(argument_names) &&
    (is.null(remedy$value) || is_string(remedy$value)) &&
    is.numeric(remedy$start) && is.numeric(remedy$end) && remedy$start < remedy$end
}

with_arguments <- function(text, remedies) {
  # From the end, so that the earlier offsets stay valid.
  for (remedy in rev(remedies)) {
    text <- paste0(substr(text, 1, remedy$start), as_argument(remedy), substr(text, remedy$end + 1, nchar(text)))
  }
  text
}

as_argument <- function(remedy) {
  if (is.null(remedy$value)) return(paste0("`", remedy$argument, "`"))
  paste(remedy$argument, "=", deparse(remedy$value))
}

notices_of <- function(reply) {
  notices <- reply[["notices"]]
  for (index in seq_along(notices)) {
    path <- list("notices", index - 1L)
    details <- Find(function(entry) is.list(entry) && identical(entry[["path"]], path), reply[["messages"]])
    notices[index] <- list(with_arguments(notices[[index]], r_remedies(notices[[index]], details[["remedies"]])))
  }
  notices
}
