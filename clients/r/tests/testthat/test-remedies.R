shown <- function(text, ...) with_arguments(text, r_remedies(text, list(...)))
remedy <- function(argument, start, end, value = NULL) list(argument = argument, value = value, start = start, end = end)

test_that("a remedy is shown as an argument", {
  expect_equal(
    shown("Add --spend 10% and --dry-run", remedy("spend", 4, 15, "10%"), remedy("dry_run", 20, 29)),
    'Add spend = "10%" and dry_run = TRUE'
  )
  expect_equal(shown("\u4f53\u91cd --where: no --where.", remedy("where", 15, 22)), "\u4f53\u91cd --where: no `subset`.")
})

test_that("several acceptances are shown as one argument", {
  expect_equal(shown("add --accept a", remedy("accept", 4, 14, "a")), 'add accept = "a"')
  expect_equal(
    shown("add --accept a --accept b:x.", remedy("accept", 4, 14, "a"), remedy("accept", 15, 27, "b:x")),
    'add accept = c("a", "b:x").'
  )
})

test_that("unknown and malformed remedies leave the text as it is", {
  expect_equal(shown("pass --omit a", remedy("omit", 5, 13, "a"), remedy("by", 5, 99), remedy("by", "5", 7), 3), "pass --omit a")
})

test_that("notices get their own remedies", {
  reply <- jsonlite::parse_json('{"notices": ["add --again", "add --again"], "messages": [
    {"path": ["notices", 1], "remedies": [{"argument": "again", "value": null, "start": 4, "end": 11}]}]}')
  expect_equal(notices_of(reply), list("add --again", "add again = TRUE"))
})

test_that("every translated argument belongs to a query function", {
  arguments <- unlist(lapply(list(fed_glm, fed_table1, fed_survfit), function(query) names(formals(query))))
  expect_equal(setdiff(argument_names, arguments), character())
})

test_that("an event's level is shown as part of the formula", {
  expect_equal(shown("--event-level 2", remedy("event_level", 0, 15, "2")), "status == 2 in Surv()")
  expect_equal(as_event("02", "a b"), '`a b` == "02" in Surv()')
})

test_that("options in plain text are explained, and not rewritten", {
  expect_equal(with_glossary("Use --where."), "Use --where. (For a query in R, --where is `subset`.)")
  expect_match(with_glossary("Add --robust."), "--robust is robust = TRUE", fixed = TRUE)
  expect_equal(with_glossary("Use --bytes."), "Use --bytes.")
})
