"""Measures machine load on demand, for `lepton resource top`."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any, Final

from node.base.work import WorkEngine
from node.edge.compute.meter import Measurement, Meter
from node.engine.capability import Capability

MEASURE_S: Final = 1.0
IDLE_TIMEOUT_S: Final = 10.0
"""How long to keep measuring after the last status request."""


class Monitor(Capability):
    """Measures the load every second while status requests keep arriving."""

    def __init__(self, engine: WorkEngine) -> None:
        self._engine = engine
        self._last: Measurement | None = None
        self._requested_s = 0.0
        self._requested = asyncio.Event()

    async def run(self) -> None:
        while True:
            await self._requested.wait()
            self._requested.clear()
            meter = Meter()
            while time.monotonic() < self._requested_s + IDLE_TIMEOUT_S:
                await asyncio.sleep(MEASURE_S)
                self._last = await asyncio.to_thread(meter.measure, self._engine.processes())
            self._last = None

    def status(self) -> Mapping[str, Any]:
        """Return the latest measurement and keep measuring. The first call has no measurement yet."""
        self._requested_s = time.monotonic()
        self._requested.set()
        return {"load": None if self._last is None else asdict(self._last)}
