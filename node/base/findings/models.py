"""The findings about models, forecasts and predictions."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("approval-would-stop", Outcome.INFORMS, "TODO"),
    Declaration("card-agreement-not-applied", Outcome.INFORMS, "TODO"),
    Declaration("few-examples-scored", Outcome.INFORMS, "TODO"),
    Declaration("forecast-periods-differ", Outcome.INFORMS, "TODO"),
    Declaration("log-too-short", Outcome.INFORMS, "TODO"),
    Declaration(
        "missing-codes-suspected",
        Outcome.STOPS,
        "A model's input has values such as 999 that look like codes for missing values. Declare each with `--missing` "
        "or `--real`.",
    ),
    Declaration(
        "out-of-range",
        Outcome.STOPS,
        "Most values of a column are outside the job's range or far from the model's training data, or none is among "
        "its categories. Convert the unit or the coding. `--accept-range COLUMN` is a shorthand for accepting it.",
        subject="column",
    ),
    Declaration("random-split-leaks", Outcome.INFORMS, "TODO"),
    Declaration("recent-lags-empty", Outcome.INFORMS, "TODO"),
)
