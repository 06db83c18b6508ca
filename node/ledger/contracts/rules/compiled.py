"""Checks and compiles organisations' contracts, and caches them by digest.

The result depends on the digest and the protocol version alone, so the cache changes nothing but the speed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise

from node.base.expressions import (
    Condition,
    ConditionList,
    EvaluationFailed,
    ExpressionError,
    Hit,
    Language,
    Missed,
    Number,
    Reason,
)
from node.base.types import Digest, is_data_name
from node.ledger.contracts.contract import is_text
from node.ledger.contracts.rules.facts import ORIGINAL_VARIABLES, VARIABLES, Facts, values_of
from node.ledger.contracts.rules.types import BUDGET_SINCE, Decision, Outcome, RuleSet
from node.ledger.protocol import LATEST

LINES_MAX = 64
DATES_MAX = 16
DATA_MAX = 64
"""Maximum number of data sets per contract."""
TEXT_CHARACTERS_MAX = 200
"""Maximum length of a line's message, which becomes part of receipts."""
SOURCE_CHARACTERS_MAX = 8_192
"""Maximum total length of a contract's conditions."""
COST_MAX = 10_000
"""Maximum number of steps per decision: about a millisecond."""
COST_OF_COMPILING, COST_PER_LINE, COST_PER_CHARACTER = 10_000, 500, 20
"""The cost of compiling, in steps of a tenth of a microsecond: a millisecond for the contract, fifty microseconds for
each condition, and two for each character."""
TIME_MS_LIMIT = 1 << 53
CACHED_MAX = 256
"""How many compiled contracts are cached. Each needs about ten kilobytes."""

ALLOWED, REFUSED, ERROR, UNDECIDED = "allowed-by-rule", "refused-by-rule", "error-by-rule", "rule-undecided"
_CODES = {Outcome.ALLOW: ALLOWED, Outcome.REFUSE: REFUSED, Outcome.ERROR: ERROR, Outcome.ASK: "asked-by-rule"}


class BrokenRules(Exception):
    """The contract cannot be deployed. Code and reason are the same at every member."""

    def __init__(self, code: str, reason: str, line: int = 0, error: ExpressionError | None = None) -> None:
        """`line` counts from 1. `error` has details for the author, which must not get into the ledger."""
        super().__init__(f"{reason} ({code})")
        self.code = code
        self.reason = reason
        self.line = line
        self.error = error


@dataclass(frozen=True, slots=True)
class Compiled:
    """A checked and compiled contract."""

    rules: RuleSet
    conditions: ConditionList

    @property
    def cost(self) -> int:
        """The worst-case number of steps for a decision."""
        return self.conditions.cost

    def decide(self, facts: Facts, contract: str, version: int) -> Decision:
        """Decide on a request. Equal facts give equal decisions."""
        values = values_of(facts)
        for date in self.rules.dates:
            values[f"dates.{date.name}"] = date.time_ms
        match self.conditions.first_match(values):
            case Hit(index):
                line = self.rules.lines[index]
                return Decision(line.then, contract, version, index + 1, _CODES[line.then], line.words)
            case Missed():
                default = self.rules.otherwise
                return Decision(default.then, contract, version, 0, _CODES[default.then], default.words)
            case EvaluationFailed(index):
                message = "the condition came to neither true nor false, which refuses"
                return Decision(Outcome.REFUSE, contract, version, index + 1, UNDECIDED, message)


def compiling_cost(rules: RuleSet) -> int:
    """The steps to charge before compiling a contract, whether it is valid or not."""
    return COST_OF_COMPILING + COST_PER_LINE * len(rules.lines) + COST_PER_CHARACTER * _source_characters(rules)


def _source_characters(rules: RuleSet) -> int:
    """The total length of the conditions."""
    return sum(len(line.when) for line in rules.lines)


def compile_rules(rules: RuleSet, protocol: int = LATEST) -> Compiled:
    """Check and compile a contract. Raises `BrokenRules`."""
    _check_shape(rules)
    language = condition_language(tuple(date.name for date in rules.dates), protocol)
    conditions: list[Condition] = []
    for number, line in enumerate(rules.lines, start=1):
        try:
            conditions.append(language.compile(line.when))
        except ExpressionError as error:
            reason = f"The condition of line {number} is refused: {error.sentence}."
            raise BrokenRules(f"rule-{error.reason.value}", reason, number, error) from error
    condition_list = ConditionList(language, conditions)
    if condition_list.cost > COST_MAX:
        reason = f"The conditions may take {condition_list.cost} steps together, {COST_MAX} at most are allowed."
        raise BrokenRules(f"rule-{Reason.TOO_COSTLY.value}", reason)
    return Compiled(rules, condition_list)


def ready(digest: Digest, load: Callable[[], RuleSet], protocol: int = LATEST) -> Compiled:
    """The compiled contract with this digest, from the cache or from `load`. Raises `BrokenRules`."""
    cached = _CACHE.pop((digest, protocol), None) or _compiled_or_broken(load(), protocol)
    _CACHE[digest, protocol] = cached
    if len(_CACHE) > CACHED_MAX:
        del _CACHE[next(iter(_CACHE))]
    if isinstance(cached, BrokenRules):
        # Raise a copy, because an exception that was raised keeps its stack frames in memory.
        raise BrokenRules(cached.code, cached.reason, cached.line)
    return cached


def _compiled_or_broken(rules: RuleSet, protocol: int) -> Compiled | BrokenRules:
    try:
        return compile_rules(rules, protocol)
    except BrokenRules as broken:
        return BrokenRules(broken.code, broken.reason, broken.line)


_CACHE: dict[tuple[Digest, int], Compiled | BrokenRules] = {}
"""The cache, least recently used first. Broken contracts are cached too, so that they are not compiled again."""


def _check_shape(rules: RuleSet) -> None:
    messages = [rules.otherwise.words, *(line.words for line in rules.lines)]
    if not is_data_name(rules.name):
        raise BrokenRules("bad-name", "A contract's name is 1 to 63 of a-z, 0-9, '.', '-' and '_'.")
    if len(rules.data) > DATA_MAX or not _ascending(rules.data) or not all(map(is_data_name, rules.data)):
        reason = f"The data sets are at most {DATA_MAX} names without the owner, ascending, each once."
        raise BrokenRules("bad-data", reason)
    if len(rules.dates) > DATES_MAX or not _ascending(tuple(date.name for date in rules.dates)):
        raise BrokenRules("bad-dates", f"There are at most {DATES_MAX} dates, ascending by name, each once.")
    for date in rules.dates:
        if not is_date_name(date.name) or not 0 <= date.time_ms < TIME_MS_LIMIT:
            raise BrokenRules(
                "bad-dates", "A date's name is a word of a-z, 0-9 and '_', its time milliseconds from 1970."
            )
    if len(rules.lines) > LINES_MAX:
        raise BrokenRules("too-many-lines", f"A contract has at most {LINES_MAX} lines.")
    if not all(is_text(text, TEXT_CHARACTERS_MAX) for text in messages):
        raise BrokenRules("bad-words", f"A line's words are one line of at most {TEXT_CHARACTERS_MAX} characters.")
    if _source_characters(rules) > SOURCE_CHARACTERS_MAX:
        reason = f"The conditions have at most {SOURCE_CHARACTERS_MAX} characters together."
        raise BrokenRules(f"rule-{Reason.TOO_LONG.value}", reason)


def _ascending(names: tuple[str, ...]) -> bool:
    return all(first < second for first, second in pairwise(names))


def is_date_name(text: str) -> bool:
    """Whether conditions can refer to a date by this name."""
    return 0 < len(text) <= 32 and text.isascii() and text.isidentifier() and text == text.lower()


@lru_cache(maxsize=CACHED_MAX)
def condition_language(dates: tuple[str, ...], protocol: int = LATEST) -> Language:
    """The language of conditions in a contract with these dates."""
    variables = VARIABLES if protocol >= BUDGET_SINCE else ORIGINAL_VARIABLES
    return Language({**variables, **{f"dates.{name}": Number() for name in dates}})
