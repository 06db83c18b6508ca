"""Derives the remote client's methods from the local client's signatures and the table of the HTTP API."""

import functools
import inspect
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, NoReturn

from node.analytics.reports.report import Cell, Report
from node.api.errors import InvalidArgument
from node.api.event_loop import shared_loop
from node.api.http import shapes
from node.api.http.methods import http_method
from node.api.remote.connection import Connection
from node.api.remote.errors import NeedsServer, outcome_of
from node.api.session import Session, always_confirm
from node.api.stats_result import StatsResult
from node.app.operations.table import OPERATIONS, http_methods
from node.base.extras import explained_imports, is_complete, require_complete
from node.base.types import Digest


@dataclass(frozen=True)
class RemoteSession(Session):
    """A session with a server, and with neither a folder nor a daemon."""

    connection: Connection

    @cached_property
    def settings(self) -> NoReturn:
        raise NeedsServer("this option")

    @cached_property
    def client(self) -> NoReturn:
        raise NeedsServer("this option")

    async def close(self) -> None:
        await self.connection.close()

    async def find(self, what: str, text: str) -> Digest:
        assert what == "job", "the server resolves all other ids"
        return Digest(bytes.fromhex((await self.call("jobs.get", job=text))["id"]))

    async def require_members(self, orgs: Iterable[str]) -> list[str]:
        """The members that the server knows. It checks the names in a proposal itself."""
        status = await self.call("member.status")
        return [status["org"], *(peer["org"] for peer in status["peers"])]

    async def protocol(self) -> int:
        """The network's protocol version. The server may be an older release, but it reads all of that version."""
        version: int = (await self.call("member.status"))["protocol"]
        return version

    def readers_notes(self, parties: Iterable[str]) -> tuple[str, ...]:
        """None, because the server adds them to its own questions and outcomes."""
        return ()

    def find_file(self, path: Path) -> Path:
        if not path.exists():
            raise InvalidArgument(f"cannot read {path}: there is no such file on this machine")
        return super().find_file(path)

    async def call(self, method: str, **arguments: Any) -> Any:
        """Call a method of the HTTP API, and return what the local method of that name would."""
        table = http_method(method)
        if unknown := sorted(arguments.keys() - {*table.required, *table.optional}):
            raise NeedsServer(f"the option `{unknown[0]}` of {method}")
        result = await self.connection.call(method, **_as_json(arguments))
        if table.result is shapes.Outcome:
            return outcome_of(result)
        if table.result is shapes.StatsResult:
            return self._stats_result(self.connection.parse(shapes.StatsResult, result))
        return result.decode(errors="replace") if table.result is bytes else result

    def _stats_result(self, reply: shapes.StatsResult) -> StatsResult:
        async def download_page() -> str:
            # A result outlives its session, and that session's event loop.
            session = replace(self, connection=Connection(self.connection.login, always_confirm, lambda _: None))
            try:
                return str(await session.call("stats.download", query=reply["id"], format="html"))
            finally:
                await session.close()

        report = reply["report"]
        tables = (replace(one, rows=tuple(tuple(map(_cell, row)) for row in one.rows)) for one in report.tables)
        local = Report(report.title, tuple(tables), report.facts, report.warnings, report.figure, report.json)
        page = None if reply["id"] is None else lambda: shared_loop().run(download_page)
        return StatsResult(local, reply["id"], page=page)


def remote[C: type](topic: str, *, inherits: Iterable[str] = ()) -> Callable[[C], C]:
    """Complete a subclass of a local client's class, whose `_session` is a `RemoteSession`.

    A public method that the subclass neither defines nor `inherits` calls the server if the API has it, and otherwise
    raises `NeedsServer`. So a new local method never acts on this machine by accident.
    """

    def complete(subclass: C) -> C:
        for name, member in inspect.getmembers_static(subclass):
            if name.startswith("_") or name in inherits:
                continue
            method = f"{topic}.{name}"
            if name in vars(subclass):
                member.__doc__ = member.__doc__ or getattr(subclass.__mro__[1], name).__doc__
            elif isinstance(member, cached_property):
                setattr(subclass, name, property(_refusing(method, member.func)))
            else:
                setattr(subclass, name, (forwarding if method in http_methods() else _refusing)(method, member))
        if not is_complete():
            _explain_imports(topic, subclass)
        return subclass

    return complete


def forwarding(method: str, local: Callable[..., Any]) -> Callable[..., Any]:
    """A method with the signature of `local`, which sends the server the arguments that differ from their defaults."""
    signature = inspect.signature(local)

    @functools.wraps(local)
    async def forward(self: Any, /, *arguments: Any, **options: Any) -> Any:
        given: dict[str, Any] = {}
        for name, value in [*signature.bind(self, *arguments, **options).arguments.items()][1:]:
            if signature.parameters[name].kind is inspect.Parameter.VAR_KEYWORD:
                given |= value
            elif _as_json(value) != _as_json(signature.parameters[name].default):
                given[name] = value
        return await self._session.call(method, **given)

    return forward


def _explain_imports(topic: str, subclass: type) -> None:
    """Methods that work on this machine import what they need, which the small client may lack."""

    def explained(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        async def call(*arguments: Any, **options: Any) -> Any:
            if name in OPERATIONS and OPERATIONS[name].needs_complete:
                require_complete(f"`{name}`")
            with explained_imports():
                return await method(*arguments, **options)

        return call

    for name, member in inspect.getmembers_static(subclass, inspect.iscoroutinefunction):
        if not name.startswith("_"):
            setattr(subclass, name, explained(f"{topic}.{name}", member))


def _refusing(method: str, local: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(local)
    def refuse(*_arguments: Any, **_options: Any) -> NoReturn:
        raise NeedsServer(method)

    return refuse


def _cell(cell: Cell) -> Cell:
    """JSON has these numbers as strings. A level with such a name is printed as it is, and a number never."""
    is_number = cell.value in ("Infinity", "-Infinity", "NaN") and cell.value != cell.text
    return Cell(float(str(cell.value)), cell.text) if is_number else cell


def _as_json(value: Any) -> Any:
    """Notebook users pass paths, tuples, and the arrays and numbers of NumPy and pandas."""
    if isinstance(value, Mapping):
        return {str(key): _as_json(item) for key, item in value.items()}
    if hasattr(value, "tolist") and not isinstance(value, type):
        return value.tolist()
    if isinstance(value, Iterable) and not isinstance(value, str):
        return [*map(_as_json, value)]
    return str(value) if isinstance(value, Path) else value
