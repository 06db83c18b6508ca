"""Writes a query as the command that asks it, for the owners who approve and audit it.

The text walks the fields of the query's model, so a new field appears without a change here. It is never stored: the
ledger and the audit trail keep the fields. A page rewords the options, as in `table1 age, by: sex`.
"""

import shlex
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from pydantic import TypeAdapter, ValidationError

from node.analytics.spec.kinds import KINDS
from node.analytics.spec.mixed import Mixed
from node.analytics.spec.query import Query
from node.analytics.spec.regression import Regression, quote
from node.analytics.spec.validation import Validate
from node.base.messages import Message
from node.base.ml.accounting import MILLIONTHS

_QUERY: Final[TypeAdapter[Query]] = TypeAdapter(Query, config={"defer_build": True})
_IN_FORMULA: Final = (
    *("response", "start", "time", "event", "event_level"),
    *("intercept", "terms", "exposure", "strata", "cluster", "random", "within_sites", "removed"),
)
"""The fields that a regression's formula shows."""
_IN_JOB: Final = ("task", "outcome")
"""The fields of a validation that its job determines. Each site refuses any other values."""
_OPTION_NAMES: Final = {"references": "ref", "contrasts": "contrast"}
"""Any other option has the name of its field."""
_LEADING: Final = (
    *("references", "ipw", "contrasts", "time", "event", "event_level", "censor_level"),
    *("by", "family", "ties", "weights", "cohort", "at", "where"),
)
"""These options come first. The others follow in the order of the model's fields."""


def query_text(fields: Mapping[str, Any] | None, *, with_cost: bool = True) -> str:
    """A query as the arguments of `lepton stats`, quoted for a shell.

    A private query's cost follows as a comment. Turn `with_cost` off only where the cost is shown beside the text.
    """
    try:
        query = _QUERY.validate_python(fields)
    except ValidationError:
        return Message.of("an invalid query")
    arguments = _arguments(query)
    options = Message(*(option for name in _option_fields(query) for option in _options(name, getattr(query, name))))
    if any(word.startswith("-") for word in arguments):
        # A column with such a name must not look like an option.
        command = Message.of(
            "{kind}{options} -- {arguments}", kind=query.kind, options=options, arguments=shlex.join(arguments)
        )
    else:
        command = Message(shlex.join([query.kind, *arguments]), options)
    if not (with_cost and query.cost):
        return command
    # --spend is a share of the study's budget, which the query does not contain.
    return Message.of("{query} # privacy cost: μ² = {cost}", query=command, cost=Decimal(query.cost) / MILLIONTHS)


def _arguments(query: Query) -> list[str]:
    if isinstance(query, Validate):
        return [query.job[:8]]
    if isinstance(query, Regression):
        return [query.formula + "".join(f" + {name} - {name}" for name in map(quote, query.removed))]
    return [word for name in KINDS[query.kind].arguments for word in _values(getattr(query, name))]


def _option_fields(query: Query) -> list[str]:
    """The fields that differ from their defaults, and that no other part of the text shows."""
    shown = {"cost", "expressions", *KINDS[query.kind].arguments}
    if isinstance(query, Regression):
        shown.update(_IN_FORMULA)
    if isinstance(query, Mixed) and not query.stray_fields:
        shown.add("weights")  # Only `cbind(events, others)` gives it any.
    if isinstance(query, Validate):
        shown.update(_IN_JOB)
    names = [name for name in query.model_dump(exclude_defaults=True) if name not in shown]
    leading = [name for name in _LEADING if name in names]
    others = [name for name in names if name not in _LEADING]
    return leading + others


def _options(field: str, value: object) -> list[str]:
    """Each begins with a space."""
    name = _OPTION_NAMES.get(field, field).replace("_", "-")
    if value is True:
        return [Message.of(" --{flag}", flag=name)]
    if value is False:
        return [Message.of(" --{flag}", flag=f"no-{name}")]
    return [Message.of(" --{option} {value}", option=name, value=shlex.quote(text)) for text in _values(value)]


def _values(value: object) -> list[str]:
    """One text for each time that the option is repeated."""
    match value:
        case Regression():
            return [value.formula]
        case Mapping():
            return [f"{key}={each}" for key, each in value.items()]
        case (float(), *_):
            return [",".join(f"{number:.15g}" for number in value)]
        case tuple():
            return [str(each) for each in value]
        case _:
            return [str(value)]
