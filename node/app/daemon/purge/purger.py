"""Performs and audits deletions: a purge of a whole job, study or task, or the removal of one model.

A purge is in the journal before any file is deleted. So the daemon completes it after a crash, and stores no new file.
A task's files are never fetched again, so its purge leaves only a mark, from which the daemon completes it too.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog

from node.app.consent.entries.deadlines import Deadline
from node.app.consent.entries.purges import is_purged, purge_entries, purged_stems
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.purge.files import Stored, copied_models, delete, measure, staged_copies, stored_files
from node.app.daemon.purge.scope import Scope, expired_scope, expired_stems, scope_of, stems_of, users_of
from node.app.daemon.purge.task_files import (
    TaskFiles,
    delete_task_files,
    interrupted_purges,
    task_files,
    unsettled_tasks,
)
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.text.keep_until import day_before
from node.app.text.words import word
from node.base.limits import SHORT_ID_DIGITS
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.edge.rpc.purge_shapes import Purge, PurgedPath
from node.engine.capability import Capability
from node.engine.tasks import TaskStore
from node.engine.training.results import Results
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView
from node.ledger.system import head

SWEEP_AFTER_S: Final = 60.0
"""A write that began before a purge cannot be cancelled, so the daemon looks for its files once more."""
PURGED_NOTE: Final = "this member has purged its files, and does not fetch them again"

log = structlog.get_logger()


class Purger(Capability):
    """The trail names the person who calls the daemon, if any. Methods raise `OperatorRefusal`."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        results: Results,
        is_finishing: Callable[[Digest], bool],
    ) -> None:
        """`is_finishing` says whether this member still computes the end of a job that the ledger has ended."""
        self._org = org
        self._folder = folder
        self._state = state
        self._results = results
        self._is_finishing = is_finishing
        self._journal = journal_of(folder)
        self._trail = AuditTrail(folder)
        self._lock = asyncio.Lock()
        self._has_purged = asyncio.Event()

    async def run(self) -> None:
        """Delete what remains of earlier purges: at the start, and some time after each new one."""
        while True:
            self._has_purged.clear()
            try:
                async with self._lock:
                    await asyncio.to_thread(self._sweep)
                    await self._sweep_tasks()
            except OSError as error:
                log.warning("cannot delete the files of a purged job, study or task", reason=str(error))
            await self._has_purged.wait()
            await asyncio.sleep(SWEEP_AFTER_S)

    async def purge(self, id_: Digest, *, dry_run: bool = False, confirmed: str = "") -> Purge:
        """Delete all files of an ended job, study or task. While the result has `waits_for`, nothing was deleted.

        `confirmed` is the `scope` of the report that a person has confirmed. The purge may not exceed that.
        """
        async with self._purging(id_):
            if (task := tasks.task(view(self._state, tasks.NAME), id_)) is not None:
                return await self._purge_task(id_, task.terms.name, dry_run, confirmed)
            return await self._purge(id_, dry_run, confirmed)

    async def expire(self, deadline: Deadline) -> None:
        """Purge after `keep_until`. It reads no ledger and waits for no work, either of which could postpone it."""
        async with self._purging(deadline.id):
            scope = expired_scope(self._journal.read(), deadline)
            stems = expired_stems(self._journal.read(), scope)
            everything = await asyncio.to_thread(stored_files, self._folder)
            models = await asyncio.to_thread(copied_models, everything, stems.get(scope.id, ()))
            stored = self._select(everything, replace(scope, models=models), stems)
            paths = await asyncio.to_thread(list, measure(self._folder, stored))
            await self._delete(_report(scope, paths, []), stems, stored, day_before(deadline.until_ms))

    async def remove_model(self, job: JobView, training_round: int) -> Path:
        """Delete one round's model. Unlike a purge, `Results.restore` can undo that."""
        if job.active:
            raise OperatorRefusal("the job is still running and needs its models; remove them after it ends")
        try:
            async with self._lock:
                if is_purged(self._journal.read(), job.id):
                    raise OperatorRefusal("this member has purged the job, so it has none of its models")
                path = await self._results.remove(job.id, training_round)
        except OSError as error:
            raise OperatorRefusal(f"cannot delete the model: {error}") from error
        await self._record("model-removed", job=job.id, name=job.name, round=job.model_number(training_round))
        return path

    def notes(self, id_: Digest) -> list[str]:
        """What a job's or study's description says about a purge."""
        try:
            return [PURGED_NOTE] if is_purged(self._journal.read(), id_) else []
        except OSError:
            return []  # The status reports an unreadable journal.

    @asynccontextmanager
    async def _purging(self, id_: Digest) -> AsyncIterator[None]:
        try:
            async with self._lock:
                yield
        except OSError as error:
            raise OperatorRefusal(
                Message.of("cannot purge {id}: {error}. Then try again", id=id_.hex()[:SHORT_ID_DIGITS], error=error)
            ) from error

    async def _purge(self, id_: Digest, dry_run: bool, confirmed: str) -> Purge:
        # By the block time, after which the ledger accepts no query. This machine's clock may have jumped.
        scope = scope_of(self._shown(), id_, head(self._state).time_ms)
        everything = await asyncio.to_thread(stored_files, self._folder)
        stems = stems_of(self._shown(), scope, {each.stem for each in everything})
        stored = self._select(everything, scope, stems)
        paths = await asyncio.to_thread(list, measure(self._folder, stored))
        report = _report(scope, paths, self._awaited(scope))
        if dry_run or report["waits_for"]:
            return report
        _require_confirmed(report, confirmed)
        await self._delete(report, stems, stored)
        return {**report, "is_purged": True}

    async def _purge_task(self, id_: Digest, name: str, dry_run: bool, confirmed: str) -> Purge:
        book = view(self._state, tasks.NAME)
        if tasks.is_active(book, id_):
            raise OperatorRefusal(
                Message.of(
                    "task {id} has not ended. Wait for that, or have its owner run: {lepton task stop elsewhere} {id}",
                    id=id_.hex()[:12],
                )
            )
        store = TaskStore(self._folder.tasks)
        async with self._files_of_task(store, id_) as files:
            paths = await asyncio.to_thread(list, measure(self._folder, files.stored))
            report = _report(Scope("task", id_, name, files.tasks), paths, files.waits_for)
            report["notes"] = files.notes
            if dry_run or files.waits_for:
                return report
            _require_confirmed(report, confirmed)
            await self._record("purged", task=id_, name=name, files=report["files"], bytes=report["bytes"])
            self._has_purged.set()
            try:
                await asyncio.to_thread(delete_task_files, store, files)
            except OSError as error:
                await self._record("purge-incomplete", task=id_, name=name, reason=str(error))
                raise
        return {**report, "is_purged": True}

    async def _sweep_tasks(self) -> None:
        store = TaskStore(self._folder.tasks)
        for id_ in await asyncio.to_thread(interrupted_purges, store):
            async with self._files_of_task(store, id_) as files:
                if files.waits_for:
                    self._has_purged.set()
                else:
                    await asyncio.to_thread(delete_task_files, store, files)

    @asynccontextmanager
    async def _files_of_task(self, store: TaskStore, id_: Digest) -> AsyncIterator[TaskFiles]:
        """What a purge may delete. Meanwhile, no proposal can begin to share one of its inputs."""
        with store.inputs.purging() as is_free:
            book, journal = view(self._state, tasks.NAME), self._journal.read()
            unsettled = unsettled_tasks(journal, head(self._state).time_ms)
            active = [*tasks.active(book, self._org), *(one for one in unsettled if tasks.task(book, one) is None)]
            files = await asyncio.to_thread(task_files, store, journal, id_, active)
            yield (
                files
                if is_free
                else replace(files, waits_for=[*files.waits_for, Message.of("a task that is being proposed")])
            )

    async def _delete(
        self, report: Purge, stems: dict[Digest, list[str]], stored: list[Stored], keep_until: str | None = None
    ) -> None:
        id_ = Digest(bytes.fromhex(report["id"]))
        subject = {report["kind"]: id_, "name": report["name"], "keep_until": keep_until}
        # The daemon retries its own purges every minute, which must not fill the trail.
        is_retry = keep_until is not None and is_purged(self._journal.read(), id_)
        if not is_retry and (stored or not is_purged(self._journal.read(), id_)):
            earlier = [version[:SHORT_ID_DIGITS] for version in report["earlier_versions"]]
            await self._record(
                "purged", **subject, files=report["files"], bytes=report["bytes"], earlier_versions=earlier or None
            )
        # After the trail, because a repeated purge could not tell that its entry is missing.
        await asyncio.to_thread(self._journal.reconcile, partial(purge_entries, stems))
        self._has_purged.set()
        try:
            await asyncio.to_thread(delete, stored)
        except OSError as error:
            if not is_retry:
                await self._record("purge-incomplete", **subject, reason=str(error))
            raise

    def _select(self, everything: list[Stored], scope: Scope, stems: dict[Digest, list[str]]) -> list[Stored]:
        """The files of the scope."""
        own = {stem for each in stems.values() for stem in each}
        # The journal has no stems for the copies, so they are deleted first.
        return [*staged_copies(everything, scope.models), *(each for each in everything if each.stem in own)]

    def _awaited(self, scope: Scope) -> list[str]:
        awaited = list(users_of(self._shown(), scope))
        if self._is_finishing(scope.id):
            awaited.append(Message.of("job {id} to finish at this member", id=scope.id.hex()[:SHORT_ID_DIGITS]))
        return awaited

    def _sweep(self) -> None:
        if stems := purged_stems(self._journal.read()):
            delete([each for each in stored_files(self._folder) if each.stem in stems])

    async def _record(self, event: str, **fields: Any) -> None:
        """A trail that cannot be written doesn't prevent a deletion, which may be what frees the disk."""
        await asyncio.to_thread(partial(self._trail.record, event, **fields))

    def _shown(self) -> Shown:
        return Shown(self._org, self._state, self._journal.read())


def _require_confirmed(report: Purge, confirmed: str) -> None:
    if confirmed and _has_grown(report, confirmed):
        raise OperatorRefusal(
            Message.of(
                "nothing was deleted, because the {kind} has other files or versions than those that you "
                "confirmed. Purge it again to review them",
                kind=word(report["kind"]),
            )
        )


def _has_grown(report: Purge, confirmed: str) -> bool:
    """Fewer files are fine: the daemon deletes working files by itself."""
    fingerprint, _, files = confirmed.partition("/")
    return not (report["scope"].startswith(f"{fingerprint}/") and files.isdecimal() and report["files"] <= int(files))


def _report(scope: Scope, paths: list[PurgedPath], awaited: list[str]) -> Purge:
    files = sum(path["files"] for path in paths)
    return {
        "kind": scope.kind,
        "id": scope.id.hex(),
        "name": scope.name,
        "earlier_versions": [version.hex() for version in scope.versions[1:]],
        "later_version": None if scope.successor is None else scope.successor.hex(),
        "paths": paths[:LISTED_MAX],
        "unlisted_paths": len(paths[LISTED_MAX:]),
        "files": files,
        "bytes": sum(path["bytes"] for path in paths),
        "scope": f"{scope.fingerprint}/{files}",
        "waits_for": awaited,
        "notes": [],
        "is_purged": False,
    }
