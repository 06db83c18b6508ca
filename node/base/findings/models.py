"""The findings about models, forecasts and predictions."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("approval-would-stop", Outcome.INFORMS, "TODO"),
    Declaration("card-agreement-not-applied", Outcome.INFORMS, "TODO"),
    Declaration("few-examples-scored", Outcome.INFORMS, "TODO"),
    Declaration("forecast-periods-differ", Outcome.INFORMS, "TODO"),
    Declaration("future-out-of-range", Outcome.INFORMS, "TODO"),
    Declaration("label-out-of-range", Outcome.INFORMS, "TODO"),
    Declaration("log-too-short", Outcome.INFORMS, "TODO"),
    Declaration("random-split-leaks", Outcome.INFORMS, "TODO"),
    Declaration("recent-lags-empty", Outcome.INFORMS, "TODO"),
)
