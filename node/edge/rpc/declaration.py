"""How a call between a client and the daemon is declared, encoded and validated. The calls are in `calls.py`."""

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final

from pydantic import BaseModel, ConfigDict, Field, ValidationError, create_model
from pydantic_core import to_jsonable_python

from node.edge.rpc.types import OperatorRefusal

CALL_TIMEOUT_S: Final = 10.0
_ATTRIBUTE: Final = "operator_call"
_STRICT: Final = ConfigDict(extra="forbid", strict=True, val_json_bytes="hex")


class UnknownArgument(OperatorRefusal):
    """The caller is of a newer release. Ignoring its argument could do something that it didn't ask for."""


@dataclass(frozen=True)
class Call:
    """A declared call."""

    name: str
    signature: inspect.Signature
    """Without `self`."""
    timeout_s: float
    rpc: str
    """The call's own RPC, or empty if it travels in `Invoke`."""

    def encode(self, arguments: Mapping[str, Any]) -> str:
        """The arguments as JSON. Defaults are left out, so a new optional argument works with an older daemon."""
        parameters = self.signature.parameters
        given = {name: value for name, value in arguments.items() if value != parameters[name].default}
        return json.dumps(given, default=partial(to_jsonable_python, bytes_mode="hex"))

    def decode(self, text: str) -> list[Any]:
        """The value of each parameter, in order. Raises `OperatorRefusal`, whose message quotes no value."""
        try:
            return [value for _, value in self._model.model_validate_json(text)]
        except ValidationError as error:
            problems = error.errors()
        if any(problem["type"] in ("extra_forbidden", "unexpected_keyword_argument") for problem in problems):
            raise UnknownArgument(self.name)
        location = ".".join(map(str, problems[0]["loc"])) or "arguments"
        raise OperatorRefusal(f"invalid {location} in the call {self.name}: {problems[0]['msg']}")

    async def run(self, backend: object, values: list[Any]) -> Any:
        """Call the backend's method of this name with the value of each parameter."""
        bound = self.signature.bind_partial()
        bound.arguments.update(zip(self.signature.parameters, values, strict=True))
        return await getattr(backend, self.name)(*bound.args, **bound.kwargs)

    @cached_property
    def _model(self) -> type[BaseModel]:
        fields: dict[str, Any] = {}
        for name, parameter in self.signature.parameters.items():
            default = ... if parameter.default is parameter.empty else parameter.default
            # The prefix allows names that a model reserves, such as `schema`.
            fields[f"argument_{name}"] = (parameter.annotation, Field(default, alias=name))
        return create_model(self.name, __config__=_STRICT, **fields)


def call[F: Callable[..., Awaitable[Any]]](timeout_s: float = CALL_TIMEOUT_S, *, rpc: str = "") -> Callable[[F], F]:
    """Declare a method as a call.

    `rpc` is only for the calls that daemons up to 0.6.0 serve by an RPC of their own. The fields of its request are the
    method's parameters, in order.
    """

    def declare(method: F) -> F:
        _self, *parameters = inspect.signature(method).parameters.values()
        setattr(method, _ATTRIBUTE, Call(method.__name__, inspect.Signature(parameters), timeout_s, rpc))
        return method

    return declare


def declaration_of(method: Callable[..., Any]) -> Call:
    """The declaration of a method that is decorated with `call`."""
    declared: Call = getattr(method, _ATTRIBUTE)
    return declared


def calls_of(protocol: type) -> dict[str, Call]:
    """The calls that a class declares or inherits, by name."""
    methods = inspect.getmembers(protocol, lambda member: hasattr(member, _ATTRIBUTE))
    return {name: declaration_of(method) for name, method in methods}
