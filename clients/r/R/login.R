# A server's address and the token for it.

# Tokens stay here, so that a saved workspace or model contains none.
tokens <- new.env(parent = emptyenv())

new_login <- function(url, token, ca_file) {
  url <- server_url(url)
  ca_file <- first_given(ca_file, Sys.getenv("LEPTON_CA_FILE"), stored_login(url)$ca_file)
  if (!is.null(ca_file) && !file.exists(ca_file)) fail("There is no file of certificates at ", ca_file, ".")
  login <- list(url = url, ca_file = if (!is.null(ca_file)) normalizePath(ca_file), key = basename(tempfile("login")))
  assign(login$key, token, envir = tokens)
  login
}

token_of <- function(login) {
  token <- first_given(tokens[[login$key]], Sys.getenv("LEPTON_TOKEN"), stored_login(login$url)$token)
  if (is.null(token)) {
    fail("There is no token for ", login$url, ". Put LEPTON_TOKEN=... in ~/.Renviron and restart R, or pass token to ",
         "connect().", type = "Unauthorized")
  }
  if (!is_string(token) || !grepl("^[!-~]+$", trimws(token), perl = TRUE)) {
    fail("This is not a token: use only the token that your admin gave you.", type = "Unauthorized")
  }
  trimws(token)
}

# The text is never quoted, because it may be a login link or a token.
server_url <- function(text) {
  pattern <- "^(?i)(https?)://([a-z0-9_.-]+|\\[[0-9a-f:]+\\])(:[0-9]{1,5})?(/[\\w.~%/-]*)?\\z"
  parts <- if (is_string(text)) regmatches(text, regexec(pattern, text, perl = TRUE))[[1]]
  if (!length(parts)) {
    fail("Give the server's address without a user, query or fragment, such as https://lepton.north.example.")
  }
  scheme <- tolower(parts[2])
  host <- tolower(parts[3])
  if (scheme == "http" && !grepl("^(localhost|127(\\.(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])){3}|\\[::1\\])$", host)) {
    fail("Plain HTTP would send your token to ", host, " unencrypted. Use https://.")
  }
  port <- if (parts[4] != c(http = ":80", https = ":443")[[scheme]]) parts[4]
  paste0(scheme, "://", host, port, sub("/+$", "", parts[5]))
}

# On Windows, R's `~` is the Documents folder, whereas `lepton login` writes to the user's profile.
config_folder <- function(system = .Platform$OS.type) {
  home <- if (system == "windows") Sys.getenv("USERPROFILE") else "~"
  first_given(Sys.getenv("XDG_CONFIG_HOME"), file.path(home, ".config"))
}

# What `lepton login` stored for this address, if anything.
stored_login <- function(url) {
  file <- file.path(config_folder(), "lepton", "logins.json")
  if (!file.exists(file)) return(NULL)
  # The parser's message would quote the tokens.
  logins <- tryCatch(jsonlite::read_json(file), error = function(error) fail(file, " is damaged. Delete it."))
  Find(function(login) identical(login$url, url), logins)
}

first_given <- function(...) {
  for (index in seq_len(...length())) {
    value <- ...elt(index)
    if (!is.null(value) && !identical(value, "")) return(value)
  }
  NULL
}

is_string <- function(value) is.character(value) && length(value) == 1 && !is.na(value)
