"""Follows this member's jobs, records their metrics, and delivers them to TensorBoard and MLflow.

It only reads the ledger and what training has stored, so training never waits for it.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVarTuple

import structlog

from node.app.daemon.queries.metrics import is_complete
from node.app.daemon.tracking import contents
from node.app.daemon.tracking.history import HISTORY, History, job_file
from node.app.daemon.tracking.tensorboard import EventFile
from node.app.folder.program_files import job_outputs
from node.app.folder.settings import Folder, Tracking
from node.base.atomic_files import PRIVATE
from node.base.ports import Clock, StateReader, Writes
from node.base.shielding import shielded
from node.base.types import Digest, Height, OrgId
from node.engine.capability import Capability
from node.engine.containment import contain_errors
from node.engine.training.files import read_losses
from node.engine.training.results import Results
from node.engine.training.short_ids import owns_files
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView, changed_jobs, job, job_ids_of

if TYPE_CHECKING:
    from node.app.daemon.tracking.sender import Sender

log = structlog.get_logger()
Ts = TypeVarTuple("Ts")

INTERVAL_S: Final = 1.0
"""The pause between updates, so that a job with short rounds doesn't pay for one in each."""
ROUNDS_PER_STEP_MAX: Final = 100
"""How many rounds to read from the ledger without yielding to the event loop."""
_TENSORBOARD: Final = "tensorboard"


@dataclass(slots=True)
class _Recording:
    history: History
    events: EventFile
    next_round: int
    """The first round whose published metrics are not recorded."""


class Tracker(Capability):
    """Tracks every job that started with this member's approval."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        settings: Tracking,
        state: StateReader,
        clock: Clock,
        results: Results,
    ) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._clock = clock
        self._results = results
        self._sender: Sender | None = None
        if settings.mlflow is not None:
            # Imported here, because most daemons don't use MLflow.
            from node.app.daemon.tracking import sender

            self._sender = sender.Sender(org, folder, settings, clock)
        self._recordings: dict[Digest, _Recording] = {}
        self._failing: set[Digest] = set()
        """Jobs whose last update failed and was logged."""
        self._changed: set[Digest] = set()
        self._needs_scan = True
        """Whether any job may have changed, as after a restart or a snapshot."""
        self._ready = asyncio.Event()

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if writes is None:
            self._needs_scan = True
        else:
            self._changed |= changed_jobs(writes)
        if self._needs_scan or self._changed:
            self._ready.set()

    async def run(self) -> None:
        self._needs_scan = True
        async with asyncio.TaskGroup() as group:
            if self._sender is not None:
                group.create_task(self._sender.run())
            try:
                while True:
                    self._ready.clear()
                    await self._update_changed()
                    await self._scan()
                    await asyncio.sleep(INTERVAL_S)
                    await self._ready.wait()
            except asyncio.CancelledError:
                # `lepton spawn` stops its daemons as soon as the job ends.
                await self._update_changed()
                raise

    async def _update_changed(self) -> None:
        for id_ in list(self._changed):
            self._changed.remove(id_)
            try:
                await self._try_update(id_)
            except asyncio.CancelledError:
                self._changed.add(id_)
                raise

    async def _scan(self) -> None:
        if self._needs_scan:
            self._needs_scan = False
            for id_ in job_ids_of(view(self._state, CONTRACT), self._org):
                await self._try_update(id_)

    async def _try_update(self, id_: Digest) -> None:
        with contain_errors(partial(_log_bug, id_)):
            await self._update(id_)
        await asyncio.sleep(0)

    async def _update(self, id_: Digest) -> None:
        needs_events = not job_file(self._folder, id_, _TENSORBOARD).exists()
        sender = self._sender if self._sender is not None and self._sender.needs(id_) else None
        job_view = job(view(self._state, CONTRACT), id_) if needs_events or sender else None
        if (
            job_view is None
            or job_view.study is not None
            or not job_view.weights
            or not owns_files(self._org, job_view)
            or self._results.is_purged(id_)
        ):
            return
        try:
            if (recording := self._recordings.pop(id_, None)) is None:
                recording = await _in_thread(self._open, job_view)
            await self._record(job_view, recording)
            if job_view.active:
                self._recordings[id_] = recording
            if sender is not None:
                sender.send(job_view)
            if needs_events:
                await _in_thread(self._write_events, job_view, recording.events)
        except OSError as error:
            if id_ not in self._failing:
                log.warning("cannot write the job's metrics", job=id_.hex(), reason=str(error))
            self._failing.add(id_)
        else:
            self._failing.discard(id_)

    def _open(self, job_view: JobView) -> _Recording:
        history = History(path := job_file(self._folder, job_view.id, HISTORY))
        next_round = history.last_steps.get(contents.published_name(job_view), -1) + 1
        return _Recording(history, EventFile(path, job_outputs(self._folder, job_view.id)), next_round)

    async def _record(self, job_view: JobView, recording: _Recording) -> None:
        extend, now_ms = recording.history.extend, self._clock.now().wall_ms
        if job_view.exact:
            # The ledger has no metrics of it, so its rounds are not read.
            await _in_thread(lambda: extend(contents.boosting_points(self._results, job_view, now_ms)))
            return
        losses = await _in_thread(read_losses, self._folder.models, job_view.id)
        evaluations = await _in_thread(self._results.metrics, job_view.id)
        await _in_thread(extend, contents.own_points(losses, evaluations, now_ms))
        # Members report on a model in the next round, and a recorded point cannot change.
        end = job_view.training_round + (not job_view.active) - (not is_complete(job_view, job_view.training_round - 1))
        if job_view.is_pooled:
            await _in_thread(lambda: extend(contents.pooled_points(self._results, job_view, now_ms)))
            end = 0
        while numbers := range(recording.next_round, end)[:ROUNDS_PER_STEP_MAX]:
            read = partial(contents.published_points, view(self._state, CONTRACT), job_view, time_ms=now_ms)
            await _in_thread(extend, [point for number in numbers for point in read(number)])
            recording.next_round = numbers.stop
        if result := contents.result_points(view(self._state, CONTRACT), job_view, evaluations, now_ms):
            await _in_thread(extend, result)

    def _write_events(self, job_view: JobView, events: EventFile) -> None:
        events.update()
        if not job_view.active:
            job_file(self._folder, job_view.id, _TENSORBOARD).touch(PRIVATE)


async def _in_thread[*Ts, T](work: Callable[[*Ts], T], *arguments: *Ts) -> T:
    """Like `asyncio.to_thread`, but cancellation waits for the work, so that a stopped member writes no more files."""
    done = asyncio.get_running_loop().run_in_executor(None, work, *arguments)
    try:
        return await shielded(done)
    except asyncio.CancelledError:
        await asyncio.gather(done, return_exceptions=True)
        raise


def _log_bug(id_: Digest, error: Exception) -> None:
    log.error("tracking failed", job=id_.hex(), exc_info=error)
