"""Computes an expression as R does, including its rules for NA. Without rows, that checks the expression's types.

No error depends on the rows, so every member can validate an expression, and none reveals a value.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, lru_cache, reduce
from itertools import pairwise
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.expressions.arrays import np
from node.analytics.spec.expressions.factors import FACTOR_FUNCTIONS
from node.analytics.spec.expressions.predictions import Prediction, read_prediction
from node.analytics.spec.expressions.syntax import AMONG, PREDICTIONS, Node
from node.analytics.spec.expressions.values import Array, Value, arguments, date, logical, number
from node.analytics.spec.level_texts import collation_key
from node.analytics.spec.names import listed
from node.base.messages import Message

LIST_MAX: Final = 256
ENTRIES_MAX: Final = 1_500
"""Bounds the work for all lists of one expression."""

_ARITHMETIC: Final[dict[str, np.ufunc]] = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide}
_ARITHMETIC.update({"^": np.power, "%%": np.mod, "%/%": np.floor_divide})
_COMPARISONS: Final[dict[str, np.ufunc]] = {"<": np.less, "<=": np.less_equal, ">": np.greater}
_COMPARISONS.update({">=": np.greater_equal, "==": np.equal, "!=": np.not_equal})
_MATH: Final[dict[str, np.ufunc]] = {"log2": np.log2, "log10": np.log10, "log1p": np.log1p, "exp": np.exp}
_MATH.update({"sqrt": np.sqrt, "abs": np.abs, "floor": np.floor, "ceiling": np.ceil})
_SUMMARY: Final = Message.of(
    "It needs all sites' rows. Write it in a query of an exact study, or take the number from `{lepton stats table1}`."
)
_SPLINE: Final = "For a curve, write ns(x, df = 3) in an exact study, or x + I(x^2) + I(x^3)."
REMEDIES: Final = {
    **dict.fromkeys(("bs", "rcs", "s", "pspline"), _SPLINE),
    **dict.fromkeys(("mean", "median", "sd", "quantile", "range", "IQR"), _SUMMARY),
    "sum": "In a query of an exact study, write mean(x) times the number of rows.",
    **dict.fromkeys(("C", "ordered", "as.character"), "Write factor(x)."),
    **dict.fromkeys(("min", "max"), "For the smaller or larger value in each row, write pmin(a, b) or pmax(a, b)."),
    **dict.fromkeys(("if", "if_else", "case_when", "recode"), "Write ifelse(test, yes, no), which can be nested."),
    **dict.fromkeys(("c", "seq"), "A list belongs after %in%, or in cut(), factor() or ns()."),
    "duplicated": "For one row per person, write !duplicated(id) as a condition of its own.",
    "qlogis": "Write log(p / (1 - p)). For a logistic fit's log odds, write predict() in place of fitted().",
    AMONG: "In a query of an exact study, it is the first argument of a summary, as in median(among(age, arm == 1)).",
    "ln": "Write log(x), the natural logarithm.",
    "scale": "Write I((x - MEAN) / SD). " + _SUMMARY,
    **dict.fromkeys(("ns", "poly"), "It must be a term of a formula, or part of an interaction."),
}
"""What to write in place of other functions."""


class Evaluator:
    """Raises `AnalyticsError`. `read` returns a column's value. By default, predictions have no rows."""

    def __init__(
        self, read: Callable[[str], Value], predict: Callable[[Prediction], Array] = lambda _: np.empty(0)
    ) -> None:
        self._predict = predict
        self._read = cache(read)
        self._entries = 0

    def value(self, node: Node) -> Value:
        match node.kind, node.name:
            case "column", name:
                return self._read(name)
            case "text", text:
                return Value("text", np.array(0.0), (text,))
            case "constant", "NA":
                return Value("logical", np.array(np.nan), codes=())
            case "constant", name if name != "Inf":
                return logical(name[0] == "T")
            case "number" | "constant", text:
                return number(float(text), [float(text)])
        with np.errstate(all="ignore"):
            return self._operator(node) if node.kind == "operator" else self._call(node)

    def constants(self, node: Node) -> list[Value]:
        """The entries of `c(1, 5)`, `1:5` or `seq(0, 10, 2)`, or a single constant."""
        if node.reads_rows:
            raise AnalyticsError(f"{node} must list constants, such as c(40, 65). For quantiles, see Table 1.")
        if node.is_call("c"):
            entries = [entry for operand in node.operands for entry in self.constants(operand)]
        elif node.is_call("seq") or (node.kind, node.name) == ("operator", ":"):
            call = replace(node, keywords=node.keywords or ("", ""))
            given = arguments(call, "seq(from, to, by)", 2, "from", "to", "by")
            first, last = self._scalar(given["from"]), self._scalar(given["to"])
            direction = 1 if first <= last else -1
            step = self._scalar(given.get("by"), direction)
            if not (step and 0 <= (last - first) / step < LIST_MAX):
                raise AnalyticsError(f"{node} must have 1 to {LIST_MAX} values.")
            points = (first + index * step for index in range(int((last - first) / step + 1e-10) + 1))
            entries = [number(min(point, last) if step > 0 else max(point, last)) for point in points]
        else:
            entries = [self.value(node)]
        self._entries += len(entries)
        if len(entries) > LIST_MAX or self._entries > ENTRIES_MAX:
            raise AnalyticsError(f"With {node}, the expression lists too many values. Use ranges, such as x >= 10.")
        return entries

    def points(self, node: Node) -> list[float]:
        """A list of distinct numbers, sorted."""
        points = sorted(float(_numeric(entry, node).data) + 0.0 for entry in self.constants(node))
        if any(map(math.isnan, points)) or len(set(points)) < len(points):
            raise AnalyticsError(f"{node} must list distinct numbers.")
        return points

    def _scalar(self, node: Node | None, default: float = 0) -> float:
        if node is None:
            return default
        if node.reads_rows or not math.isfinite(value := float(self._number(node).data)):
            raise AnalyticsError(f"{node} must be a constant here.")
        return value

    def _number(self, node: Node) -> Value:
        return _numeric(self.value(node), node)

    def _operator(self, node: Node) -> Value:
        sign, first, last = node.name, node.operands[0], node.operands[-1]
        if sign == ":":
            raise AnalyticsError(f"{node} is a list. {REMEDIES['c']}")
        if sign == "%in%":
            return logical(~np.isnan(self._match(first, last)))
        if sign == "!":
            data = self._number(first).data
            return logical(data == 0, np.isnan(data))
        if sign in ("&", "|"):
            a, b = self._number(first).data, self._number(last).data
            is_decided = (a == 0) | (b == 0) if sign == "&" else (np.abs(a) > 0) | (np.abs(b) > 0)
            return logical(is_decided == (sign == "|"), ~is_decided & (np.isnan(a) | np.isnan(b)))
        left, right = self.value(first) if len(node.operands) == 2 else number(0, [0]), self.value(last)
        if sign in _COMPARISONS:
            return _compare(sign, left, right, node)
        operation, dates = _ARITHMETIC[sign], (left.kind == "date", right.kind == "date")
        if (sign, dates) == ("-", (True, True)):
            return number(left.data - right.data)
        if (sign, dates) in (("+", (True, False)), ("+", (False, True)), ("-", (True, False))):
            _numeric(*((right, last) if dates[0] else (left, first)))
            return Value("date", np.asarray(operation(left.data, right.data)))
        left, right = _numeric(left, first), _numeric(right, last)
        codes = None
        if left.codes is not None and right.codes is not None:
            codes = [float(operation(a, b)) for a in left.codes for b in right.codes]
        # NA^0 and 1^NA are 1, so such a power is not the constant NA.
        return number(operation(left.data, right.data), None if sign == "^" and (left.is_na or right.is_na) else codes)

    def _match(self, subject: Node, table: Node) -> Array:
        """Like R's `match`, from 0."""
        value = self.value(subject)
        found = np.full(value.data.shape, np.nan)
        for index, entry in reversed([*enumerate(self.constants(table))]):
            is_equal = np.isnan(value.data) if entry.is_na else _compare("==", value, entry, subject).data == 1
            found = np.where(is_equal, index, found)
        return found

    def _call(self, node: Node) -> Value:
        name = node.name
        if name in _FUNCTIONS:
            return _FUNCTIONS[name](self, node)
        if name in PREDICTIONS:
            return number(self._predict(read_prediction(node)))
        if name in FACTOR_FUNCTIONS:
            return FACTOR_FUNCTIONS[name](self.value, node)
        if name not in FUNCTIONS:
            remedy = REMEDIES.get(name, f"Choose from: {', '.join(sorted(filter(None, FUNCTIONS)))}.")
            raise AnalyticsError(f"{name}() is not supported here. " + remedy)
        operand = arguments(node, f"{name}(x)", 1, "x")["x"]
        value = self.value(operand)
        if name in _MATH:
            return number(_MATH[name](_numeric(value, operand).data))
        if name == "is.na":
            return logical(np.isnan(value.data))
        if name in ("as.numeric", "as.integer"):
            if value.is_factor:
                return number(value.data + 1, range(1, len(value.levels) + 1))
            if value.kind == "text" and None not in (numbers := [*map(as_number, value.levels)]):
                table = [each for each in numbers if each is not None]
                value = number(value.translated(table), table)
            data = value.data if value.kind == "date" else _numeric(value, operand).data
            return number(np.trunc(data) if name == "as.integer" else data, value.codes)
        return _date(value, operand) if name == "as.Date" else value

    def _log(self, node: Node) -> Value:
        given = arguments(node, "log(x) or log(x, base)", 1, "x", "base")
        data, base = self._number(given["x"]).data, self._scalar(given.get("base"), np.e)
        return number({2.0: np.log2, 10.0: np.log10}[base](data) if base in (2, 10) else np.log(data) / np.log(base))

    def _round(self, node: Node) -> Value:
        given = arguments(node, "round(x, digits)", 1, "x", "digits")
        data, digits = self._number(given["x"]).data, round(self._scalar(given.get("digits")))
        # As in R 4: the nearer of the two candidates as floats, or else the even one.
        scale = 10.0 ** min(max(digits, -15), 15)
        steps = np.floor(data * scale)
        low, high = steps / scale, np.ceil(data * scale) / scale
        is_low = (data - low < high - data) | ((data - low == high - data) & (steps % 2 == 0))
        return number(np.where(is_low, low, high))

    def _difftime(self, node: Node) -> Value:
        usage = 'difftime(later, earlier, units = "days"), or "weeks"'
        given = arguments(node, usage, 2, "time1", "time2", "tz", "units")
        days = {'"days"': 1, '"weeks"': 7}.get(str(given.get("units", '"days"')))
        if days is None or "tz" in given:
            raise AnalyticsError(f"{node} has the wrong units. Write {usage}.")
        later, earlier = (_date(self.value(given[key]), given[key]) for key in ("time1", "time2"))
        return number((later.data - earlier.data) / days)

    def _ifelse(self, node: Node) -> Value:
        given = arguments(node, "ifelse(test, yes, no)", 3, "test", "yes", "no")
        test = self._number(given["test"]).data
        like, (yes, no) = _unified([self.value(given["yes"]), self.value(given["no"])], node)
        return replace(like, data=np.where(np.isnan(test), np.nan, np.where(test != 0, yes, no)))

    def _extreme(self, node: Node) -> Value:
        pairs = list(zip(node.keywords, node.operands, strict=True))
        values = [self.value(operand) for key, operand in pairs if not key]
        if not values or set(node.keywords) - {"", "na.rm"} or any(value.kind == "text" for value in values):
            raise AnalyticsError(f"{node} needs numbers or dates, as in {node.name}(a, b, na.rm = TRUE).")
        like, data = _unified(values, node)
        beats, skips_na = np.less if node.name == "pmin" else np.greater, self._scalar(dict(pairs).get("na.rm"))
        # Whether `np.fmin` prefers 0 or -0 depends on the row's position.
        extreme = reduce(lambda a, b: np.where(beats(a, b) | np.isnan(b if skips_na else a), a, b), data)
        return replace(like, kind="date" if like.kind == "date" else "number", data=np.asarray(extreme))

    def _cut(self, node: Node) -> Value:
        usage = "cut(x, breaks = c(-Inf, 40, 65, Inf), labels, include.lowest, right, dig.lab)"
        given = arguments(node, usage, 2, "x", "breaks", "labels", "include.lowest", "right", "dig.lab")
        data, breaks = self._number(given["x"]).data, self.points(given["breaks"])
        if len(breaks) < 2:
            raise AnalyticsError(f"{node} needs its breaks, since no site knows the pooled range. Write {usage}.")
        is_right, is_closed = bool(self._scalar(given.get("right"), 1)), bool(self._scalar(given.get("include.lowest")))
        bins = np.asarray(np.searchsorted(breaks, data, "left" if is_right else "right")) - 1
        if is_closed:
            bins = np.where(data == breaks[0 if is_right else -1], 0 if is_right else len(breaks) - 2, bins)
        codes = np.where((bins >= 0) & (bins < len(breaks) - 1), bins, np.nan)
        if str(given.get("labels")) in ("FALSE", "F"):
            return number(codes + 1, range(1, len(breaks)))
        if "labels" in given:
            return self._labelled(codes, given["labels"], len(breaks) - 1)
        digits = min(max(int(self._scalar(given.get("dig.lab"), 3)), 1), 17)
        return Value("text", codes, _intervals(breaks, digits, is_right=is_right, is_closed=is_closed), is_factor=True)

    def _factor(self, node: Node) -> Value:
        given = arguments(node, 'factor(x, levels = c(1, 2), labels = c("a", "b"))', 1, "x", "levels", "labels")
        if "levels" in given:
            codes, count = self._match(given["x"], given["levels"]), len(self.constants(given["levels"]))
            return self._labelled(codes, given.get("labels", given["levels"]), count)
        value = self.value(given["x"])
        if "labels" in given or not value.categories:
            raise AnalyticsError(f"{node} needs its levels, since no site knows them all. Add levels = c(...).")
        return replace(value.as_text(), is_factor=True)

    def _labelled(self, codes: Array, labels: Node, count: int) -> Value:
        """Equal labels merge their levels."""
        entries = self.constants(labels)
        if len(entries) != count or any(entry.is_na for entry in entries):
            raise AnalyticsError(f"{labels} must have {count} entries, one for each group, and no NA.")
        texts = tuple(map(_label, entries))
        levels = tuple(dict.fromkeys(texts))
        data = Value("text", codes).translated([levels.index(text) for text in texts])
        return Value("text", data, levels, is_factor=True)


_FUNCTIONS: Final[dict[str, Callable[[Evaluator, Node], Value]]] = {
    "log": Evaluator._log,
    "round": Evaluator._round,
    "difftime": Evaluator._difftime,
    "ifelse": Evaluator._ifelse,
    "pmin": Evaluator._extreme,
    "pmax": Evaluator._extreme,
    "cut": Evaluator._cut,
    "factor": Evaluator._factor,
}
FUNCTIONS: Final = frozenset({*_FUNCTIONS, *_MATH, "", "I", "is.na", "as.numeric", "as.integer", "as.Date"})


def _numeric(value: Value, node: Node) -> Value:
    if value.kind == "date":
        raise AnalyticsError(f"{node} is a date, but must be a number here. Subtract another date to get days.")
    if value.kind == "text":
        example = f' Compare it with a level, as in {node} == "{value.levels[-1]}".' if node.columns else ""
        raise AnalyticsError(f"{node} is text, but must be a number or a condition here.{example}")
    return value


def _date(value: Value, node: Node) -> Value:
    if value.kind == "text" and not value.data.ndim:
        return date(value.levels[0])
    if value.kind != "date" and not value.is_na:
        raise AnalyticsError(f'{node} needs dates. Declare such a column with `date = true`, or write "2024-01-31".')
    return value


def _compare(sign: str, left: Value, right: Value, node: Node) -> Value:
    if "date" in (left.kind, right.kind):
        left, right = _date(left, node), _date(right, node)
    elif "text" in (left.kind, right.kind) and sign not in ("==", "!="):
        raise AnalyticsError(f"{node} orders text. List the levels with %in% c(...), or compare numbers.")
    elif left.kind == right.kind == "text":
        if not {*left.levels} & {*right.levels}:
            column, text = (left, right) if left.data.ndim else (right, left)
            raise AnalyticsError(f"In {node}, {text.levels[0]!r} is not a level. Choose from: {listed(column.levels)}.")
        indices = {level: index for index, level in enumerate(left.levels)}
        right = number(right.translated([indices.get(level, -1) for level in right.levels]))
    else:
        left, right = _as_number(left, node), _as_number(right, node)
    return logical(_COMPARISONS[sign](left.data, right.data), np.isnan(left.data) | np.isnan(right.data))


def _as_number(value: Value, node: Node) -> Value:
    """A level such as "2" equals the number."""
    if value.kind != "text":
        return value
    if None in (numbers := _level_numbers(value.levels)):
        raise AnalyticsError(f"{node} compares a number with the text {listed(value.levels)}. Use numbers or levels.")
    return number(value.translated([each or 0.0 for each in numbers]))


@lru_cache(maxsize=8)
def _level_numbers(levels: tuple[str, ...]) -> tuple[float | None, ...]:
    """Cached, because %in% compares the same levels with each entry."""
    return tuple({"TRUE": 1.0, "FALSE": 0.0}.get(level, as_number(level)) for level in levels)


def _unified(values: Sequence[Value], node: Node) -> tuple[Value, list[Array]]:
    """A value of the kind that all share, and the data of each in its terms."""
    kinds = {value.kind for value in values if not value.is_na}
    if "date" in kinds:
        return Value("date", np.empty(0)), [_date(value, node).data for value in values]
    if any(value.is_factor for value in values):
        raise AnalyticsError(f"In {node}, R would replace a factor by its codes. Apply factor() or cut() last.")
    if kinds == {"text"}:
        levels = tuple(sorted(dict.fromkeys(level for value in values for level in value.levels), key=collation_key))
        indices = {level: index for index, level in enumerate(levels)}
        data = [value.translated([indices[level] for level in value.levels]) for value in values]
        return Value("text", np.empty(0), levels), data
    if "text" in kinds:
        raise AnalyticsError(f"{node} mixes text and numbers. Put all or none of its results in quotes.")
    are_known = all(value.codes is not None for value in values)
    like = number([], [code for value in values for code in value.codes or ()] if are_known else None)
    return logical([]) if kinds == {"logical"} else like, [value.data for value in values]


def _label(entry: Value) -> str:
    if entry.kind == "text":
        return entry.levels[0]
    return str(bool(entry.data)).upper() if entry.kind == "logical" else f"{float(entry.data):z.15g}"


def _intervals(breaks: Sequence[float], digits_min: int, *, is_right: bool, is_closed: bool) -> tuple[str, ...]:
    """The labels of R's `cut`, which has as many digits as tell the breaks apart, and pads Inf to the width of -Inf."""
    for digits in range(digits_min, 18):
        texts = [f"{point:.{digits}g}".replace("inf", "Inf") for point in breaks]
        if len(set(texts)) == len(texts):
            break
    if (texts[0], texts[-1]) == ("-Inf", "Inf"):
        texts[-1] = " Inf"
    labels = [f"({low},{high}]" if is_right else f"[{low},{high})" for low, high in pairwise(texts)]
    if is_closed and is_right:
        labels[0] = f"[{labels[0][1:]}"
    elif is_closed:
        labels[-1] = f"{labels[-1][:-1]}]"
    return tuple(labels)
