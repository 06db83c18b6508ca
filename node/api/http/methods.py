"""The methods of the HTTP API, for the server, its OpenAPI document and the client. See docs/http-api.md.

`POST /api/v1/TOPIC/METHOD` takes the keyword arguments of `member.TOPIC.METHOD` as a JSON object. Only the arguments
in its row of `node.app.operations` exist, or for a query those of the types listed here.
"""

import inspect
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from types import GenericAlias
from typing import Any, Final

from node.analytics.spec.families.catalog import FamilyName
from node.analytics.spec.regression import MetaMethod, Ties
from node.analytics.spec.survival import ConfType
from node.api.http import shapes
from node.api.queries import Queries
from node.app.operations.arguments import Id, Level, Number, Spend, StudyId, Text, Texts
from node.app.operations.row import Method, Read
from node.app.operations.statistics import QUERIES
from node.app.operations.table import OPERATIONS

PREFIX: Final = "/api/v1"
REPLY_S: Final = 9.0
"""After this time, a call replies with status 202 and the method to poll. Some proxies allow only 15 seconds."""
QUERY_WAIT_S: Final = REPLY_S - 1
"""The longest wait for a query's result, so that the reply names the query."""
KEY_HEADER: Final = "Idempotency-Key"
BODY_BYTES_MAX: Final = 8 << 20

_QUERY_TYPES: Final[Mapping[object, Any]] = {
    bool: bool,
    int: Number,
    float: float,
    str: Text,
    str | None: Text | None,
    Sequence[str]: Texts | Text,
    Sequence[float]: list[float] | float,
}
"""The Python types that a query's arguments may have, each with its type in JSON. `Path` must never be one."""
_QUERY_ARGUMENTS: Final[Mapping[str, Any]] = {
    "study": StudyId,
    "model": Id,
    "spend": Spend | None,
    "family": FamilyName,
    "ties": Ties,
    "meta_method": MetaMethod,
    "conf_type": ConfType,
    "ref": dict[Text, Level] | None,
    "event_level": Level | None,
    "censor_level": Level | None,
}
"""The arguments of queries whose type in JSON does not follow from their type in Python."""


@cache
def http_method(name: str) -> Method:
    """The method of one of `http_methods()`, with the type of its result and all of its arguments."""
    declared = OPERATIONS[name].http
    assert declared is not None, f"{name} is not in the HTTP API"
    method = replace(declared, result=_result_type(declared.result))
    return _with_query_arguments(name, method) if name in QUERIES else method


def is_read(name: str) -> bool:
    """Whether a method is safe to repeat."""
    return isinstance(OPERATIONS[name].http, Read)


def path_of(method: str) -> str:
    """The path of a method such as `stats.glm`, below the dashboard's address."""
    return f"{PREFIX}/{method.replace('.', '/')}"


def _result_type(declared: Any) -> Any:
    if not isinstance(declared, str):
        return declared
    if listed := re.fullmatch(r"list\[(\w+)\]", declared):
        return GenericAlias(list, getattr(shapes, listed[1]))
    return getattr(shapes, declared)


def _with_query_arguments(name: str, method: Method) -> Method:
    """A query takes the arguments of its Python method."""
    required: dict[str, Any] = {}
    optional: dict[str, Any] = {}
    _self, *parameters = inspect.signature(getattr(Queries, name.removeprefix("stats."))).parameters.values()
    for parameter in parameters:
        json_type = _QUERY_ARGUMENTS.get(parameter.name) or _QUERY_TYPES.get(parameter.annotation)
        assert json_type is not None, f"add `{parameter.name}` of {name} to _QUERY_ARGUMENTS"
        arguments = required if parameter.default is parameter.empty else optional
        arguments[parameter.name] = json_type
    return replace(method, required=required, optional={**optional, **method.optional})
