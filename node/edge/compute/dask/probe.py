"""Asks a running Dask scheduler for its workers, over a connection of its own that fails within seconds."""

import asyncio
from pathlib import Path
from typing import Any, Final

from distributed import Security
from distributed.core import rpc

from node.base.clusters import ClusterCapacity
from node.base.work import Resources, WorkError
from node.edge.compute.settings import Compute

PROBE_S: Final = 5.0
UNLIMITED_BYTES: Final = 1 << 60


def security_of(settings: Compute, folder: Path) -> Security | None:
    """TLS settings for an existing cluster; None without any. Raises `WorkError` if a file cannot be read."""
    arguments = {"ca_file": "tls_ca_file", "cert_file": "tls_client_cert", "key_file": "tls_client_key"}
    paths = {}
    for setting, argument in arguments.items():
        if (name := getattr(settings, setting)) is None:
            continue
        try:
            (folder / name).open("rb").close()
        except OSError as error:
            raise WorkError(
                f"Cannot read {folder / name}: {error.strerror}. See `{setting}` in [compute] of node.toml."
            ) from error
        paths[argument] = str(folder / name)
    return Security(require_encryption=True, **paths) if paths else None


async def probe(settings: Compute, folder: Path) -> ClusterCapacity:
    """The current capacity of the cluster at `settings.scheduler`. Raises `WorkError`."""
    security = security_of(settings, folder) or Security()
    try:
        arguments = security.get_connection_args("client")
        # Dask retries until its own timeout, and only then reports the cause.
        async with asyncio.timeout(PROBE_S), rpc(settings.scheduler, connection_args=arguments, timeout=3) as scheduler:
            identity = await scheduler.identity(n_workers=-1)
    except (OSError, ValueError, TypeError, RuntimeError) as error:
        cause = str(error.__cause__ or error).rpartition(">: ")[2] or f"no response within {PROBE_S:g} s"
        raise WorkError(
            f"Cannot reach the Dask scheduler {settings.scheduler} ({cause}). Start it, or see [compute] in node.toml."
        ) from error
    return capacity_of(settings, identity)


def capacity_of(settings: Compute, identity: dict[str, Any]) -> ClusterCapacity:
    """The capacity of the workers that a scheduler lists. Raises `WorkError` if there are none."""
    workers = identity["workers"].values()
    if not workers:
        raise WorkError(f"The Dask scheduler {identity['address']} has no workers. Start one with: dask worker")
    threads = [worker["nthreads"] for worker in workers]
    memory = [worker["memory_limit"] or UNLIMITED_BYTES for worker in workers]
    # Dask does not count GPUs, so the cluster has as many as the settings say.
    gpu = settings.gpu or 0
    total = settings.within(Resources(sum(threads), min(sum(memory), UNLIMITED_BYTES), gpu))
    item_max = settings.within(Resources(min(threads), min(memory), gpu))
    return ClusterCapacity(total.cpu, total.memory_bytes, total.gpu, workers=len(workers), item_max=item_max)
