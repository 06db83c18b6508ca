"""Finds conditions that are valid CEL but cannot mean what their author intended.

A refusal that never matches lets a later rule grant the request. The ledger doesn't run these checks, so they never
change how a deployed rule decides.
"""

import math
import operator
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from fractions import Fraction
from typing import Any, Final

from node.app.authoring.files.checks.values import shown
from node.app.text.words import word
from node.base.expressions import Place, Text
from node.base.expressions.comparisons import Comparison, Junction, String, Sum, Variable, comparisons_in
from node.base.messages import Message
from node.base.names import is_org_id
from node.ledger.contracts import sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.rules import VARIABLES, Outcome, RuleSet
from node.ledger.contracts.rules.compiled import condition_language

UNKNOWN_MEMBER: Final = "unknown-member"
DATE_ADVICE: Final = "name the date under [dates], such as end = 2027-12-31, and compare with dates.end"

_TIME_MS_MIN: Final = 946_684_800_000
_TIME_MS_MAX: Final = 7_258_118_400_000
_YEARS: Final = "between the years 2000 and 2200"
_MINUTE_MS: Final = 60_000
_NOUNS: Final = {
    "requester": "member",
    "data.owner": "member",
    "agreement.parties": "member",
    "operation": "operation",
    "agreement.operations": "operation",
    "data.name": "data set",
    "data.kind": "format",
}
"""What the variables with a closed set of values stand for."""
_FREE_TEXTS: Final = {
    "data.label": "label",
    "purpose": "purpose",
    "data.purpose": "purpose",
    "agreement.purposes": "purpose",
}
"""What the variables that hold people's own words stand for."""
_WRITTEN_IN: Final = {"label": "version", "purpose": "version or agreement"}
_PATTERNS: Final = {
    "agreement.id": ("[0-9a-f]{64}", "all 64 digits of the id, in lower case"),
    "data.schema": ("([^/A-Z ]+/[^/A-Z ]+/[0-9]+)?", "OWNER/NAME/NUMBER, in lower case"),
}
_EQUALITIES: Final = ("==", "!=", "in")
_TESTS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "startsWith": str.startswith,
    "endsWith": str.endswith,
    "contains": operator.contains,
}

KnownTexts = Mapping[str, Collection[str]]
"""The words that are in use for each `label` and `purpose`. Those of a missing kind are not checked."""
_Domains = Mapping[str, Collection[str] | None]


@dataclass(frozen=True, slots=True)
class Mistake:
    """A likely mistake in a contract."""

    code: str
    words: str
    place: Place | None = None
    """Its position in the condition."""


def mistakes_in(rules: RuleSet, members: Collection[str] | None, known: KnownTexts) -> Iterator[tuple[int, Mistake]]:
    """The mistakes of a contract that compiles, each with its rule's number, or with 0 for a date.

    Without `members`, only the form of members' names is checked.
    """
    if not rules.data:
        return  # A closed contract decides nothing.
    dates = {f"dates.{date.name}": date.time_ms for date in rules.dates}
    for name, time_ms in dates.items():
        if not _TIME_MS_MIN <= time_ms <= _TIME_MS_MAX:
            yield 0, Mistake("implausible-time", f"{name} must be {_YEARS}")
    domains = {
        "member": members,
        "operation": [operation.name.lower() for operation in Operation],
        "data set": rules.data,
        "format": sharing.KINDS | sharing.STATISTICAL_KINDS | {""},
    }
    for number, part in _parts(rules):
        if isinstance(part, Junction):
            mistake = _junction_mistake(part, dates)
        elif (difference := _difference(part)) is not None:
            mistake = _number_mistake(difference, part.place) or _instant_mistake(difference, part)
        else:
            mistake = _string_mistake(part, domains)
        if mistake is not None:
            yield number, mistake
    for noun, texts in known.items():
        yield from _spelling_mistakes(rules, noun, texts)


def warnings_about(rules: RuleSet, known: KnownTexts) -> Iterator[str]:
    """What has no effect today, but may be intended."""
    for noun, texts in known.items():
        for number, comparison, literal in _text_comparisons(rules, noun):
            if not any(_matches(comparison, literal, text) for text in texts):
                yield Message.finding(
                    "rule-matches-nothing",
                    "in rule {number}, {text} matches the {noun} of no {place}.",
                    number=number,
                    text=shown(literal.value),
                    noun=word(noun),
                    place=word(_WRITTEN_IN[noun]),
                )
    required = [_requirements(line.when) for line in rules.lines]
    for index, later in enumerate(required):
        for number, earlier in enumerate(required[:index], start=1):
            if earlier <= later:
                yield Message.finding(
                    "rule-never-decides",
                    "rule {later} never decides, because rule {earlier} matches first. Reorder them.",
                    later=index + 1,
                    earlier=number,
                )
                break


def named_purposes(rules: RuleSet) -> Iterator[str]:
    """The literals with which the conditions compare a request's purpose."""
    for _, part in _parts(rules):
        if isinstance(part, Comparison) and Variable("purpose") in (part.left, part.right):
            yield from (term.value for term in (part.left, part.right) if isinstance(term, String))


def allowed_purposes(rules: RuleSet) -> list[str]:
    """The purposes that the allowing conditions name in full."""
    purposes = []
    for number, part in _parts(rules):
        if rules.lines[number - 1].then is not Outcome.ALLOW or not isinstance(part, Comparison):
            continue
        if part.relation in ("==", "in") and Variable("purpose") in (part.left, part.right):
            purposes += [term.value for term in (part.left, part.right) if isinstance(term, String)]
    return list(dict.fromkeys(filter(None, purposes)))


def _parts(rules: RuleSet) -> Iterator[tuple[int, Comparison | Junction]]:
    language = condition_language(tuple(date.name for date in rules.dates))
    for number, line in enumerate(rules.lines, start=1):
        for part in comparisons_in(language.compile(line.when), language.variables):
            yield number, part


def _requirements(condition: str) -> set[str]:
    """The operands of a plain chain of `&&`, or else the whole condition."""
    is_chain = re.search(r"\|\||//|[?(]", condition) is None
    parts = condition.split("&&") if is_chain else [condition]
    return {part.strip() for part in parts} - {"true"}


def _text_comparisons(rules: RuleSet, noun: str) -> Iterator[tuple[int, Comparison, String]]:
    variables = [Variable(name) for name, meaning in _FREE_TEXTS.items() if meaning == noun]
    for number, part in _parts(rules):
        if isinstance(part, Comparison) and (part.left in variables or part.right in variables):
            yield from ((number, part, term) for term in (part.left, part.right) if isinstance(term, String))


def _spelling_mistakes(rules: RuleSet, noun: str, texts: Collection[str]) -> Iterator[tuple[int, Mistake]]:
    """Literals that miss a text only by case or spaces. A rule may list other spellings beside the right one."""
    compared = list(_text_comparisons(rules, noun))
    matched = {(number, text) for number, part, literal in compared for text in texts if _matches(part, literal, text)}
    for number, comparison, literal in compared:
        if any(_matches(comparison, literal, text) for text in texts):
            continue
        folded = String(_folded(literal.value), literal.place)
        for text in sorted(texts):
            if folded.value and (number, text) not in matched and _matches(comparison, folded, _folded(text)):
                words = Message.of(
                    "{written} misses the {noun} {text}: use the same case and spaces",
                    written=shown(literal.value),
                    noun=word(noun),
                    text=shown(text),
                )
                yield number, Mistake(f"misspelt-{noun}", words, literal.place)
                break


def _folded(text: str) -> str:
    return "".join(text.casefold().split())


def _matches(comparison: Comparison, literal: String, text: str) -> bool:
    """Whether a text matches, with `literal` in the place of the comparison's own."""
    if comparison.relation in _EQUALITIES:
        return literal.value == text
    if isinstance(comparison.left, String):
        return _TESTS[comparison.relation](literal.value, text)
    return _TESTS[comparison.relation](text, literal.value)


def _instant_mistake(difference: Sum, comparison: Comparison) -> Mistake | None:
    if comparison.relation not in _EQUALITIES or difference.weights.get("now_ms") not in (1, -1):
        return None
    words = "now_ms equals a given time for only one millisecond: compare with < or >="
    return Mistake("exact-time", words, comparison.place)


def _string_mistake(comparison: Comparison, domains: _Domains) -> Mistake | None:
    match comparison.left, comparison.right:
        case (Variable(name), String() as literal) | (String() as literal, Variable(name)):
            return _literal_mistake(comparison, name, literal, domains)
        case String(left), String(right) if left in VARIABLES or right in VARIABLES:
            words = f"this compares two strings, {shown(left)} and {shown(right)}: write a variable without quotes"
            return Mistake("quoted-variable", words, comparison.place)
        case Variable(left), Variable(right) if comparison.relation in _EQUALITIES:
            if left in _NOUNS and right in _NOUNS and _NOUNS[left] != _NOUNS[right]:
                words = f"this compares {_NOUNS[left]}s ({left}) with {_NOUNS[right]}s ({right})"
                return Mistake("other-domain", words, comparison.place)
    return None


def _literal_mistake(comparison: Comparison, name: str, literal: String, domains: _Domains) -> Mistake | None:
    text = literal.value
    is_equality = comparison.relation in _EQUALITIES
    if "." in text and text in VARIABLES:
        return Mistake("quoted-variable", f"write the variable {text} without quotes", literal.place)
    if name in _PATTERNS and is_equality:
        pattern, form = _PATTERNS[name]
        if not re.fullmatch(pattern, text):
            return Mistake("bad-literal", f"{name} is never {shown(text)}: write {form}", literal.place)
    if name not in _NOUNS:
        return None
    noun = _NOUNS[name]
    values = domains[noun]
    if values is None:
        if is_equality and not is_org_id(text):
            words = f"{shown(text)} cannot be a member's name: write one name, in lower case and without spaces"
            return Mistake(UNKNOWN_MEMBER, words, literal.place)
        return None
    has_match = text in values if is_equality else any(_holds(comparison, value) for value in values)
    if has_match:
        return None
    words = Message.of(
        "{text} matches no {noun}; {choices}", text=shown(text), noun=word(noun), choices=_choices(text, values)
    )
    return Mistake(f"unknown-{noun.replace(' ', '-')}", words, literal.place)


def _choices(text: str, values: Collection[str]) -> str:
    for closest in get_close_matches(text.lower(), values, n=1):
        return Message.of("the closest is {value}", value=shown(closest))
    return Message.of("choose from: {values}", values=", ".join(sorted(filter(None, values))))


def _holds(comparison: Comparison, value: str) -> bool:
    """The result of comparing a literal with a variable that has this value."""
    left, right = (term.value if isinstance(term, String) else value for term in (comparison.left, comparison.right))
    return _TESTS[comparison.relation](left, right)


def _difference(comparison: Comparison) -> Sum | None:
    """The left side minus the right, if both are numbers."""
    if isinstance(comparison.left, Sum) and isinstance(comparison.right, Sum):
        return comparison.left.plus(comparison.right.times(-1))
    return None


def _number_mistake(difference: Sum, place: Place) -> Mistake | None:
    names = list(difference.weights)
    if not names:
        return None
    if all(name.endswith("_ms") or name.startswith("dates.") for name in names):
        words = _time_problem(difference)
        return None if words is None else Mistake("implausible-time", words, place)
    if len(names) > 1:
        return None
    (name,) = names
    bound = -difference.constant / difference.weights[name]
    if name == "budget.percent_left" and not 0 <= bound <= 100:
        return Mistake("out-of-range", f"{name} is from 0 to 100, but is compared with {int(bound)}", place)
    if bound < 0:
        return Mistake("out-of-range", f"{name} is never negative, but is compared with {int(bound)}", place)
    return None


def _time_problem(difference: Sum) -> str | None:
    names = " and ".join(difference.weights)
    total_weight = sum(difference.weights.values())
    if total_weight == 0:
        duration_ms = int(abs(difference.constant / max(difference.weights.values())))
        # A period may also end with the last millisecond of a minute.
        if duration_ms % _MINUTE_MS in (0, _MINUTE_MS - 1):
            return None
        return (
            f"the period between {names} is {duration_ms} milliseconds, which is not a whole number of minutes: "
            "write 30 days as 30 * 86400000"
        )
    time_ms = int(-difference.constant / total_weight)
    if _TIME_MS_MIN <= time_ms <= _TIME_MS_MAX:
        return None
    if len(difference.weights) > 1:
        return f"{names} are all in milliseconds: compare them without converting one"
    if _TIME_MS_MIN <= time_ms * 1_000 <= _TIME_MS_MAX:
        cause = "which looks like seconds instead of milliseconds"
    elif 0 < abs(time_ms) < 10_000:
        cause = "because a date in a condition is read as arithmetic"
    else:
        cause = f"which is not a time in milliseconds {_YEARS}"
    return f"{names} is compared with {time_ms}, {cause}: {DATE_ADVICE}"


def _junction_mistake(junction: Junction, dates: Mapping[str, int]) -> Mistake | None:
    """Such as a period that ends before it begins, or `x != "a" || x != "b"`."""
    for name, results in (*_string_results(junction), *_number_results(junction, dates)):
        if junction.operator == "&&" and not any(map(all, results)):
            words = f"the comparisons of {name} are never true together: reverse one, or join them with ||"
            return Mistake("never-true", words, junction.place)
        if junction.operator == "||" and all(map(any, results)):
            words = f"one of the comparisons of {name} is always true: reverse one, or join them with &&"
            return Mistake("always-true", words, junction.place)
    return None


def _string_results(junction: Junction) -> Iterator[tuple[str, list[list[bool]]]]:
    """For each string variable, the results of its comparisons at each literal and at one other value."""
    by_name: dict[str, list[tuple[Comparison, str]]] = {}
    for comparison in junction.comparisons:
        match comparison.left, comparison.right:
            case (Variable(name), String(text)) | (String(text), Variable(name)):
                if comparison.relation in _EQUALITIES and isinstance(VARIABLES[name], Text):
                    by_name.setdefault(name, []).append((comparison, text))
    for name, compared in by_name.items():
        values = [text for _, text in compared]
        values.append(max(values, key=len) + "?")
        yield name, [[_holds(comparison, value) for comparison, _ in compared] for value in values]


def _number_results(junction: Junction, dates: Mapping[str, int]) -> Iterator[tuple[str, list[list[bool]]]]:
    """For each integer variable, the results of its comparisons at and around each bound."""
    by_name: dict[str, list[tuple[str, Fraction, Fraction]]] = {}
    for comparison in junction.comparisons:
        difference = _difference(comparison)
        # Integer division rounds, which the weights don't reflect.
        if difference is None or any(abs(weight) != 1 for weight in difference.weights.values()):
            continue
        unknown = [name for name in difference.weights if name not in dates]
        if len(unknown) == 1:
            (name,) = unknown
            offset = difference.constant + sum(difference.weights.get(date, 0) * dates[date] for date in dates)
            by_name.setdefault(name, []).append((comparison.relation, difference.weights[name], offset))
    for name, compared in by_name.items():
        values = [math.floor(-offset / weight) + step for _, weight, offset in compared for step in (-1, 0, 1)]
        results = [
            [_TESTS[relation](weight * value + offset, 0) for relation, weight, offset in compared] for value in values
        ]
        yield name, results
