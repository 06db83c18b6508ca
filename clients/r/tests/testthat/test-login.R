test_that("an unsafe address is refused without quoting it", {
  unsafe <- c(
    "http://north.example", "http://127.0.0.1.north.example", "http://127.0.0.999", "http://localhost@north.example",
    "https://ana:secret@north.example", "https://north.example/?token=secret", "ftp://north.example", "north.example", ""
  )
  for (url in unsafe) expect_no_match(conditionMessage(expect_error(server_url(url), class = "lepton_error")), "secret")
})

test_that("an address has the spelling under which `lepton login` stores its token", {
  expect_equal(server_url("HTTPS://North.Example:443/Apps/lepton/"), "https://north.example/Apps/lepton")
  expect_equal(server_url("http://[::1]:8080/"), "http://[::1]:8080")
})

test_that("a token cannot add a header", {
  expect_error(token_of(new_login("https://north.example", "a\r\nHost: b", NULL)), "not a token")
})
