"""Reads and checks the TOML file in which an organisation writes its contract."""

import datetime
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError

from node.app.authoring.files.checks.rules import rules_problems
from node.app.authoring.files.rules.errors import RulesFileError
from node.app.authoring.files.rules.locations import FilePosition, locate_in_condition
from node.app.authoring.files.rules.mistakes import DATE_ADVICE, UNKNOWN_MEMBER, KnownTexts, mistakes_in
from node.base.config_files import parse_toml, read_config_text
from node.base.errors import validation_errors
from node.base.expressions import ExpressionError
from node.base.file_limits import CONTRACT_BYTES_MAX, OversizedError
from node.base.messages import Message
from node.ledger.contracts.rules import (
    BrokenRules,
    Compiled,
    Date,
    Line,
    Otherwise,
    Outcome,
    RuleSet,
    compile_rules,
)
from node.ledger.contracts.rules.compiled import condition_language

_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_TOML_POSITION = re.compile(r"\(at line (\d+), column (\d+)\)")


@dataclass(frozen=True, slots=True)
class FileProblem:
    """An error in a file."""

    code: str
    words: str
    rule: int = 0
    """The number of the rule, from 1; 0 if the error is elsewhere."""
    spot: FilePosition | None = None


def _milliseconds(value: Any) -> Any:
    """Convert a TOML date or time. Times without a zone are UTC, and a date means midnight."""
    match value:
        case datetime.datetime():
            moment = value if value.tzinfo is not None else value.replace(tzinfo=datetime.UTC)
        case datetime.date():
            moment = datetime.datetime(value.year, value.month, value.day, tzinfo=datetime.UTC)
        case _:
            raise ValueError("expected a date: write it without quotes, such as 2027-01-31 or 2027-01-31T12:00:00Z")
    return (moment - datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)) // datetime.timedelta(milliseconds=1)


Moment = Annotated[int, BeforeValidator(_milliseconds)]
Says = Literal["allow", "refuse", "ask", "error"]


class _StrictModel(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


class RulePart(_StrictModel):
    """A rule. The first whose condition is true decides."""

    when: str
    """A condition in CEL. See docs/rules.md#variables."""
    then: Says
    """The decision. `ask` leaves it to a person."""
    words: str = ""
    """A message for the requester."""


class OtherwisePart(_StrictModel):
    """The decision if no rule matches."""

    then: Says
    """The decision."""
    words: str = ""
    """A message for the requester."""


class AgreementPart(_StrictModel):
    """The agreement that a test case's request names."""

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")] = "00" * 32
    """Its id: 64 hexadecimal digits."""
    title: str = ""
    """Its title."""
    parties: list[str] = []
    """The organisations that signed it."""
    purposes: list[str] = []
    """The purposes that it covers."""
    operations: list[str] = []
    """The operations that it covers."""
    in_force: bool = True
    """Whether it is in force."""
    expires: Moment = 4_102_444_800_000
    """When it expires, as a TOML date or time. Default: 2100-01-01."""


class DataPart(_StrictModel):
    """The published description of a test case's data set."""

    name: str | None = None
    """Its name. Default: the contract's first data set."""
    kind: str = "csv"
    """Its format."""
    label: str = ""
    """Its short description."""
    purpose: str = ""
    """What it may be used for."""
    schema_: str = Field(default="", alias="schema")
    """Its schema."""
    version: int = 1
    """Its version."""


class CountsPart(_StrictModel):
    """How often data was granted and fetched before a case."""

    granted: int = 0
    """Earlier grants to this requester."""
    fetched: int = 0
    """Earlier fetches by this requester."""
    granted_all: int = 0
    """Earlier grants to all requesters."""
    fetched_all: int = 0
    """Earlier fetches by all requesters."""


class BudgetPart(_StrictModel):
    """The privacy budget of a test case's data set."""

    percent_left: Annotated[int, Field(ge=0, le=100)]
    """How much of it remains."""


class CasePart(_StrictModel):
    """A test case for `lepton contract test`. It is not published."""

    name: str
    """The case's name."""
    requester: str
    """The requesting organisation."""
    expect: Says
    """The expected decision."""
    line: int | None = None
    """The number of the rule that must decide; 0 is `[otherwise]`. Default: any."""
    purpose: str = ""
    """The request's purpose."""
    operation: str = "train"
    """The request's operation."""
    now: Moment = 1_767_225_600_000
    """The block time, as a TOML date or time. Default: 2026-01-01."""
    agreement: AgreementPart | None = None
    """The agreement that the request names, if any."""
    data: DataPart = Field(default_factory=lambda: DataPart.model_validate({}))
    """The requested data set."""
    counts: CountsPart = CountsPart()
    """Its earlier grants and fetches."""
    budget: BudgetPart | None = None
    """Its privacy budget, if any."""


class ContractFile(_StrictModel):
    """The TOML file that `lepton contract deploy` reads. Unknown fields are errors.

    For a complete example, see docs/rules.md.
    """

    name: str
    """The contract's name."""
    data: list[str]
    """Your data sets that the contract governs."""
    dates: dict[str, Moment] = {}
    """TOML dates or times, which conditions refer to as `dates.NAME`. Without a zone, they are UTC."""
    rule: list[RulePart] = []
    """The rules, in order."""
    otherwise: OtherwisePart
    """The decision if no rule matches."""
    case: list[CasePart] = []
    """Local test cases."""


@dataclass(frozen=True, slots=True)
class RulesFile:
    """The contents of a file. Its conditions are not checked yet: see `check_rules`."""

    path: Path
    source: str
    rules: RuleSet
    cases: tuple[CasePart, ...]


def read_rules(path: Path) -> RulesFile:
    """Read a contract file. Raises `RulesFileError`, `OSError`."""
    try:
        source = read_config_text(path, CONTRACT_BYTES_MAX)
        parsed = ContractFile.model_validate(parse_toml(source))
    except UnicodeDecodeError as error:
        raise RulesFileError(f"{path} is not UTF-8 text") from error
    except ValidationError as error:
        raise RulesFileError("\n".join(f"{path}: {line}" for line in validation_errors(error))) from error
    except OversizedError as error:
        raise RulesFileError(f"{path} {error}") from error
    except ValueError as error:
        raise RulesFileError(f"{_with_position(path, str(error))}: this is not valid TOML") from error
    return RulesFile(path, source, _rule_set(parsed), tuple(parsed.case))


def check_rules(
    file: RulesFile, members: Collection[str] | None = None, known: KnownTexts | None = None
) -> tuple[Compiled | None, Sequence[FileProblem]]:
    """Compile the rules for a network with these members, if known. Returns None if that fails, and all errors."""
    problems = _condition_problems(file) or [FileProblem(*problem) for problem in rules_problems(file.rules)]
    if problems:
        return None, problems
    try:
        compiled = compile_rules(file.rules)
    except BrokenRules as broken:
        return None, [FileProblem(broken.code, broken.reason, broken.line)]
    bad_cases = [case for case in file.cases if case.line is not None and not 0 <= case.line <= len(file.rules.lines)]
    problems = list(_mistakes(file, members, known or {}))
    return compiled, problems + [
        FileProblem("bad-case", f"case {case.name!r} expects line {case.line}, which does not exist")
        for case in bad_cases
    ]


def _mistakes(file: RulesFile, members: Collection[str] | None, known: KnownTexts) -> Iterator[FileProblem]:
    for number, mistake in dict.fromkeys(mistakes_in(file.rules, members, known)):
        words = mistake.words
        if mistake.code == UNKNOWN_MEMBER and members is not None:
            words = Message.of("{problem}. If it has yet to join, add {--future-member NAME}", problem=words)
        spot = None
        if number:
            spot = locate_in_condition(file.source, number, file.rules.lines[number - 1].when, mistake.place)
        yield FileProblem(mistake.code, words, number, spot)


def _condition_problems(file: RulesFile) -> list[FileProblem]:
    """Errors in all conditions, so that the author can correct them together."""
    language = condition_language(tuple(date.name for date in file.rules.dates))
    problems = []
    for number, line in enumerate(file.rules.lines, start=1):
        try:
            language.compile(line.when)
        except ExpressionError as error:
            spot = locate_in_condition(file.source, number, line.when, error.place)
            advice = f"; {DATE_ADVICE}" if _DATE.search(line.when) else ""
            problems.append(FileProblem(f"rule-{error.reason.value}", error.words + advice, number, spot))
    return problems


def _rule_set(parsed: ContractFile) -> RuleSet:
    return RuleSet(
        name=parsed.name,
        data=tuple(sorted(parsed.data)),
        dates=tuple(Date(name, parsed.dates[name]) for name in sorted(parsed.dates)),
        lines=tuple(Line(rule.when, _OUTCOMES[rule.then], rule.words) for rule in parsed.rule),
        otherwise=Otherwise(_OUTCOMES[parsed.otherwise.then], parsed.otherwise.words),
    )


_OUTCOMES: Mapping[str, Outcome] = {outcome.name.lower(): outcome for outcome in Outcome}


def _with_position(path: Path, message: str) -> str:
    position = _TOML_POSITION.search(message)
    return (
        f"{path}: {message}"
        if position is None
        else f"{path}:{position[1]}:{position[2]}: {message[: position.start()].strip()}"
    )
