"""Stops a cluster from its record, after a crash or a failed shutdown.

What cannot be stopped is written to a file of its own. While that file exists, no cluster starts, and stopping is
retried. The operator closes the matter by deleting the file, which leaves the record of spending as it is.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from distributed import Security
from distributed.core import rpc
from pydantic import BaseModel

from node.base.atomic_files import atomic_write
from node.base.work import WorkError
from node.edge.compute.dask import batch, clouds

END_S: Final = 120.0
CALL_S: Final = 10.0


class ClusterRecord(BaseModel):
    """A cluster that was started and has not been shut down."""

    cluster: str
    arguments: dict[str, Any]
    name: str = ""
    address: str = ""
    """The scheduler's address."""
    tls: dict[str, str] = {}
    machines: list[dict[str, Any]] = []
    """The attributes of each machine's object; the first is the scheduler's."""
    batch_jobs: batch.Submitted | None = None


class Orphans:
    """The machines and batch jobs of a cluster that could not be shut down."""

    def __init__(self, file: Path) -> None:
        self._file = file

    async def adopt(self, record: ClusterRecord, *, has_crashed: bool) -> None:
        """Stop a cluster's scheduler, and keep its machines and batch jobs for `stop`."""
        if record.batch_jobs is None:
            await _stop_scheduler(record)
        machines = record.machines
        if not has_crashed:
            # After a crash, a machine may exist although the provider's reply was never recorded.
            machines = [machine for machine in machines if not clouds.was_never_created(machine)]
        if machines or record.batch_jobs is not None:
            self._save(record.model_copy(update={"machines": machines, "address": "", "tls": {}}))

    async def stop(self) -> None:
        """Raises `WorkError`, which names what may still run."""
        try:
            record = ClusterRecord.model_validate_json(self._file.read_bytes())
        except FileNotFoundError:
            return
        if record.batch_jobs is not None:
            await self._cancel(record.batch_jobs)
        errors = await asyncio.gather(*(_stop_machine(record, machine) for machine in record.machines))
        failures = [(machine, error) for machine, error in zip(record.machines, errors, strict=True) if error]
        if not failures:
            self._file.unlink(missing_ok=True)
        # The operator may have deleted it meanwhile.
        if not self._file.exists():
            return
        self._save(record.model_copy(update={"machines": [machine for machine, _ in failures]}))
        names = ", ".join(clouds.describe(machine) for machine, _ in failures)
        raise WorkError(
            f"Machines of an earlier {record.cluster} may still run and cost money: {names}. Stopping them failed "
            f"({failures[0][1]}). Delete them at the provider, and then delete {self._file}."
        )

    async def _cancel(self, jobs: batch.Submitted) -> None:
        try:
            await batch.cancel(jobs)
        except OSError as error:
            raise WorkError(
                f"Cannot cancel batch job {', '.join(jobs.cancel_commands)} of an earlier daemon: {error}. "
                f"If this persists, cancel it yourself, then delete {self._file}."
            ) from error

    def _save(self, record: ClusterRecord) -> None:
        with atomic_write(self._file) as file:
            file.write(record.model_dump_json().encode())


def cluster_class(name: str) -> Any:
    """Import a class by its full name. Raises `WorkError`."""
    module, _, last = name.rpartition(".")
    try:
        return getattr(import_module(module), last)
    except (ImportError, AttributeError, ValueError) as error:
        raise WorkError(f"Cannot import the cluster class {name}: {error}") from error


async def _stop_scheduler(record: ClusterRecord) -> None:
    if record.address:
        # Its workers end with the scheduler.
        with suppress(Exception):
            async with asyncio.timeout(CALL_S):
                security = Security(require_encryption=bool(record.tls), **record.tls)
                async with rpc(record.address, connection_args=security.get_connection_args("client")) as scheduler:
                    await scheduler.terminate()
    # Kubernetes clusters can be looked up by name.
    with suppress(Exception):
        kind = cluster_class(record.cluster)
        await (await kind.from_name(record.name, asynchronous=True, shutdown_on_close=True)).close()


async def _stop_machine(record: ClusterRecord, machine: Mapping[str, Any]) -> str | None:
    """Returns the reason if it may still run."""
    try:
        async with asyncio.timeout(END_S):
            await clouds.stop(cluster_class(record.cluster), record.arguments, machine)
    except Exception as error:
        # Each provider has its own errors.
        return f"{type(error).__name__}: {error}"
    return None
