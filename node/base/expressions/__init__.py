"""Compiles and evaluates the CEL conditions in organisations' contracts.

Evaluation must be deterministic across members. Expressions have no access to clocks, randomness or files, and are
restricted to the syntax and cost that `allowed` permits. The result is true, false or an error.

The library is cel-cpp, through cel-expr-python. Results may differ between its versions, so each chain pins one
(`Parameters.cel_version`). The caller must check that the installed version matches.
"""

from node.base.expressions.errors import ExpressionError, Place, Reason
from node.base.expressions.ladder import ConditionList, EvaluationFailed, Hit, Missed
from node.base.expressions.language import (
    EXPRESSION_CHARACTERS_MAX,
    Boolean,
    Condition,
    Kind,
    Language,
    Number,
    Text,
    Texts,
    Value,
)

__all__ = [
    "EXPRESSION_CHARACTERS_MAX",
    "Boolean",
    "Condition",
    "ConditionList",
    "EvaluationFailed",
    "ExpressionError",
    "Hit",
    "Kind",
    "Language",
    "Missed",
    "Number",
    "Place",
    "Reason",
    "Text",
    "Texts",
    "Value",
]
