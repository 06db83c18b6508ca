"""Measures machine load on demand, for `lepton resource top` and for the holders of leases."""

import asyncio
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any, Final

from node.app.daemon.lent_traffic import LentTraffic
from node.app.tasks.engines import MemberEngine
from node.base.work import WorkEngine, WorkError
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.meter import IDLE, Load, Meter
from node.engine.capability import Capability

MEASURE_S: Final = 1.0
IDLE_TIMEOUT_S: Final = 10.0
"""How long to keep measuring after the last status request."""


class Monitor(Capability):
    """Measures the load every second while status requests keep arriving."""

    def __init__(self, engine: WorkEngine, traffic: LentTraffic) -> None:
        self._engine = engine.inner if isinstance(engine, MemberEngine) else engine
        self._traffic = traffic
        self._last: dict[str, Any] | None = None
        self._requested_s = 0.0
        self._requested = asyncio.Event()
        self._measured = asyncio.Event()

    async def run(self) -> None:
        while True:
            await self._requested.wait()
            self._requested.clear()
            meter = Meter()
            while time.monotonic() < self._requested_s + IDLE_TIMEOUT_S:
                self._last = await self._measure(meter)
                self._measured.set()
            self._measured.clear()
            self._last = None

    async def pool_load(self, pool: str) -> tuple[float, int]:
        """The cores and the bytes of memory that a pool uses now. Waits for the first measurement."""
        self._keep_measuring()
        while self._last is None:
            await self._measured.wait()
        load = self._last["pools"].get(pool, asdict(IDLE))
        return load["cores"], load["memory_bytes"]

    def _keep_measuring(self) -> None:
        self._requested_s = time.monotonic()
        self._requested.set()

    async def _measure(self, meter: Meter) -> dict[str, Any]:
        """Measure the next second. A pool's load includes its work on the cluster and its traffic."""
        before, start_s = Counter(self._traffic.shaper.carried), time.monotonic()
        await asyncio.sleep(MEASURE_S)
        carried, elapsed_s = self._traffic.shaper.carried - before, time.monotonic() - start_s
        local = await asyncio.to_thread(meter.measure, self._engine.processes())
        remote = [entry for worker in await self._worker_loads() for entry in worker.items()]
        traffic = [
            (self._traffic.pool_of(holder), replace(IDLE, network_bytes_s=size / elapsed_s))
            for (holder, _), size in carried.items()
        ]
        pools = dict(local.pools)
        for pool, load in (*remote, *traffic):
            pools[pool] = pools.get(pool, IDLE) + load
        cluster = asdict(sum((load for _, load in remote), IDLE)) if isinstance(self._engine, DaskEngine) else None
        return {**asdict(replace(local, pools=pools)), "cluster": cluster}

    async def _worker_loads(self) -> list[dict[str, Load]]:
        if isinstance(self._engine, DaskEngine):
            # The status reports a failing cluster as `compute_error`.
            with suppress(WorkError):
                return await self._engine.worker_loads()
        return []

    def status(self) -> Mapping[str, Any]:
        """Return the latest measurement and keep measuring. The first call has no measurement yet."""
        self._keep_measuring()
        lent_bytes: dict[str, dict[str, int]] = {}
        for (holder, direction), size in self._traffic.shaper.carried.items():
            lent_bytes.setdefault(holder, {})[direction] = size
        return {"load": self._last, "lent_bytes": lent_bytes}
