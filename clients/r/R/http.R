# Calls the HTTP API: requests, polling, and errors that say what to do. Replies are untrusted.

poll_wait_s <- 10
retry_pauses_s <- c(0.05, 0.2, 1, 3)
reply_bytes_max <- 64 * 2^20

# Raises a condition of class `lepton_error`, and of `lepton_<type>` in snake case.
fail <- function(..., type = NULL, fields = list()) {
  own <- if (!is.null(type)) paste0("lepton_", tolower(gsub("(?<=[a-z])(?=[A-Z])", "_", type, perl = TRUE)))
  condition <- c(list(message = printable(paste0(...)), call = NULL), fields)
  stop(structure(condition, class = c(own, "lepton_error", "error", "condition")))
}

printable <- function(text) gsub("[\\x{01}-\\x{09}\\x{0b}-\\x{1f}\\x{7f}-\\x{9f}]", "?", enc2utf8(text), perl = TRUE)

# Returns a method's result, or the bytes of a file.
call_api <- function(login, method, arguments = list()) {
  reply <- if (is.null(login$rehearsal)) post(login, method, arguments) else rehearsed_reply(login, method, arguments)
  while (is.list(reply) && !is.null(reply[["poll"]])) reply <- poll(login, reply[["poll"]])
  if (is.raw(reply)) return(reply)
  error <- reply[["error"]]
  if (is.null(error)) return(reply[["result"]])
  if (identical(error$type, "Unauthorized")) {
    fail(login$url, " refused the token: it is wrong, expired or revoked. Ask an admin for a new one.", type = error$type)
  }
  fields <- error[intersect(c("query", "rule", "code", "severity", "fields"), names(error))]
  remedies <- r_remedies(error$message, error[["remedies"]])
  fields$remedies <- lapply(remedies, `[`, c("argument", "value"))
  text <- with_arguments(error$message, remedies, error[["fields"]])
  if (!is.null(error[["query"]])) text <- with_glossary(text)
  fail(text, type = error$type, fields = fields)
}

# Only polls are repeated after a lost connection: any other request may have taken effect.
poll <- function(login, next_call) {
  if (!isTRUE(next_call$method %in% c("stats.result", "calls.wait"))) not_lepton(login, 202)
  arguments <- next_call$arguments
  later <- "The server continues."
  if (!is.null(arguments$query)) {
    arguments$wait_s <- poll_wait_s
    later <- sprintf('The query continues. To get its result, run: fed_result(study, "%s")', substr(arguments$query, 1, 8))
  }
  has_reply <- FALSE
  on.exit(if (!has_reply) message(printable(later)))
  for (pause_s in retry_pauses_s) {
    Sys.sleep(pause_s)
    reply <- tryCatch(post(login, next_call$method, arguments), lepton_daemon_unreachable = identity)
    has_reply <- !inherits(reply, "error")
    if (has_reply) return(reply)
  }
  stop(reply)
}

post <- function(login, method, arguments) {
  url <- paste0(login$url, "/api/v1/", sub(".", "/", method, fixed = TRUE))
  handle <- new_request(login, arguments)
  response <- tryCatch(curl::curl_fetch_memory(url, handle), error = function(error) {
    advice <- if (grepl("certificate", conditionMessage(error))) {
      "For a private certificate authority, pass ca_file to connect(), or set LEPTON_CA_FILE."
    } else {
      "Check the address and your network. A query may have been asked, so look at queries(study) before you repeat it."
    }
    fail("No reply from ", login$url, ": ", conditionMessage(error), ". ", advice, type = "DaemonUnreachable")
  })
  status <- response$status_code
  disposition <- curl::parse_headers_list(response$headers)[["content-disposition"]]
  if (status == 200 && any(grepl("attachment", disposition))) return(response$content)
  reply <- tryCatch(parse_reply(response$content), error = function(error) NULL)
  expected <- if (status < 300) c("result", "poll") else if (status >= 400) "error"
  if (!any(expected %in% names(reply))) not_lepton(login, status)
  for (notice in notices_of(reply)) message(printable(notice))
  reply
}

json_object <- function(fields) {
  fields <- Filter(Negate(is.null), fields)
  if (length(fields)) jsonlite::toJSON(exact_numbers(fields), auto_unbox = TRUE, json_verbatim = TRUE) else "{}"
}

# Old versions of jsonlite write at most 15 digits, which changes a number such as 0.1 + 0.2.
exact_numbers <- function(value) {
  if (is.list(value)) {
    value[] <- lapply(value, exact_numbers)
    return(value)
  }
  if (!is.numeric(value) || !is.double(value)) return(value)
  texts <- ifelse(is.finite(value), sprintf("%.17g", value), paste0('"', value, '"'))
  is_array <- length(value) != 1 || inherits(value, "AsIs")
  structure(if (is_array) paste0("[", paste(texts, collapse = ","), "]") else unname(texts), class = "json")
}

new_request <- function(login, arguments) {
  body <- json_object(arguments)
  handle <- curl::new_handle(
    postfields = charToRaw(enc2utf8(body)), followlocation = FALSE, connecttimeout = 15, timeout = 120,
    accept_encoding = "identity", maxfilesize = reply_bytes_max
  )
  curl::handle_setheaders(handle, Authorization = paste("Bearer", token_of(login)), `Content-Type` = "application/json")
  # A proxy from the environment would see a token that is sent over plain HTTP.
  if (startsWith(login$url, "http:")) curl::handle_setopt(handle, noproxy = "*")
  if (!is.null(login$ca_file)) trust_only(handle, login$ca_file)
  handle
}

trust_only <- function(handle, ca_file, set_option = curl::handle_setopt) {
  set_option(handle, cainfo = ca_file)
  # Schannel, the TLS library of Windows, has no folder of certificates to switch off, and rejects this option.
  try(set_option(handle, capath = NULL), silent = TRUE)
}

parse_reply <- function(bytes) {
  text <- rawToChar(bytes)
  Encoding(text) <- "UTF-8"
  jsonlite::parse_json(text)
}

not_lepton <- function(login, status) {
  reply <- paste(login$url, "replied with HTTP status", status)
  if (status %in% 502:504) {
    fail(reply, ": its proxy cannot reach Lepton. Try again, or tell its admin.", type = "DaemonUnreachable")
  }
  if (status %in% 300:399) {
    fail(reply, ". A token never follows a redirect: use the final address, or ask an admin to exempt /api/v1 from ",
         "the proxy's sign-in.")
  }
  fail(reply, ", but not as Lepton's API does. Check the address, including its path.")
}
