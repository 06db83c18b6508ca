"""A member's task policy: which programs it runs, and how they access its datasets."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Protocol

from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.entries.grant_terms import own_terms
from node.app.consent.entries.task_approvals import approval_for
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.app.tasks.builtin import TASK_PROGRAMS, UNAPPROVED_ON_DATA
from node.app.tasks.builtin.inputs import NO_TRAINING_ON_DATA
from node.app.tasks.model_programs import wrapped_kind
from node.app.tasks.submissions import Submissions
from node.base.messages import Message, has_code, recognize
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import Refusal
from node.engine.tasks.reasons import PROGRAM_NOT_ALLOWED, TASK_REFUSALS
from node.learning.program.catalog import builtin_programs
from node.ledger.contracts import access, sharing, tasks
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Task


class TaskGate(Protocol):
    """What the member's journal says about tasks."""

    def open(self, id_: Digest, data: str, root: Digest) -> Refusal | None:
        """Record that a task reads a version of a data set, unless it may not."""
        ...

    def has_budget(self, data: str) -> bool:
        """Whether a person must review the results on a data set."""
        ...


class OwnDataSets:
    """Implements `DataSets`. Rows are decrypted only to memory."""

    def __init__(
        self,
        rows: ApprovedRows,
        state: StateReader,
        gate: TaskGate,
        record_use: Callable[[Digest, str, int], Awaitable[None]],
    ) -> None:
        self._record_use = record_use
        self._gate = gate
        self._rows = rows
        self._state = state

    @asynccontextmanager
    async def opened(self, task: Digest, key: Digest, data: str) -> AsyncIterator[Path]:
        dataset = sharing.data_set(view(self._state, sharing.NAME), data)
        if dataset is None:
            raise LearnerError(f"{data} is not on the ledger")
        if refusal := self._gate.open(task, data, dataset.commitment):
            raise LearnerError(refusal.value)
        await self._record_use(task, data, dataset.number)
        proposed = tasks.task(view(self._state, tasks.NAME), task)
        # Lepton's own programs take no hints. Any other decodes the file itself.
        is_builtin = proposed is not None and TASK_PROGRAMS.name_of(proposed.terms.program.hex()) is not None
        chosen = SelectedDataSet(data, dataset.number, dataset.commitment)
        try:
            yield await self._rows.choose(key, chosen, as_utf_8=is_builtin)
        finally:
            await self._rows.release(key)

    def has_budget(self, data: str) -> bool:
        return self._gate.has_budget(data)


def program_rule(folder: Folder, state: StateReader) -> Callable[[Digest, Task], str | None]:
    """Return a function that gives the reason to decline a task's program, or None to run it."""
    programs = Programs(folder)

    def allows_programs(grant: Digest) -> bool:
        terms = own_terms(journal_of(folder).read(), grant) or access.grant_terms(state, grant)
        return terms is None or Operation.COMPUTE in terms.operations

    def why_not(id_: Digest, task: Task) -> str | None:
        digest = task.terms.program.hex()
        builtin = _builtin_of(programs, digest)
        if builtin == "train" and task.terms.sources:
            return NO_TRAINING_ON_DATA
        grants = [source.basis for source in task.terms.sources if source.basis is not None]
        if builtin != "statistics" and not all(map(allows_programs, grants)):
            return "The grant allows only statistics: use the `statistics` program, or request a `compute` grant."
        if may_run(programs, digest, on_data=bool(task.terms.sources)):
            return None
        short = id_.hex()[:12]
        return Message.of(
            "The program is not allowed here yet: the operator can review it with {lepton program show} {id} and allow "
            "it with {lepton program allow} {id}.",
            id=short,
        )

    return why_not


def awaiting_allowance(folder: Folder, state: StateReader, org: OrgId) -> Iterator[tuple[Digest, Task]]:
    """Other members' running tasks that this member has declined because it has not allowed their programs."""
    book = view(state, tasks.NAME)
    for id_ in tasks.active(book):
        task = tasks.task(book, id_)
        runner = dict(tasks.runners(book, id_)).get(org)
        if task is None or runner is None or task.owner == org:
            continue
        if not has_code(recognize(runner.declined, TASK_REFUSALS), PROGRAM_NOT_ALLOWED):
            continue
        # The ledger keeps the reason until this member takes an item.
        if not may_run(Programs(folder), task.terms.program.hex(), on_data=bool(task.terms.sources)):
            yield id_, task


def is_forbidden(folder: Folder, task: Task) -> bool:
    """Whether this is a remote user's task whose program is no longer allowed, or whose approval was stopped."""
    journal = journal_of(folder).read()
    approval = approval_for(journal, task.terms.inputs)
    if approval is not None and journal.stop(approval.name) is not None:
        return True
    if not Submissions(folder).is_remote(task.terms.inputs):
        return False
    return not may_run(Programs(folder), task.terms.program.hex(), on_data=bool(task.terms.sources))


def may_run(programs: Programs, digest: str, *, on_data: bool) -> bool:
    """Whether another member or a remote user may run a program here: it is allowed, or needs no approval."""
    builtin = _builtin_of(programs, digest)
    is_exempt = builtin in UNAPPROVED_ON_DATA if on_data else builtin is not None
    if is_exempt or programs.is_digest_allowed(digest):
        return True
    # On data, a wrapper needs what its built-in task needs, in addition to an allowed model program.
    return builtin is not None and programs.is_digest_allowed(TASK_PROGRAMS.digests[builtin][-1])


def _builtin_of(programs: Programs, digest: str) -> str | None:
    """The built-in task that a program is, or that it wraps around a permitted model."""

    def model_sources() -> Iterator[str]:
        yield from builtin_programs().values()
        yield from filter(None, (programs.source_of(path.stem) for path in programs.allowed()))

    return TASK_PROGRAMS.name_of(digest) or wrapped_kind(digest, model_sources())
