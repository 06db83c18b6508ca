"""Checks of an organisation's access rules, apart from their conditions."""

from collections.abc import Iterator

from node.app.authoring.files.checks.values import (
    count_problems,
    name_problems,
    repetition_problems,
    shown,
    text_problems,
)
from node.ledger.contracts.rules import RuleSet
from node.ledger.contracts.rules.compiled import DATA_MAX, DATES_MAX, LINES_MAX, TEXT_CHARACTERS_MAX, is_date_name


def rules_problems(rules: RuleSet) -> Iterator[tuple[str, str]]:
    """Why the rules would be rejected, as (the contract's code, message). The lists must be sorted."""
    for code, problems in (
        ("bad-name", name_problems("contract", rules.name)),
        ("bad-data", _data_problems(rules)),
        ("bad-dates", _date_problems(rules)),
        ("too-many-lines", count_problems("the contract", "rules", len(rules.lines), LINES_MAX)),
        ("bad-words", _message_problems(rules)),
    ):
        yield from ((code, problem) for problem in problems)


def _data_problems(rules: RuleSet) -> Iterator[str]:
    yield from count_problems("`data`", "data sets", len(rules.data), DATA_MAX)
    yield from repetition_problems("the data set", rules.data)
    for data in rules.data:
        if "/" in data:
            yield f"write the data set {shown(data)} without its owner: a contract governs only your own data sets"
        else:
            yield from name_problems("data set", data)


def _date_problems(rules: RuleSet) -> Iterator[str]:
    yield from count_problems("[dates]", "dates", len(rules.dates), DATES_MAX)
    for date in rules.dates:
        if not is_date_name(date.name):
            advice = "use 1 to 32 of a-z, 0-9 and '_', not starting with a digit"
            yield f"{shown(date.name)} is not a valid date name: {advice}"
        elif date.time_ms < 0:
            yield f"the date {date.name} is before 1970"


def _message_problems(rules: RuleSet) -> Iterator[str]:
    for number, line in enumerate(rules.lines, start=1):
        yield from text_problems(f"`words` of rule {number}", line.words, TEXT_CHARACTERS_MAX)
    yield from text_problems("`words` of [otherwise]", rules.otherwise.words, TEXT_CHARACTERS_MAX)
