"""Reads and checks the TOML file in which an organisation writes its contract.

::

    name = "patients-access"
    data = ["patients"]                       # your data sets that this contract governs

    [dates]                                   # times that conditions can use as dates.<name>
    opening = 2027-01-01T00:00:00Z

    [[rule]]                                  # the first rule whose condition is true decides
    when = 'requester == "north" && now_ms >= dates.opening'
    then = "allow"

    [otherwise]                               # if no condition is true
    then = "refuse"                           # or "error", for a request that makes no sense
    words = "Ask north."                      # a message to the requester

    [[case]]                                  # an example for testing, which is not published
    name = "north asks in time"
    requester = "north"
    now = 2027-03-01T00:00:00Z
    expect = "allow"
    line = 1                                  # the rule that must decide; 0 stands for [otherwise]
"""

import datetime
import re
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError

from node.app.formats.rules.errors import RulesFileError
from node.app.formats.rules.locations import FilePosition, locate_in_condition
from node.base.errors import validation_errors
from node.base.expressions import ExpressionError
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

FILE_BYTES_MAX = 256 << 10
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
Says = Literal["allow", "refuse", "error"]


class _StrictModel(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


class RulePart(_StrictModel):
    """`[[rule]]`."""

    when: str
    then: Says
    words: str = ""


class OtherwisePart(_StrictModel):
    """`[otherwise]`."""

    then: Says
    words: str = ""


class AgreementPart(_StrictModel):
    """The agreement in a case."""

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")] = "00" * 32
    title: str = ""
    parties: list[str] = []
    purposes: list[str] = []
    operations: list[str] = []
    in_force: bool = True
    expires: Moment = 4_102_444_800_000


class DataPart(_StrictModel):
    """The data set in a case."""

    name: str | None = None
    kind: str = "csv"
    label: str = ""
    purpose: str = ""
    schema_: str = Field(default="", alias="schema")
    version: int = 1


class CountsPart(_StrictModel):
    """How often data was granted and fetched before a case."""

    granted: int = 0
    fetched: int = 0
    granted_all: int = 0
    fetched_all: int = 0


class CasePart(_StrictModel):
    """`[[case]]`."""

    name: str
    requester: str
    expect: Says
    line: int | None = None
    purpose: str = ""
    operation: str = "train"
    now: Moment = 1_767_225_600_000
    agreement: AgreementPart | None = None
    data: DataPart = Field(default_factory=lambda: DataPart.model_validate({}))
    counts: CountsPart = CountsPart()


class _File(_StrictModel):
    name: str
    data: list[str]
    dates: dict[str, Moment] = {}
    rule: list[RulePart] = []
    otherwise: OtherwisePart
    case: list[CasePart] = []


@dataclass(frozen=True, slots=True)
class RulesFile:
    """The contents of a file. Its conditions are not checked yet: see `check_rules`."""

    path: Path
    source: str
    rules: RuleSet
    cases: tuple[CasePart, ...]


def read_rules(path: Path) -> RulesFile:
    """Read a contract file. Raises `RulesFileError`, `OSError`."""
    if path.stat().st_size > FILE_BYTES_MAX:
        raise RulesFileError(f"{path} has more than {FILE_BYTES_MAX >> 10} KiB, which is too large for a contract")
    try:
        source = path.read_text("utf-8-sig")
        parsed = _File.model_validate(tomllib.loads(source))
    except UnicodeDecodeError as error:
        raise RulesFileError(f"{path} is not UTF-8 text") from error
    except ValidationError as error:
        raise RulesFileError("\n".join(f"{path}: {line}" for line in validation_errors(error))) from error
    except (ValueError, RecursionError) as error:
        # Python also raises these for numbers that are too long and lists that are nested too deeply.
        raise RulesFileError(f"{_with_position(path, str(error))}: this is not valid TOML") from error
    return RulesFile(path, source, _rule_set(parsed), tuple(parsed.case))


def check_rules(file: RulesFile) -> tuple[Compiled | None, Sequence[FileProblem]]:
    """Compile the rules. Returns None and all errors if there are any."""
    problems = _condition_problems(file)
    if problems:
        return None, problems
    try:
        compiled = compile_rules(file.rules)
    except BrokenRules as broken:
        return None, [FileProblem(broken.code, broken.reason, broken.line)]
    bad_cases = [case for case in file.cases if case.line is not None and not 0 <= case.line <= len(file.rules.lines)]
    return compiled, [
        FileProblem("bad-case", f"case {case.name!r} expects line {case.line}, which does not exist")
        for case in bad_cases
    ]


def _condition_problems(file: RulesFile) -> list[FileProblem]:
    """Errors in all conditions, so that the author can correct them together."""
    language = condition_language(tuple(date.name for date in file.rules.dates))
    problems = []
    for number, line in enumerate(file.rules.lines, start=1):
        try:
            language.compile(line.when)
        except ExpressionError as error:
            spot = locate_in_condition(file.source, number, line.when, error.place)
            problems.append(FileProblem(f"rule-{error.reason.value}", error.words, number, spot))
    return problems


def _rule_set(parsed: _File) -> RuleSet:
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
