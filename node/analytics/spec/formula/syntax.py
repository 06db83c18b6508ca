"""Parses a formula into terms, by R's rules. The text is never evaluated.

formula     = (variable | event | "Surv(" names "," event ")") "~" sum
event       = name ["==" level] | ["I"] "(" name "==" level ")"
sum         = ["+" | "-"] product {("+" | "-") product}
product     = interaction {"*" interaction}
interaction = power {":" power}
power       = atom ["^" integer]
atom        = "0" | "1" | "(" sum ")" | variable | "strata(" names ")" | "offset(log(" name "))" | "cluster(" name ")"
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NoReturn, TypeAlias

from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import closest, listed
from node.analytics.spec.regression import DEGREE_MAX, TERMS_MAX, Term, Transform, Variable, quote

FORMULA_LENGTH_MAX: Final = 10_000
_NESTING_MAX: Final = 20
_EXCERPT_MARGIN: Final = 50
_TOKEN: Final = re.compile(r"""`(?:[^`\\]|\\.)*`|==\s*(?:"[^"]+"|'[^']+'|-?[\w.]+)|%\w*%|\*\*|[\w.]+|\S""")
_FUNCTIONS: Final[dict[str, Transform]] = {"log": "log", "sqrt": "sqrt", "factor": "factor"}
_POWERS: Final[dict[str, Transform]] = {"2": "square", "3": "cube"}
_DERIVE: Final = "To use another expression, add it to each site's data as a column, and amend the study."
_COMPARISON: Final = "Only the outcome can be a comparison, and only with one level, as in status == 2."
_CURVE: Final = "For a curve, write x + I(x^2) + I(x^3)."
_MIXED: Final = "Random effects are not supported. Add site as a fixed effect, or cluster(id) for repeated rows."
_REMEDIES: Final = {
    "/": "Write a/b as a + a:b.",
    "%in%": "Write b %in% a as a:b.",
    "**": "Write powers with ^.",
    "|": _MIXED,
    "`": "Close the name with another backtick.",
    **dict.fromkeys(("'", '"'), "Put a name with spaces in backticks, such as `blood pressure`."),
    **dict.fromkeys(("=", "<", ">", "!"), f"{_COMPARISON} To select rows, use a cohort. {_DERIVE}"),
}
_FUNCTION_REMEDIES: Final = {
    **dict.fromkeys(("poly", "ns", "bs", "rcs", "s", "pspline"), _CURVE),
    **dict.fromkeys(("as.factor", "C", "ordered", "as.character"), "Write factor(x)."),
    **dict.fromkeys(("log2", "log10", "ln"), "Write log(x), the natural logarithm."),
    "frailty": _MIXED,
    "relevel": "Choose the reference level with --ref COLUMN=LEVEL.",
    "log1p": "For a column with zeros, write sqrt(x).",
    "scale": "Use the column itself, and multiply its estimate by the SD from `lepton stats table1`.",
    "interaction": "Write a:b.",
    "cbind": "The outcome is one column, with one row per subject.",
    "Surv": "Surv() belongs on the left of a Cox model: lepton stats cox 'Surv(time, event) ~ x'.",
}

_Terms: TypeAlias = list[frozenset[Variable]]


@dataclass(slots=True)
class Formula:
    """A parsed formula. Its left side is either `response` or `survival`."""

    response: Variable | None = None
    survival: tuple[str, ...] = ()
    event_level: str | None = None
    terms: tuple[Term, ...] = ()
    intercept: bool = True
    exposure: str | None = None
    cluster: str | None = None
    strata: list[str] = field(default_factory=list)


def parse_formula(text: str, columns: Sequence[str]) -> Formula:
    """Raises `AnalyticsError`, with a message that points at the place."""
    if len(text) > FORMULA_LENGTH_MAX:
        raise AnalyticsError(f"The formula is longer than {FORMULA_LENGTH_MAX:,} characters. Use fewer terms.")
    return _Parser(text, columns).parse()


def unknown_column(name: str, columns: Sequence[str]) -> str:
    """The message for a name that is no column."""
    close = closest(name, columns)
    advice = f"Did you mean {quote(close)}?" if close else f"Choose from: {listed(columns)}."
    return f"The study has no column {name}. {advice}"


class _Parser:
    def __init__(self, text: str, columns: Sequence[str]) -> None:
        self._text = "".join(character if character.isprintable() else " " for character in text)
        self._columns = columns
        self._tokens = [(match[0], match.start()) for match in _TOKEN.finditer(self._text)]
        self._at = 0
        self._formula = Formula()
        self._order: dict[Variable, int] = {}
        self._depth = 0
        self._is_removing = False
        self._specials: list[int] = []
        """Where 0, 1, strata() and offset() occur. They can only be added to a model."""

    def parse(self) -> Formula:
        formula = self._formula
        if self._peek() in ("~", ""):
            self._fail("The formula needs an outcome, as in: outcome ~ age + sex.")
        if self._peek() == "Surv" and self._peek(1) == "(":
            formula.survival = self._survival()
        elif column := self._comparison():
            formula.response = Variable(column=column)
        else:
            formula.response = self._variable()
        self._expect("~", "A formula has one outcome, as in: outcome ~ age + sex.")
        terms = self._sum()
        self._expect("", "Join terms with +, * or :.")
        # R orders terms by their number of variables, and a term's variables by their first mention.
        formula.terms = tuple(tuple(sorted(term, key=self._order.__getitem__)) for term in sorted(terms, key=len))
        return formula

    def _survival(self) -> tuple[str, ...]:
        start, self._at = self._at, self._at + 2
        advice = (
            "Write Surv(time, event) or Surv(start, stop, event), with plain columns. "
            "The event is the column's second level, or the one that you name, as in Surv(time, status == 2)."
        )
        if self._peek(1) == "=":
            self._fail(advice)
        names = [self._name(advice)]
        while self._formula.event_level is None and self._accept(","):
            names.append(self._comparison() or self._name(advice))
        if not self._accept(")"):
            self._fail(advice)
        if len(names) not in (2, 3):
            self._fail(advice, start)
        return tuple(names)

    def _comparison(self) -> str | None:
        """If an outcome such as `status == 2` is next, record its level and return its column."""
        opening = 2 if (self._peek(), self._peek(1)) == ("I", "(") else int(self._peek() == "(")
        if not self._peek(opening + 1).startswith("=="):
            return None
        self._at += opening
        column, level = self._name(), self._take()[2:].strip()
        self._formula.event_level = level[1:-1] if level[0] in "\"'" else level
        if opening:
            self._expect(")", f"Close the parenthesis. {_COMPARISON}")
        return column

    def _sum(self) -> _Terms:
        terms: _Terms = []
        sign = self._take() if self._peek() in ("+", "-") else "+"
        while True:
            if sign == "+" and self._peek() == "-":
                sign = self._take()
            self._is_removing ^= sign == "-"
            operand = self._product()
            self._is_removing ^= sign == "-"
            terms = self._unique(terms + operand) if sign == "+" else [each for each in terms if each not in operand]
            if self._peek() not in ("+", "-"):
                return terms
            sign = self._take()

    def _product(self) -> _Terms:
        start, terms = self._at, self._interaction()
        while self._accept("*"):
            other = self._interaction()
            terms = self._unique(terms + other + self._cross(terms, other, start))
        return terms

    def _interaction(self) -> _Terms:
        start, terms = self._at, self._power()
        while self._accept(":"):
            terms = self._cross(terms, self._power(), start)
        return terms

    def _power(self) -> _Terms:
        start, base = self._at, self._atom()
        if not self._accept("^"):
            return base
        if len(base) == 1:
            self._fail("In a formula, ^ crosses terms, so R would ignore it here. For a square, write I(x^2).", start)
        if self._peek() not in _POWERS:
            self._fail(f"The power must be 2 or {DEGREE_MAX}.")
        terms = base
        for _ in range(int(self._take()) - 1):
            terms = self._cross(base, terms, start)
        return terms

    def _cross(self, left: _Terms, right: _Terms, start: int) -> _Terms:
        if self._specials and self._specials[-1] >= start:
            self._fail(
                "0, 1, cluster(), offset() and strata() cannot be part of an interaction. "
                "For an effect in each stratum, write x:g + strata(g).",
                self._specials[-1],
            )
        if not (left and right):
            self._fail("One side of this interaction has no terms left. Remove it.", start)
        return self._unique(a | b for a in left for b in right)

    def _unique(self, terms: Iterable[frozenset[Variable]]) -> _Terms:
        unique = list(dict.fromkeys(terms))
        if len(unique) > TERMS_MAX:
            self._fail(f"The formula expands to more than {TERMS_MAX} terms. Use fewer interactions.", self._at - 1)
        return unique

    def _atom(self) -> _Terms:
        token = self._peek()
        if token == "(":
            if self._depth == _NESTING_MAX:
                self._fail("The parentheses are nested too deeply. Remove some.")
            self._at, self._depth = self._at + 1, self._depth + 1
            terms = self._sum()
            self._expect(")", "Close the parenthesis, and join terms with +, * or :.")
            self._depth -= 1
            return terms
        if token in ("0", "1"):
            self._specials.append(self._at)
            self._formula.intercept = (self._take() == "1") != self._is_removing
            return []
        if token in ("strata", "offset", "cluster") and self._peek(1) == "(":
            self._special()
            return []
        variable = self._variable()
        self._order.setdefault(variable, len(self._order))
        return [frozenset([variable])]

    def _special(self) -> None:
        start, function = self._at, self._peek()
        if self._is_removing:
            self._fail(f"{function}() cannot be subtracted. Leave it out.")
        self._specials.append(start)
        self._at += 2
        if function == "strata":
            self._formula.strata += self._names("strata() takes plain columns, separated by commas.")
            return
        if function == "cluster":
            advice = "A model can have one cluster(), with one plain column."
            names = self._names(advice)
            if len(names) > 1 or self._formula.cluster is not None:
                self._fail(advice, start)
            self._formula.cluster = names[0]
            return
        advice = "A model can have one offset, the logarithm of an exposure: offset(log(column))."
        if self._formula.exposure is not None or (self._peek(), self._peek(1)) != ("log", "("):
            self._fail(advice, start)
        self._formula.exposure = self._variable().column
        self._expect(")", advice)

    def _variable(self) -> Variable:
        if self._peek(1) != "(" or not _is_name(self._peek()):
            return Variable(column=self._name())
        function = self._peek()
        if function != "I" and function not in _FUNCTIONS:
            remedy = _FUNCTION_REMEDIES.get(function, f"Use log, sqrt, factor, I(x^2) or I(x^3). {_DERIVE}")
            self._fail(f"{function}() is not supported here. {remedy}")
        self._at += 2
        advice = {
            "I": f"I() takes a square or a cube, such as I(x^2). For a product, write a:b. {_DERIVE}",
            "factor": "factor() takes one column. Choose its reference level with --ref COLUMN=LEVEL.",
            "log": f"log() takes one column. For a column with zeros, write sqrt(x). {_DERIVE}",
            "sqrt": f"sqrt() takes one column. {_DERIVE}",
        }[function]
        column = self._name(advice)
        if function == "I" and not (self._accept("^") and self._peek() in _POWERS):
            self._fail(advice)
        transform = _POWERS[self._take()] if function == "I" else _FUNCTIONS[function]
        if not self._accept(")"):
            self._fail(advice if self._peek() else "Close the parenthesis.")
        return Variable(column=column, transform=transform)

    def _names(self, advice: str) -> tuple[str, ...]:
        names = [self._name(advice)]
        while self._accept(","):
            names.append(self._name(advice))
        if not self._accept(")"):
            self._fail(advice)
        return tuple(names)

    def _name(self, advice: str = "") -> str:
        token = self._peek()
        if token == ".":
            self._fail("The dot is not supported. List the columns.")
        if not _is_name(token) or self._peek(1) == "(":
            if token in self._columns:
                advice = f"Write this name in backticks: {quote(token)}."
            self._fail(advice or f"Expected a column, but found {token or 'the end'}. {_REMEDIES.get(token, '')}")
        name = re.sub(r"\\(.)", r"\1", token[1:-1]) if token[0] == "`" else token
        if name not in self._columns:
            rest = self._text[self._tokens[self._at][1] :]
            if unquoted := [column for column in self._columns if rest.startswith(column) and len(column) > len(name)]:
                self._fail(f"Write this name in backticks: {quote(max(unquoted, key=len))}.")
            self._fail(unknown_column(name, self._columns))
        self._at += 1
        return name

    def _peek(self, ahead: int = 0) -> str:
        return self._tokens[self._at + ahead][0] if self._at + ahead < len(self._tokens) else ""

    def _take(self) -> str:
        self._at += 1
        return self._peek(-1)

    def _accept(self, token: str) -> bool:
        is_next = self._peek() == token
        self._at += is_next
        return is_next

    def _expect(self, token: str, advice: str) -> None:
        if not self._accept(token):
            found = self._peek()
            remedy = _REMEDIES.get("=" if found.startswith("==") else found, advice)
            self._fail(f"Unexpected {found or 'end of the formula'}. {remedy}")

    def _fail(self, message: str, at: int | None = None) -> NoReturn:
        at = self._at if at is None else at
        token, position = self._tokens[at] if at < len(self._tokens) else (" ", len(self._text))
        first = max(0, position - _EXCERPT_MARGIN)
        excerpt = self._text[first : position + len(token) + _EXCERPT_MARGIN]
        raise AnalyticsError(f"{message.strip()}\n  {excerpt}\n  {' ' * (position - first)}{'^' * len(token)}")


def _is_name(token: str) -> bool:
    return bool(re.fullmatch(r"`.*`|(?:[^\W\d]|\.(?!\d))[\w.]*", token))
