test_that("numbers reach the server unchanged", {
  fields <- list(at = c(0.1 + 0.2, 1e-20 / 3), level = 2 / 3, one = I(1 / 3), count = 1e5, ref = list(a = 1, b = "x"))

  sent <- json_object(fields)

  expect_identical(jsonlite::fromJSON(sent)[1:3], list(at = fields$at, level = 2 / 3, one = 1 / 3))
  expect_match(sent, '"one":[0.33333333333333331],"count":100000,"ref":{"a":1,"b":"x"}', fixed = TRUE)
  expect_equal(as.character(json_object(list(a = c(Inf, NA), b = numeric()))), '{"a":["Inf","NA"],"b":[]}')
})

test_that("a CA file is used with a TLS library that has no CA path", {
  set <- list()
  schannel <- function(handle, ...) {
    if ("capath" %in% names(list(...))) stop("Invalid or unsupported value when setting curl option 'capath'")
    set <<- c(set, list(...))
  }

  trust_only(NULL, "ca.pem", schannel)

  expect_equal(set, list(cainfo = "ca.pem"))
})

test_that("on Windows, logins are read from the user's profile", {
  before <- Sys.getenv(c("XDG_CONFIG_HOME", "USERPROFILE"))
  on.exit(do.call(Sys.setenv, as.list(before)))
  Sys.setenv(XDG_CONFIG_HOME = "", USERPROFILE = "C:/Users/ana")

  expect_equal(config_folder("windows"), "C:/Users/ana/.config")
  expect_equal(config_folder("unix"), "~/.config")
})
