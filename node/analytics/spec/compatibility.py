"""Finds the parts of a plan or a query that daemons of protocol version 3 or 4 cannot read.

The tables list what those daemons know, so they never change: any other field, value or record is newer.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from pydantic import BaseModel

NEWER_SINCE: Final = 4
"""The protocol version from which all members can read the rest."""
EXCLUSIVE_SINCE: Final = 5
"""The exception: the protocol version from which they can read `exclusive = false`."""
VERSION_3_SINCE: Final = 5
"""The protocol version from which they can read what query version 3 adds."""
VERSION_4_SINCE: Final = 6
"""The same for query version 4, and for `!duplicated(id)` in a cohort."""
AMONG_SINCE: Final = 7
"""The same for `among()`."""

_REGRESSION: Final = "kind cohort terms references event_level"
_FIELDS: Final = {
    "Plan": "k per_site_rules columns cohorts",
    "NumericColumn": "kind resolution cuts time_grid exposure missing",
    "CategoricalColumn": "kind levels missing",
    "Cohort": "where complete",
    "Count": "kind cohort",
    "Table1": "kind cohort variables by",
    "Crosstab": "kind cohort row column",
    "Histogram": "kind cohort column by",
    "KaplanMeier": "kind cohort time event by event_level",
    "Validate": "kind cohort job task outcome",
    "Variable": "column transform",
    "Glm": f"{_REGRESSION} family response intercept exposure robust",
    "Cox": f"{_REGRESSION} start time event strata ties",
}
_VALUES: Final = {
    "transform": ("none", "log", "sqrt", "square", "cube", "factor"),
    "family": ("gaussian", "binomial", "poisson"),
    "ties": ("efron", "breslow"),
}
_QUERY_2: Final = "kind cohort where cost"
_REGRESSION_2: Final = (
    f"{_QUERY_2} terms references event_level robust cluster weights ipw contrasts anova meta_analysis expressions"
)
_FIELDS_2: Final = {
    "Count": _QUERY_2,
    "Table1": f"{_QUERY_2} variables by tests",
    "Crosstab": f"{_QUERY_2} row column",
    "Histogram": f"{_QUERY_2} column by",
    "Correlation": f"{_QUERY_2} variables",
    "KaplanMeier": f"{_QUERY_2} time event by event_level at competing censor_level",
    "Validate": f"{_QUERY_2} job task outcome",
    "Variable": "column transform knots",
    "Glm": f"{_REGRESSION_2} family response intercept exposure",
    "Cox": f"{_REGRESSION_2} start time event strata ties ph_test",
}
_VALUES_2: Final = _VALUES | {"transform": (*_VALUES["transform"], "expression", "spline")}


def newer_part(record: BaseModel) -> str | None:
    """The first part that protocol 3 lacks, as a path like `columns.smoker.checkbox`."""
    return next((".".join(path) for path in _newer(record, (), _FIELDS, _VALUES)), None)


def version_3_part(query: BaseModel) -> str | None:
    """The first part of a query that protocol 4 lacks."""
    return next((".".join(path) for path in _newer(query, (), _FIELDS_2, _VALUES_2)), None)


def _newer(
    value: object, path: tuple[str, ...], fields: Mapping[str, str], values: Mapping[str, tuple[str, ...]]
) -> Iterator[tuple[str, ...]]:
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield from _newer(each, (*path, key), fields, values)
    elif isinstance(value, tuple):
        for each in value:
            yield from _newer(each, path, fields, values)
    elif isinstance(value, BaseModel):
        if type(value).__name__ not in fields:
            yield (*path, getattr(value, "kind", type(value).__name__.lower()))
            return
        for name, field in type(value).model_fields.items():
            each = getattr(value, name)
            if name in fields[type(value).__name__].split() and each in values.get(name, (each,)):
                yield from _newer(each, (*path, name), fields, values)
            elif each != field.get_default(call_default_factory=True):
                yield (*path, name)
