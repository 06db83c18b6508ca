"""What a data owner decides about its own rows when it approves a study. None of it goes on the ledger."""

from collections.abc import Collection, Sequence

from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.fields import Strict, is_name
from node.analytics.spec.names import option
from node.base.messages import Message


class Choices(Strict):
    """The options of `lepton study approve`. Dropped rows count as excluded."""

    missing: dict[str, tuple[str, ...]] = {}
    """This site's own missing codes, by column."""
    real: dict[str, tuple[str, ...]] = {}
    """Values that only look like missing codes, or rare levels that an open column may publish, by column."""
    omit: tuple[str, ...] = ()
    """Columns that count as missing in every row, and need not exist."""
    drop_incomplete: tuple[str, ...] = ()
    """Rows with a missing value in any of these columns are dropped from the whole study."""
    drop_undeclared: tuple[str, ...] = ()
    """Rows with an undeclared level in any of these columns are dropped from the whole study."""
    trim_cohorts: bool | None = None
    """False vetoes a cohort that isolates a few rows. Otherwise it loses a few more. None keeps an earlier choice."""
    accept_exact: bool = False
    """Whether the owner accepts that the analysts of an exact study could compute individual values."""


NO_CHOICES = Choices()


def parse_choices(
    *,
    missing: Sequence[str] = (),
    real: Sequence[str] = (),
    omit: Sequence[str] = (),
    drop_incomplete: Sequence[str] = (),
    drop_undeclared: Sequence[str] = (),
    trim_cohorts: bool | None = None,
    accept_exact: bool = False,
    open_columns: Collection[str] = (),
) -> Choices:
    """Parse the options' values. Raises `AnalyticsError`."""
    for text in real:
        if as_number(text.rpartition("=")[2]) is None and by_column("--real", "VALUE", [text]).keys() - {*open_columns}:
            raise AnalyticsError(
                Message.of("invalid {--real} {text!r}: write COLUMN=VALUE, where the value is a number", text=text)
            )
    choices = Choices(
        missing=by_column("--missing", "CODE", missing),
        real=by_column("--real", "VALUE", real),
        omit=tuple(omit),
        drop_incomplete=tuple(drop_incomplete),
        drop_undeclared=tuple(drop_undeclared),
        trim_cohorts=trim_cohorts,
        accept_exact=accept_exact,
    )
    _reject_contradictions(choices)
    return choices


def _reject_contradictions(choices: Choices) -> None:
    """Only within one call: stored choices also have those of earlier approvals."""
    for column, values in choices.real.items():
        codes = choices.missing.get(column, ())
        numbers = {as_number(code) for code in codes} - {None}
        for value in values:
            if value in codes or as_number(value) in numbers:
                raise AnalyticsError(
                    Message.error(
                        "missing-and-real",
                        "{value} in {column} is declared both missing and real: remove one of the options",
                        value=value,
                        column=column,
                    )
                )


def by_column(flag: str, what: str, texts: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """Group the values of a repeated `COLUMN=VALUE` option. A column whose name has `=` is in backticks."""
    values: dict[str, tuple[str, ...]] = {}
    for text in texts:
        column, value = split_pair(text)
        if not column or not value:
            raise AnalyticsError("invalid " + Message.option(flag) + f" {text!r}: write COLUMN={what}")
        values[column] = (*values.get(column, ()), value)
    return values


def split_pair(text: str) -> tuple[str, str]:
    """The two sides of `COLUMN=VALUE`. Either may be empty."""
    column, _, value = text[1:].partition("`=") if text.startswith("`") else text.partition("=")
    return column, value


def remedy(argument: str, column: str, value: str | None = None) -> Message:
    """An option that resolves a message if the reader repeats the same call with it."""
    text = option(f"--{argument.replace('_', '-')}", column, value)
    is_complete = value is None or is_name(value)
    return Message(text, kind="remedy" if is_complete else "option", name=argument)
