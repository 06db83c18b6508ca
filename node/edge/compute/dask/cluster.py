"""Starts and ends a Dask cluster by the class that the operator names, and keeps its costs within a limit.

What runs is written down, so that the next start can end what a crash left behind.
"""

import asyncio
import json
import threading
import time
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import dask
from distributed import LocalCluster, Security
from distributed.core import Status, rpc
from pydantic import BaseModel

from node.base.atomic_files import draft_of
from node.base.work import WorkError
from node.edge.compute.dask.localcluster import secured
from node.edge.compute.settings import Compute

WATCH_S: Final = 0.5
SAVE_S: Final = 60.0
END_S: Final = 120.0
CALL_S: Final = 10.0
HOUR_S: Final = 3600.0
_SECRET: Final = ("set_env", "command", "env_vars")
"""What a machine was started with, which nobody needs to end it."""


class Left(BaseModel):
    """A cluster that was started and not yet ended."""

    cluster: str
    arguments: dict[str, Any]
    name: str = ""
    address: str = ""
    """The scheduler's."""
    tls: dict[str, str] = {}
    machines: list[dict[str, Any]] = []
    """What their objects know, by attribute; the first is the scheduler's."""


class Records(BaseModel):
    """What is remembered of clusters."""

    spent: dict[str, float] = {}
    """By month, as `2026-01`."""
    left: Left | None = None


class OwnCluster:
    """One that runs only while there is work."""

    def __init__(self, terms: Compute, file: Path) -> None:
        """`file` keeps the records."""
        self._terms = terms
        self._file = file
        self._records = Records.model_validate_json(file.read_bytes()) if file.exists() else Records()
        self._cluster: Any = None
        self._watching = threading.Event()

    @property
    def over_budget(self) -> str | None:
        """Why no cluster may run now; None if one may."""
        spent, budget = self._records.spent.get(_month(), 0.0), self._terms.budget
        if budget is None or spent < budget:
            return None
        return f"The cluster has cost {spent:.2f} this month, and `budget` in [compute] of node.toml is {budget:.2f}."

    async def start(self) -> Any:
        """The cluster, once it runs. Raises `WorkError`."""
        await self.end()
        if (why := self.over_budget) is not None:
            raise WorkError(why)
        name = self._terms.cluster or ""
        # A scheduler that nobody ends, because this process was killed, ends by itself.
        dask.config.set({"distributed.scheduler.idle-timeout": f"{2 * self._terms.idle_s} s"})
        self._records.left = Left(cluster=name, arguments=self._terms.arguments)
        try:
            kind, arguments = _class(name), self._terms.arguments
            if isinstance(kind, type) and issubclass(kind, LocalCluster):
                arguments, config = secured(arguments)
                dask.config.set(config)
            self._cluster = kind(**arguments, asynchronous=True)
            self._watching.clear()
            threading.Thread(target=self._watch, daemon=True).start()
            async with asyncio.timeout(self._terms.start_s):
                await self._cluster
        except Exception as error:
            # Each provider raises errors of its own: wrong credentials, exhausted quotas and many more.
            await self.end()
            why = (
                f"it did not start within {self._terms.start_s} s" if isinstance(error, TimeoutError) else _cause(error)
            )
            raise WorkError(f"{name} could not be started: {why}. See [compute] in node.toml.") from error
        self._note()
        return self._cluster

    async def end(self) -> None:
        """End what runs, also what an earlier process started. Raises `WorkError` if something may still run."""
        self._watching.set()
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            if cluster.status == Status.starting:
                # Dask ends only what has started or failed.
                cluster.status = Status.failed
            with suppress(Exception):
                async with asyncio.timeout(END_S):
                    await cluster.close()
                self._records.left = None
        if self._records.left is not None:
            await _end_left(self._records.left, self._file)
            self._records.left = None
        self._save()

    def _watch(self) -> None:
        """Write down machines and costs. On a thread, as some classes block the event loop while they start."""
        saved_s = looked_s = time.monotonic()
        while not self._watching.wait(WATCH_S):
            now_s, before = time.monotonic(), self._records.left
            machines = max(1, len(self._machines()))
            cost = self._terms.price * machines * (now_s - looked_s) / HOUR_S
            self._records.spent[_month()] = self._records.spent.get(_month(), 0.0) + cost
            looked_s = now_s
            self._note()
            if self._records.left != before or now_s > saved_s + SAVE_S:
                saved_s = now_s
                self._save()

    def _note(self) -> None:
        cluster, left = self._cluster, self._records.left
        if cluster is None or left is None:
            return
        security = getattr(cluster, "security", None)
        known = {name: getattr(security, name, None) for name in ("tls_ca_file", "tls_client_cert", "tls_client_key")}
        self._records.left = left.model_copy(
            update={
                "name": cluster.name,
                "address": getattr(cluster.scheduler_comm, "address", None) or "",
                "tls": {name: value for name, value in known.items() if value},
                "machines": [_plain(machine) for machine in self._machines()],
            }
        )

    def _machines(self) -> list[Any]:
        """The objects of machines that a provider started."""
        cluster = self._cluster
        found = [getattr(cluster, "scheduler", None), *getattr(cluster, "_created", ())]
        return [machine for machine in found if hasattr(machine, "destroy_vm")]

    def _save(self) -> None:
        with draft_of(self._file) as file:
            file.write(self._records.model_dump_json().encode())


async def _end_left(left: Left, file: Path) -> None:
    """End a cluster whose process is gone. Raises `WorkError` if a machine may still run."""
    if left.address:
        # Its workers end with the scheduler.
        with suppress(Exception):
            async with asyncio.timeout(CALL_S):
                security = Security(require_encryption=bool(left.tls), **left.tls)
                await rpc(left.address, connection_args=security.get_connection_args("client")).terminate()
    kind = _class(left.cluster)
    if hasattr(kind, "from_name"):
        # Kubernetes keeps clusters by their names.
        with suppress(Exception):
            await (await kind.from_name(left.name, asynchronous=True, shutdown_on_close=True)).close()
    failures = {}
    for known in left.machines:
        try:
            cluster = kind(**left.arguments, asynchronous=True)
            machine = cluster.scheduler_class(**cluster.scheduler_options)
            vars(machine).update(known)
            await machine.destroy_vm()
        except Exception as error:
            # Each provider has errors of its own, also for a machine that is gone already.
            is_gone = "notfound" in str(error).lower().replace(" ", "")
            was_never = isinstance(error, AttributeError | TypeError) and "address" not in known
            if not is_gone and not was_never:
                failures[str(known.get("name"))] = str(error)
    if failures:
        raise WorkError(
            f"Machines of an earlier cluster may still run and cost money: {failures}. End them at the provider, then "
            f"delete {file}."
        )


def _cause(error: BaseException) -> str:
    """What went wrong first, where a provider's own clean-up failed after it."""
    while isinstance(error, AttributeError | TypeError) and error.__context__ is not None:
        error = error.__context__
    return str(error)


def _class(name: str) -> Any:
    module, _, last = name.rpartition(".")
    try:
        return getattr(import_module(module), last)
    except (ImportError, AttributeError, ValueError) as error:
        raise WorkError(f"There is no class {name}: {error}") from error


def _plain(machine: Any) -> dict[str, Any]:
    """What can be written down of a machine's object."""
    found = {}
    for name, value in vars(machine).items():
        with suppress(TypeError, ValueError):
            if name not in _SECRET and not name.startswith("_") and value is not None:
                found[name] = json.loads(json.dumps(value, default=_date))
    return found


def _date(value: Any) -> str:
    if hasattr(value, "isoformat"):
        return str(value)
    raise TypeError


def _month() -> str:
    return time.strftime("%Y-%m", time.gmtime())
