"""The calls that stand for an earlier fit's prediction, such as `fitted("3f9a61c2")`."""

import re
from typing import Final, NamedTuple

from node.analytics.errors import AnalyticsError
from node.analytics.spec.expressions.syntax import PREDICTIONS, Node
from node.analytics.spec.expressions.values import arguments

_ID: Final = re.compile(r"[0-9a-f]{8,64}")
_USAGE: Final = 'fitted("ID"), or predict("ID") for the linear predictor, with at least 8 digits of the fit\'s query id'


class Prediction(NamedTuple):
    """One value for each row of a fit."""

    fit: str
    """A prefix of the id of the fit's query."""
    is_mean: bool
    """Otherwise it is the linear predictor."""


def read_prediction(call: Node) -> Prediction:
    """Raises `AnalyticsError`."""
    if call.name == "fitted":
        given = arguments(call, _USAGE, 1, "object")
        scale = '"response"'
    else:
        given = arguments(call, _USAGE, 1, "object", "type")
        scale = str(given.get("type", '"link"'))
    fit = given["object"]
    if fit.kind != "text" or not _ID.fullmatch(fit.name) or scale not in ('"link"', '"response"'):
        raise AnalyticsError(f"{call} has the wrong arguments. Write {_USAGE}.")
    return Prediction(fit.name, is_mean=scale == '"response"')


def named_fits(node: Node) -> list[str]:
    """The fits whose predictions an expression uses. Raises `AnalyticsError`."""
    if node.is_call(*PREDICTIONS):
        return [read_prediction(node).fit]
    return [fit for operand in node.operands for fit in named_fits(operand)]
