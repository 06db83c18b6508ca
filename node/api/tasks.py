"""Distributed tasks, which run a program over many items on the members' machines."""

import builtins
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from node.api.accepting import takes_accept
from node.api.arguments import check_reason
from node.api.compute.archive import archive_name, write_archive
from node.api.compute.details import with_details
from node.api.compute.held_results import to_review
from node.api.compute.machines import require_machine
from node.api.compute.stores import submissions_of, task_store_of
from node.api.errors import InvalidArgument, NotAccepted
from node.api.oversight.comments import commenting
from node.api.oversight.signing_off import sign
from node.api.session import Session, run_in_thread
from node.api.shapes import ItemLog, Task, TaskResult
from node.app.consent.entries.task_approvals import binding
from node.app.consent.entries.task_lenders import lenders_of, naming
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.creation import member_passphrase
from node.app.folder.first_approvals import Decision, FirstApprovals
from node.app.folder.settings import Folder
from node.app.tasks.file_keys import daemon_data_keys
from node.app.tasks.new_inputs import NewInputs
from node.app.tasks.submissions import Submissions
from node.app.text.units import counted
from node.base.atomic_files import atomic_write
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest, data_owner
from node.core.permits import Name
from node.edge.rpc import DaemonRefused, Outcome, topics
from node.edge.rpc.actor import caller
from node.edge.rpc.compute_shapes import LedgerLending, Submission
from node.edge.storage import load_data_keys
from node.engine.tasks import TaskStore
from node.engine.tasks.logs import read_logs
from node.ledger.contracts.tasks import Propose, RangeId, Source, Stop
from node.ledger.contracts.tasks.types import REASON_CHARACTERS_MAX

if TYPE_CHECKING:
    from node.app.tasks.taskfile import TaskFile

NOT_ENDED = Message.of("the task has not ended yet; wait for it, or stop it")
_BLANK_LETTERS = "\u115f\u1160\u3164\uffa0"
"""The Hangul fillers, which count as letters."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """Results of another member's task on this member's data, held for review."""

    task: str
    results: list[dict[str, Any]]
    """For each item its `value` or `failure`, the paths of its encrypted `files`, and their `texts` by name."""

    @property
    def text(self) -> str:
        """The results as JSON. Only ASCII, letters and digits are unescaped: invisible characters could carry data."""
        return "".join(
            char if char == "\n" or " " <= char <= "~" or _is_visible_letter(char) else json.dumps(char)[1:-1]
            for char in json.dumps(self.results, indent=1, ensure_ascii=False)
        )


@dataclass(frozen=True, slots=True)
class Sharing:
    """What a task sends to other members besides its program, items and settings."""

    files: Mapping[Path, int]
    """The size in bytes of each file that leaves this member."""
    members: tuple[str, ...]
    """The owners of the task's data sets, its `lenders`, or this member's current providers if it is open."""
    is_open: bool
    """Whether any member may run items, because the task has no data sets, files or `lenders`."""
    unused_providers: tuple[str, ...] = ()
    """Those that lend to this member, if the task stays here because it has files and no `lenders`."""


class Tasks:
    """Distributed tasks. Methods identify a task by its id or a unique prefix, unless noted.

    Example::

        started = await member.tasks.run("task.toml")
        while (result := member.tasks.end(started.id)) is None:
            await asyncio.sleep(1)
        print(result["error"] or result["value"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def _task_store(self) -> TaskStore:
        return task_store_of(self._session)

    @takes_accept
    async def run(self, file: Path | str, *, accept: Sequence[str] = ()) -> Outcome:
        """Publish a task, whose items then run on members with free capacity.

        Its name, size, data sets and purpose become permanently visible to all members. Its `files` are sent only to
        its `lenders`, or to the owners of its data sets; `sharing` lists them.

        Args:
            file: The TOML task file.
            accept: Findings in its data to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Returns:
            The outcome, whose `id` is the task's id.

        Raises:
            InvalidArgument: No machine that it may use is large enough for one item, or a lender is not a member.
            DaemonRefused: This member may not compute on one of the data sets.
        """
        # Imported lazily: the small client has no vault, and the task file loads pyarrow.
        from node.api.datasets.versions import outdated_findings
        from node.app.tasks.taskfile import read_task_file

        session = self._session
        spec = read_task_file(Path(file))
        own_data = [data for data in spec.data if data_owner(data) == session.settings.org]
        for finding in await run_in_thread(lambda: outdated_findings(session, own_data)):
            session.report(finding)
        return await self._run(Path(file), spec, is_remote=False)

    async def run_uploaded(self, file: Path, source: str = "", uploads: Sequence[Path] = ()) -> Outcome:
        """Run a task as the HTTP API does for a remote user. See docs/tasks-remotely.md.

        Args:
            file: The task file, alone in a temporary folder. No path in it is opened.
            source: The text of its program, unless that is built in.
            uploads: The files that take the place of its `files`.

        Raises:
            InvalidArgument: The task needs an approver first, or this machine has no sandbox.
        """
        await _import_submitting()
        # Imported lazily: loads pyarrow.
        from node.api.compute.submitting import require_approval, require_sandbox, staged_task

        spec = await run_in_thread(lambda: staged_task(file, source, uploads))
        await require_sandbox(self._session)
        approval = await require_approval(self._session, file, spec)
        return await self._run(file, spec, is_remote=True, approval=approval)

    async def _run(self, path: Path, spec: "TaskFile", *, is_remote: bool, approval: Name | None = None) -> Outcome:
        # Imported lazily: loads pyarrow.
        from node.app.tasks.taskfile import prepare

        session = self._session
        grant_ids = await self._grants(spec.data, spec.purpose)
        protocol = (await session.client.status())["protocol"]
        warnings: list[str] = []
        outcome = await self._propose(
            lambda inputs: prepare(
                session.folder, path, spec, grant_ids, inputs, protocol, warnings.append, is_remote=is_remote
            ),
            is_remote=is_remote,
            approval=approval,
            lenders=spec.lenders,
        )
        for warning in warnings:
            session.say(warning)
        return outcome

    async def retry(self, task: str, *, run_at_most: str | None = None, item_run_at_most: str | None = None) -> Outcome:
        """Publish a task that runs the failed and missing items of an ended one, and combines the results of both.

        It has the same program, settings, files and lenders. Items on data sets need a grant that is still in force. A
        task that ran under an approver's approval cannot be retried.

        Args:
            task: One of this member's tasks, which ended with an error in the last 7 days.
            run_at_most: Another time limit for the task, such as `"4 h"`.
            item_run_at_most: Another time limit for each item.

        Returns:
            The outcome, whose `id` is the new task's id.

        Raises:
            DaemonRefused: This member may no longer compute on one of the data sets.
        """
        await _import_submitting()
        # Imported lazily: loads the kinds of permit.
        from node.api.compute.submitting import check_retry, rest_to_retry
        from node.app.tasks.retries import prepare_retry

        session, id_ = self._session, await self._session.find("task", task)
        self._require_kept(id_)
        rest = await run_in_thread(lambda: rest_to_retry(session, id_))
        is_remote = await check_retry(session, rest)
        lenders = await run_in_thread(lambda: lenders_of(journal_of(Folder(session.folder)).read(), rest.terms.inputs))
        grant_ids = await self._grants([source.data for source in rest.terms.sources], rest.terms.purpose)
        sources = tuple(Source(data, grant) for data, grant in grant_ids.items())
        rest = replace(rest, terms=replace(rest.terms, sources=sources))
        keys = daemon_data_keys(session.folder)
        if keys is None:
            passphrase = member_passphrase(session.folder, session.settings, session.passphrase)
            keys = [key.secret for key in await run_in_thread(lambda: load_data_keys(session.folder, passphrase))]
        limits = {"run_at_most": run_at_most, "item_run_at_most": item_run_at_most}
        return await self._propose(
            lambda inputs: prepare_retry(session.folder, rest, keys, inputs, **limits),
            is_remote=is_remote,
            lenders=lenders,
        )

    async def logs(self, task: str, item: int | None = None) -> Sequence[ItemLog]:
        """Return the output and the traceback of each attempt at an item, even while the task runs.

        For an item on another member's data, only that member has them, and gets them with this call. In a task on
        data, the failure of `combine` is item -1.

        Args:
            task: One of this member's tasks, or another member's task on this member's data.
            item: The item's position, from 0. Default: the first 20 items that have failed.
        """
        id_, org = await self._session.find("task", task), self._session.settings.org_id
        self._require_kept(id_)
        return [
            {"item": number, "runner": runner, "seconds": ended.seconds, "failure": ended.failure, "log": ended.log}
            for number, runner, ended in await run_in_thread(lambda: read_logs(self._task_store, org, id_, item))
        ]

    async def _grants(self, data_sets: Sequence[str], purpose: str) -> dict[str, Digest | None]:
        """The grant under which a task may use each data set; None for this member's own."""
        grant_ids: dict[str, Digest | None] = {}
        for data in data_sets:
            basis = await self._session.client.query(
                topics.TASK_BASIS, org=self._session.settings.org, data=data, purpose=purpose, sources=list(data_sets)
            )
            grant_ids[data] = None if basis is None else Digest(bytes.fromhex(basis))
        return grant_ids

    async def _propose(
        self,
        prepare: Callable[[NewInputs], Propose],
        *,
        is_remote: bool,
        lenders: Sequence[str] | None,
        approval: Name | None = None,
    ) -> Outcome:
        """Store a task's inputs with `prepare`, which blocks, and submit it. A refusal deletes them."""
        session = self._session
        is_unique = approval is not None or lenders is not None
        inputs = await run_in_thread(lambda: NewInputs.encrypted(session.folder, is_unique=is_unique))
        may_run, stack = False, ExitStack()
        try:
            await run_in_thread(lambda: stack.enter_context(self._task_store.inputs.proposing()))
            terms = await run_in_thread(lambda: prepare(inputs))
            if is_remote:
                await run_in_thread(lambda: Submissions(Folder(session.folder)).mark_remote(terms.inputs))
            if approval is not None:
                await run_in_thread(lambda: journal_of(Folder(session.folder)).append(binding(approval, terms.inputs)))
            if not terms.sources:
                await self._limit_to(lenders, terms)
            # Without an answer, the proposal may still reach the ledger.
            may_run = True
            return await session.submit("tasks", "propose", terms)
        except (DaemonRefused, NotAccepted) as error:
            may_run = isinstance(error, NotAccepted) and not error.outcome.final
            raise
        finally:
            with stack:
                if not may_run:
                    await run_in_thread(inputs.discard)

    async def _limit_to(self, lenders: Sequence[str] | None, terms: Propose) -> None:
        """Record who may run a task that names no data sets. Raises `InvalidArgument` if nobody can."""
        session = self._session
        digests = await run_in_thread(lambda: self._task_store.inputs.digests(terms.inputs))
        has_files = digests != [terms.inputs.hex()]
        if lenders is None and has_files:
            lenders = ()
        await require_machine(session, terms.needs, lenders)
        if lenders is not None:
            journal = journal_of(Folder(session.folder))
            await run_in_thread(lambda: journal.update(partial(naming, terms.inputs, lenders)))

    async def sharing(self, file: Path | str) -> Sharing:
        """Return the files that `run` would share for this task file, and their recipients."""
        # Imported lazily: loads pyarrow.
        from node.app.tasks.taskfile import read_task_file, shared_files

        spec, org = read_task_file(Path(file)), self._session.settings.org
        files = shared_files(Path(file), spec)
        return sharing_of(org, files, spec.data, spec.lenders, await self._session.client.query(topics.RESOURCES))

    async def submissions(self) -> builtins.list[Submission]:
        """List the tasks of remote users that wait for an approver, oldest first, with their programs."""
        return await run_in_thread(submissions_of(self._session).waiting)

    async def approve(self, submission: str, *, accept: Sequence[str] = ()) -> Outcome:
        """Allow the program of one of `submissions`, and one run on the versions of this member's data that it names.

        That run is a permit, which `permits.stop` can end. Its user then runs the task again. There is no transaction.
        `accept` names the findings to go on despite. See docs/findings.md.
        """
        # Imported lazily: loads the training engine.
        from node.api.compute.approving import approve

        with accepting(accept):
            return await run_in_thread(lambda: approve(self._session, submission))

    async def refuse(self, submission: str) -> Outcome:
        """Remove one of `submissions`, or take back its approval, even after the run. There is no transaction."""
        # Imported lazily: loads the training engine.
        from node.api.compute.approving import refuse

        return await run_in_thread(lambda: refuse(self._session, submission))

    async def result(self, task: str) -> TaskResult | None:
        """Return the result of one of this member's tasks, or None while it runs. Unlike `end`, it works remotely."""
        id_ = await self._session.find("task", task)
        (match,) = await self._session.client.query(topics.TASKS, task=id_.hex())
        if match["owner"] != self._session.settings.org:
            raise InvalidArgument(
                Message.of("only the task's owner can get its results; to see its progress, run: {lepton task show}")
            )
        return await run_in_thread(lambda: self.end(id_.hex()))

    async def download(self, task: str, out: Path | str | None = None) -> Path:
        """Save an ended task's `result.json` and output files as a ZIP archive. Returns its path."""
        if (result := await self.result(task)) is None:
            raise InvalidArgument(NOT_ENDED)
        path = Path(out or archive_name(result["task"]))
        with atomic_write(path) as file:
            await run_in_thread(lambda: write_archive(result, self.results(result["task"]), file, with_values=True))
        return path

    async def get(self, task: str) -> Task:
        """Return a task's progress, its runners and the excluded members."""
        id_ = await self._session.find("task", task)
        (match,) = await self._session.client.query(topics.TASKS, task=id_.hex())
        return await run_in_thread(lambda: with_details(self._task_store, match))

    def end(self, task: str) -> TaskResult | None:
        """Return the result of one of this member's tasks, or None while it runs. Needs the full id.

        Raises:
            InvalidArgument: The task was purged.
        """
        id_ = Digest(bytes.fromhex(task))
        self._require_kept(id_)
        return cast("TaskResult | None", self._task_store.end(id_))

    def _require_kept(self, task: Digest) -> None:
        if self._task_store.is_purged(task):
            raise InvalidArgument(
                Message.of(
                    "task {id} was purged, so its inputs, results and logs are gone; run its task file again",
                    id=task.hex()[:12],
                )
            )

    def results(self, task: str) -> Path:
        """Return the path of the per-item results of one of this member's tasks. Needs the full id."""
        return self._task_store.results(Digest(bytes.fromhex(task)))

    async def stop(self, task: str, why: str = "") -> Outcome:
        """Stop one of this member's tasks, keeping the completed results."""
        check_reason(why, REASON_CHARACTERS_MAX)
        return await self._session.submit("tasks", "stop", Stop(await self._session.find("task", task), why))

    def waiting(self, task: str = "", out: Path | str | None = None) -> Sequence[Waiting]:
        """List the results that are held for review because node.toml sets `review` or the data has a budget.

        With `out`, their files are decrypted into that folder, and `files` names those copies.
        """
        ranges = self._ranges(task)
        for held_range in ranges:
            self._task_store.mark_listed(held_range, caller().name)
        return self._results(ranges, None if out is None else Path(out))

    def review(self, task: str, *, release: bool, comment: str = "") -> Sequence[Waiting]:
        """Release a task's held results to the member that submitted it, or withhold them, and return them.

        If the release waits for a second approver, the result is empty. `comment` goes to the audit trail.

        Raises:
            InvalidArgument: `task` doesn't match exactly one task with held results.
        """
        held = self._held(task)
        if not release:
            approvals = FirstApprovals(Folder(self._session.folder))
            approvals.drop(lambda first: first.decision.subject == held[0].task, "the results were withheld")
            for held_range in self._ranges(held[0].task):
                self._task_store.withhold(held_range)
            AuditTrail(Folder(self._session.folder)).record("task-results-withheld", actor=caller(), task=held[0].task)
            return held
        with commenting(comment):
            outcome = self.release(task)
        for message in () if outcome.accepted else (outcome.reason, *outcome.notes):
            self._session.say(message)
        return held if outcome.accepted else []

    def release(self, task: str) -> Outcome:
        """Like `review` with `release`, but returns whether that took effect. There is no transaction."""
        id_ = self._held(task)[0].task
        ranges = self._ranges(id_)
        if any(self._task_store.is_unread(held_range, caller().name) for held_range in ranges):
            raise InvalidArgument(
                Message.of(
                    "another result has arrived since the task's were listed; read it first: {lepton task review} {id}",
                    id=id_[:12],
                )
            )
        store = self._task_store
        content = repr([(held.start, digest_of(store.held_result(held))) for held in ranges])
        terms = (("results", f"{counted(len(ranges), 'result')}, listed with the held results"),)
        decision = Decision(
            kind="task", subject=id_, title=Message.of("results of task {id}", id=id_[:8]), terms=terms, content=content
        )
        sign_off = SignOff(Folder(self._session.folder), self._session.settings.approvals.people)
        if (pending := sign(sign_off, decision)) is not None:
            return pending
        AuditTrail(Folder(self._session.folder)).require("task-results-released", actor=caller(), task=id_)
        sign_off.first_approvals.remove(decision)
        for held_range in ranges:
            store.release(held_range)
        return Outcome(b"", True, 0, True, "", "")

    def _ranges(self, task: str) -> Sequence[RangeId]:
        return [held_range for held_range in self._task_store.waiting() if held_range.task.hex().startswith(task)]

    def _results(self, ranges: Sequence[RangeId], out: Path | None = None) -> Sequence[Waiting]:
        store = self._task_store
        return [Waiting(held_range.task.hex(), to_review(store, held_range, out)) for held_range in ranges]

    def _held(self, task: str) -> Sequence[Waiting]:
        held = self._results(self._ranges(task))
        if not task or not held:
            raise InvalidArgument(
                Message.of("specify one task with results to review; to list them: {lepton task review}")
            )
        # Earlier tasks count too: a member could replace the task that was reviewed by one with a similar id.
        if sum(id_.hex().startswith(task) for id_ in self._task_store.ever_held()) > 1:
            raise InvalidArgument(
                Message.of(
                    "more than one task with {task!r} at the start of its id has had results to review; for the full "
                    "ids: {lepton task review} --json",
                    task=task,
                )
            )
        return held

    async def list(self) -> builtins.list[Task]:
        """List all members' most recent tasks."""
        tasks = await self._session.client.query(topics.TASKS)
        store = self._task_store
        return await run_in_thread(lambda: [with_details(store, task) for task in tasks])


def sharing_of(
    org: str, files: Mapping[Path, int], data: Sequence[str], lenders: Sequence[str] | None, lending: LedgerLending
) -> Sharing:
    """Who receives the files of a task of `org` that names these data sets."""
    if data or lenders is not None:
        named = {data_owner(entry) or org for entry in data} or set(lenders or ())
        others = tuple(sorted(named - {org}))
        return Sharing(files if others else {}, others, is_open=False)
    providers = {entry["org"] for entry in lending["offers"] if not entry["orgs"] or org in entry["orgs"]}
    providers |= {entry["provider"] for entry in lending["leases"] if entry["holder"] == org and entry["provider"]}
    others = tuple(sorted(providers - {org}))
    if files:
        return Sharing({}, (), is_open=False, unused_providers=others)
    return Sharing({}, others, is_open=True)


def _is_visible_letter(char: str) -> bool:
    return char.isalnum() and char not in _BLANK_LETTERS


async def _import_submitting() -> None:
    """On the event loop of a busy daemon, this import can take so long that its peers drop their links."""
    await run_in_thread(lambda: import_module("node.api.compute.submitting"))
