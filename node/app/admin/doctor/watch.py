"""The daemon's self-check: runs the cheap checks regularly, and scrubs the large stores in between.

All reading happens on a thread, one step at a time. The pause after a step is a multiple of what the step has cost.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import structlog

from node.app.admin.daemon_status import DaemonInfo, daemon_info
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.gather import read_member
from node.app.admin.doctor.registry import LARGE_STORES, PRIVATE_AREAS, SMALL_STORES, WATCHED, Store, examine
from node.app.admin.doctor.scan import Scan, parts_of
from node.app.admin.integrity.stores import STATE_ERRORS, Part, Stores
from node.app.folder.settings import Folder, Settings
from node.app.folder.vaults import vault_of
from node.base.messages import Message
from node.base.threads import run_in_thread
from node.edge.rpc import shapes
from node.edge.storage import KeyName, MemberKeys
from node.edge.storage.keys import key_path
from node.engine.capability import Capability

log = structlog.get_logger()

CHECK_S = 30.0
CONFIRM_S = 2.0
"""A new finding is reported only if it is still there after this time. A command may have been writing the files."""
HEAD_START_S = 1.0
"""How long each large store is read at full speed when the daemon starts."""
STEP_S = 0.02
CPU_SHARE = 0.005
"""Of one core, for the checks and for the scrub each."""
DISK_SHARE = 0.05
"""The part of the time during which the scrub may wait for the disk."""
REST_FACTOR = 5
REST_S_MAX = 86_400.0
"""After a pass, the scrub rests `REST_FACTOR` times as long as the pass took, but no longer than this."""
_UNFINISHED_ADVICE = "check the permissions in the member's folder, and the disk's health"


@dataclass(frozen=True, slots=True)
class Cost:
    """What a step has used."""

    cpu_s: float
    elapsed_s: float

    @property
    def pause_s(self) -> float:
        """The pause that keeps the scrub within its shares."""
        return max(self.cpu_s / CPU_SHARE, self.elapsed_s / DISK_SHARE)


class SelfCheck(Capability):
    """Reports warnings and problems in the status, from which every other view takes them."""

    def __init__(
        self, folder: Folder, settings: Settings, keys: MemberKeys, read_status: Callable[[], shapes.Status]
    ) -> None:
        # The advice is read in other working directories.
        self._folder = Folder(folder.root.absolute())
        self._settings = settings
        self._keys = keys
        self._held = keys.held
        self._read_status = read_status
        self._scan = Scan()
        self._scanning = asyncio.Lock()
        self._rekeyed = asyncio.Event()
        self._seen: list[Finding] = []
        self._reported: list[Finding] = []
        self._pass: Iterator[tuple[str, Part]] | None = None
        self._scrubbed_ms: int | None = None

    def status(self) -> Mapping[str, Any]:
        counts = Counter({check.watches: 0 for check in WATCHED})
        counts.update(finding.area for finding in self._reported)
        return {
            "findings": [_as_json(finding) for finding in self._reported],
            "problems": dict(counts),
            "key_files": list(self._key_files()),
            "scrubbed_ms": self._scrubbed_ms,
        }

    async def run(self) -> None:
        # Findings are not stored, so a restart would otherwise hide them until the scrub got there again.
        for store in LARGE_STORES:
            await self._step(partial(self._verify_beginning, store))
        async with asyncio.TaskGroup() as group:
            group.create_task(self._check_regularly())
            group.create_task(self._scrub_regularly())

    async def check(self) -> Cost:
        """Run the cheap checks, and report the findings that the previous call has seen too."""
        before = {finding.key for finding in self._seen}
        try:
            cost = await self._step(partial(self._examine, daemon_info(self._read_status())))
        except STATE_ERRORS as error:
            # Otherwise the member would look healthy, or a read error would stop a daemon that cannot start again.
            self._seen = [*(one for one in self._seen if one.advice != _UNFINISHED_ADVICE), _unfinished(error)]
            cost = Cost(0.0, 0.0)
        logged = {finding.key: finding for finding in self._reported}
        self._reported = [finding for finding in self._seen if finding.key in before]
        for finding in self._reported:
            if finding.key not in logged:
                log.warning("self-check", area=finding.area, finding=finding.says, fix=finding.advice)
        for key in logged.keys() - {finding.key for finding in self._reported}:
            log.info("self-check finding cleared", area=logged[key].area, finding=logged[key].says)
        return cost

    async def scrub(self, pause: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
        """Make one pass over the large stores. The next checks report what it finds."""
        self._pass = parts_of(LARGE_STORES, self._stores())
        while self._pass is not None:
            cost = await self._step(self._advance)
            await pause(cost.pause_s)

    async def _check_regularly(self) -> None:
        while True:
            cpu_s = (await self.check()).cpu_s
            if self._seen != self._reported:
                await asyncio.sleep(CONFIRM_S)
                cpu_s += (await self.check()).cpu_s
            await asyncio.sleep(max(CHECK_S, cpu_s / CPU_SHARE))

    async def _scrub_regularly(self) -> None:
        while True:
            start_s = time.monotonic()
            await self.scrub()
            rest_s = REST_FACTOR * (time.monotonic() - start_s)
            self._rekeyed.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._rekeyed.wait(), min(max(CHECK_S, rest_s), REST_S_MAX))

    async def _step(self, work: Callable[[], None]) -> Cost:
        async with self._scanning:
            self._follow_keys()
            return await run_in_thread(partial(_measure, work))

    def _stores(self) -> Stores:
        org = self._settings.org_id
        data_keys = [key for key in self._held if key.name is KeyName.DATA]
        return Stores(self._folder, org, vault_of(self._folder, org, data_keys), self._key_files())

    def _key_files(self) -> tuple[str, ...]:
        """Those of the newest key of each kind."""
        newest = {key.name: key.generation for key in reversed(self._held)}
        return tuple(key_path(self._folder.root, name, number).name for name, number in newest.items())

    def _follow_keys(self) -> None:
        """Parts keep the keys that they were listed with, and would take what a new key encrypts for damage."""
        if self._held != self._keys.held:
            self._held = self._keys.held
            self._scan = Scan()
            self._rekeyed.set()
            self._pass = parts_of(LARGE_STORES, self._stores())

    def _examine(self, daemon: DaemonInfo) -> None:
        self._scan.recheck()
        small = Scan()
        small.advance(parts_of(SMALL_STORES, self._stores()))
        damage = (*small.findings(), *self._scan.findings())
        snapshot = replace(read_member(self._folder, self._settings, daemon), damage=damage)
        self._seen = [finding for finding in examine(snapshot, WATCHED) if finding.severity >= Severity.WARNING]

    def _verify_beginning(self, store: Store) -> None:
        self._scan.advance(parts_of([store], self._stores()), HEAD_START_S)

    def _advance(self) -> None:
        if self._pass is not None and self._scan.advance(self._pass, STEP_S):
            self._pass = None
            self._scrubbed_ms = time.time_ns() // 1_000_000


def _unfinished(error: Exception) -> Finding:
    return Finding(
        "daemon", Severity.PROBLEM, Message.of("the self-check cannot finish: {error}", error=error), _UNFINISHED_ADVICE
    )


def _measure(work: Callable[[], None]) -> Cost:
    cpu_s = time.thread_time()
    start_s = time.monotonic()
    work()
    return Cost(time.thread_time() - cpu_s, time.monotonic() - start_s)


def _as_json(finding: Finding) -> shapes.HealthFinding:
    return {
        "id": finding.key,
        "area": finding.area,
        "severity": finding.severity.name.lower(),
        "says": finding.says,
        "advice": finding.advice,
        "is_private": finding.area in PRIVATE_AREAS,
    }
