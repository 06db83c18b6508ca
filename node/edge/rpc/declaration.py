"""How a call between a client and the daemon is declared, encoded and validated. The calls are in `calls.py`."""

import inspect
import json
from collections.abc import Callable
from dataclasses import dataclass, fields
from functools import cached_property, partial
from operator import attrgetter
from typing import Any, Final

from pydantic import BaseModel, ConfigDict, Field, ValidationError, create_model
from pydantic_core import to_jsonable_python

from node.edge.rpc.types import OperatorRefusal, Outcome

CALL_TIMEOUT_S: Final = 10.0
_ATTRIBUTE: Final = "operator_call"
_STRICT: Final = ConfigDict(extra="forbid", strict=True, val_json_bytes="hex")


@dataclass(frozen=True)
class Call:
    """A declared call."""

    name: str
    """The path from the backend to its method, such as `status` or `studies.review`."""
    signature: inspect.Signature
    """Without `self`."""
    timeout_s: float

    @property
    def submits(self) -> bool:
        """Whether the call's purpose is a transaction, so that repeating it could take effect twice."""
        return self.signature.return_annotation in (Outcome, list[Outcome])

    def encode(self, *args: Any, **kwargs: Any) -> str:
        """The arguments as JSON."""
        arguments = self.signature.bind(*args, **kwargs).arguments
        return json.dumps(arguments, default=partial(to_jsonable_python, bytes_mode="hex"))

    def decode(self, text: str) -> list[Any]:
        """The value of each parameter, in order. Raises `OperatorRefusal`, whose message quotes no value."""
        try:
            return [value for _, value in self._model.model_validate_json(text)]
        except ValidationError as error:
            problems = error.errors()
        location = ".".join(map(str, problems[0]["loc"])) or "arguments"
        raise OperatorRefusal(f"invalid {location} in the call {self.name}: {problems[0]['msg']}")

    async def run(self, backend: object, values: list[Any]) -> Any:
        """Call the backend's method with the value of each parameter. Returns its result as a JSON document."""
        bound = self.signature.bind_partial()
        bound.arguments.update(zip(self.signature.parameters, values, strict=True))
        result = attrgetter(self.name)(backend)(*bound.args, **bound.kwargs)
        if inspect.isawaitable(result):
            result = await result
        if self.signature.return_annotation == list[Outcome]:
            return [_outcome_to_json(outcome) for outcome in result]
        if isinstance(result, Outcome):
            return _outcome_to_json(result)
        if isinstance(result, bytes):
            return result.hex()
        return result

    def result(self, document: Any) -> Any:
        """The result, from the document that `run` has returned."""
        declared = self.signature.return_annotation
        if declared == list[Outcome]:
            return [_outcome_from_json(outcome) for outcome in document]
        if declared is Outcome:
            return _outcome_from_json(document)
        if declared is bytes:
            return bytes.fromhex(document)
        return document

    @cached_property
    def _model(self) -> type[BaseModel]:
        arguments: dict[str, Any] = {}
        for name, parameter in self.signature.parameters.items():
            default = ... if parameter.default is parameter.empty else parameter.default
            # The prefix allows names that a model reserves, such as `schema`.
            arguments[f"argument_{name}"] = (parameter.annotation, Field(default, alias=name))
        return create_model(self.name, __config__=_STRICT, **arguments)


def call[F: Callable[..., Any]](timeout_s: float = CALL_TIMEOUT_S, *, prefix: str = "") -> Callable[[F], F]:
    """Declare a method as a call. `prefix`, such as `studies.`, names the backend's attribute that has the method."""

    def declare(method: F) -> F:
        signature = inspect.signature(method)
        _self, *parameters = signature.parameters.values()
        setattr(method, _ATTRIBUTE, Call(prefix + method.__name__, signature.replace(parameters=parameters), timeout_s))
        return method

    return declare


def declaration_of(method: Callable[..., Any]) -> Call:
    """The declaration of a method that is decorated with `call`."""
    declared: Call = getattr(method, _ATTRIBUTE)
    return declared


def calls_of(*protocols: type) -> dict[str, Call]:
    """The calls that the classes declare or inherit, by name."""
    calls = {}
    for protocol in protocols:
        for _name, method in inspect.getmembers(protocol, lambda member: hasattr(member, _ATTRIBUTE)):
            declared = declaration_of(method)
            calls[declared.name] = declared
    return calls


def _outcome_to_json(outcome: Outcome) -> dict[str, Any]:
    document = {field.name: getattr(outcome, field.name) for field in fields(outcome)}
    return document | {"transaction": outcome.id}


def _outcome_from_json(document: dict[str, Any]) -> Outcome:
    converted: dict[str, Any] = {
        "transaction": bytes.fromhex(document["transaction"]),
        "notes": tuple(document["notes"]),
    }
    return Outcome(**(document | converted))
