"""Measures what this member's machine does, for `lepton resource top`, while somebody looks."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any, Final

from node.base.work import WorkEngine
from node.edge.compute.meter import Measurement, Meter
from node.engine.capability import Capability

MEASURE_S: Final = 1.0
LOOKED_S: Final = 10.0
"""So long after the last look the measuring goes on."""


class Monitor(Capability):
    """Measures every second."""

    def __init__(self, engine: WorkEngine) -> None:
        self._engine = engine
        self._last: Measurement | None = None
        self._looked_s = 0.0
        self._looked = asyncio.Event()

    async def run(self) -> None:
        """See `Capability`."""
        while True:
            await self._looked.wait()
            self._looked.clear()
            meter = Meter()
            while time.monotonic() < self._looked_s + LOOKED_S:
                await asyncio.sleep(MEASURE_S)
                self._last = await asyncio.to_thread(meter.measure, self._engine.processes())
            self._last = None

    def status(self) -> Mapping[str, Any]:
        """See `Capability`. The first look gets nothing yet."""
        self._looked_s = time.monotonic()
        self._looked.set()
        return {"load": None if self._last is None else asdict(self._last)}
