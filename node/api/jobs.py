"""Training jobs: propose, approve, follow and end them."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, cast

from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, accepted, run_in_thread, unseen
from node.api.shapes import Job, JobSummary, Status
from node.api.tables import find_schema
from node.app.folder.settings import Folder
from node.app.formats.jobfile import proposal, proposing, terms_from_file
from node.app.tasks.allowlist import own_learner
from node.learning.spec.recipe import program_in
from node.ledger.contracts import training
from node.operator import Outcome

if TYPE_CHECKING:
    # Imported where they are used: they load pyarrow and torch.
    from node.app.jobs.draft import JobDraft
    from node.learning.evaluation.dry_run import Trial

ACTIVE = ("proposed", "preparing", "training")
WATCH_INTERVAL_S = 0.5


@dataclass(frozen=True, slots=True)
class Draft:
    """A job that rows or a schema suggest."""

    source: str
    job: "JobDraft"

    def text(self, file: Path | str, *, name: str = "", purpose: str = "") -> str:
        """The job file as TOML, for a person to read and edit. It is to be written to `file`."""
        label = self.job.label.name
        return self.job.text(
            source=self.source,
            out=str(file),
            name=name or f"Predict {label}",
            purpose=purpose or f"to predict {label}",
        )


@dataclass(frozen=True, slots=True)
class Tried:
    """A job that was trained on this member's rows alone."""

    terms: training.JobTerms
    trial: "Trial"


class Jobs:
    """The network's training jobs. A job is named by its id, or by the first digits of it."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> list[JobSummary]:
        """The newest 200 jobs, newest first."""
        return cast("list[JobSummary]", await self._session.client.jobs())

    async def get(self, job: str) -> Job:
        """One job, with its recipe and the figures of its models."""
        (found,) = await self._session.client.jobs(await self._session.find("job", job))
        return cast(Job, found)

    async def watch(self, job: str) -> AsyncIterator[tuple[Job, Status]]:
        """The job with this member's status, twice a second, until it has ended."""
        id_ = (await self.get(job))["id"]
        while True:
            found, status = await self.get(id_), await self._session.client.status()
            yield found, cast(Status, status)
            if found["state"] not in ACTIVE:
                return
            await asyncio.sleep(WATCH_INTERVAL_S)

    async def draft(
        self,
        table: Path | str | None = None,
        *,
        label: str,
        schema: str = "",
        read_as: Sequence[str] = (),
        progress: Progress = unseen,
    ) -> Draft:
        """Draft a job that predicts the column `label`, from rows or from a schema. Nothing is published.

        Write `draft.text(...)` to a file, edit it, and propose it.
        """
        # Imported where it is used: it loads pyarrow.
        from node.app.jobs.draft import draft_from_rows, draft_from_schema

        if table is None:
            source, columns = await find_schema(self._session, schema)
            return Draft(source, draft_from_schema(source, columns, label))
        path = Path(table)
        size = await run_in_thread(lambda: path.stat().st_size)
        drafted = await run_in_thread(
            lambda: draft_from_rows(path, label, read_as=read_as, progress=lambda done: progress(done, size))
        )
        progress(size, size)
        return Draft(path.name, drafted)

    async def try_out(
        self, file: Path | str, data: Path | str, *, rounds: int | None = None, progress: Progress = unseen
    ) -> Tried:
        """Train a job on `data` alone, as it will be trained, and see what it reaches and what would leave.

        Every fourth row is held out for the figures. `progress` is told of training rounds.
        """
        # Imported where they are used: they load torch.
        from node.learning.evaluation.dry_run import try_job
        from node.learning.worker import one_shot

        file, data, session = Path(file), Path(data), self._session
        terms = self.read(file, rounds=rounds)

        def show(done: int) -> None:
            progress(done, terms.rounds)

        if program_in(terms.recipe) is None:
            return Tried(terms, await run_in_thread(lambda: try_job(terms.recipe, data, terms.rounds, show)))
        learner = own_learner(session.folder, file.parent)
        return Tried(
            terms, await run_in_thread(lambda: one_shot.try_program(learner, terms.recipe, data, terms.rounds, show))
        )

    def read(self, file: Path | str, *, rounds: int | None = None) -> training.JobTerms:
        """The terms in a job file. Raises `JobFileError`, `LearnerError` for what cannot be proposed."""
        return terms_from_file(
            Path(file),
            rounds=rounds,
            participants=(),
            minimum=None,
            count=1,
            deadline_ms=None,
            warn=self._session.say,
        )

    async def propose(
        self,
        file: Path | str,
        *,
        rounds: int | None = None,
        participants: Sequence[str] = (),
        minimum: int | None = None,
        deadline_ms: int | None = None,
        patience: int | None = None,
    ) -> Outcome:
        """Propose the job that a TOML or JSON file describes. Arguments win over the file; docs/settings.md has both.

        The outcome's `id` is the job's. All members see for ever what the file says, but not its comments.
        """
        file, session = Path(file), self._session
        count = len(participants) or len((await session.client.status())["peers"]) + 1
        terms = terms_from_file(
            file,
            rounds=rounds,
            participants=participants,
            minimum=minimum,
            count=count,
            deadline_ms=deadline_ms,
            warn=session.say,
        )
        if program_in(terms.recipe) is not None:
            # It loads torch.
            from node.app.jobs.proposal import ready_to_propose

            plain = terms
            terms = await run_in_thread(lambda: ready_to_propose(plain, Folder(session.folder), file.parent))
        return await session.send("training", *proposal(file, terms, patience))

    async def continue_from(self, job: str, *, rounds: int | None = None) -> Outcome:
        """Propose a new job that trains on from the model of one that has ended, with the same terms."""
        # Imported where it is used: it loads the training engine.
        from node.app.jobs.continuation import continued

        found = await self.get(job)
        terms = continued(found, Folder(self._session.folder), rounds)
        return await self._session.send("training", *proposing(terms, found["patience"]))

    async def approve(
        self,
        job: str,
        data: Path | str = "",
        *,
        data_set: str = "",
        basis: str = "",
        accept_range: Sequence[str] = (),
    ) -> Outcome:
        """Take part in a job with a file, or with a data set of the vault. The rows stay with this member.

        A table outside the member's folder is first encrypted into its vault. `basis` is the id of the granted request
        that lets this member use another's data set; by default one that stands. `accept_range` names columns that are
        right although most of their values lie outside the job's range.
        """
        if bool(data) == bool(data_set):
            raise InvalidArgument("say what to train on: a file (--data FILE), or a data set (--dataset NAME)")
        if basis and not data_set:
            raise InvalidArgument("a file needs no request: --basis belongs to --dataset")
        # Imported where it is used: it loads pyarrow.
        from node.app.folder.data_import import needs_vault, readable_rows

        session = self._session
        id_ = await session.find("job", job)
        using = parse_digest(basis, "request") if basis else b""
        named = session.full_name(data_set) if data_set else ""
        with ExitStack() as stack:
            vaults = [await session.vault()] if needs_vault(session.folder, str(data)) else []
            readable = readable_rows(session.folder, str(data), session.say, lambda: vaults[0])
            rows = await run_in_thread(lambda: stack.enter_context(readable))
            return accepted(
                await session.client.approve(
                    id_, rows.file, data_set=named or rows.data_set, basis=using, accept_range=accept_range
                )
            )

    async def refuse(self, job: str, why: str) -> Outcome:
        """Refuse a proposed job; it ends. The others can read `why`."""
        return await self._session.submit(
            "training", "refuse", training.Refuse(await self._session.find("job", job), why)
        )

    async def withdraw(self, job: str) -> Outcome:
        """Take back a job that this member proposed and that not all have approved."""
        return await self._session.submit(
            "training", "withdraw", training.Withdraw(await self._session.find("job", job))
        )

    async def stop(self, job: str) -> Outcome:
        """End a job that this member proposed and that has begun. Its result is the best model so far."""
        return await self._session.submit("training", "stop", training.Stop(await self._session.find("job", job)))

    async def leave(self, job: str, why: str = "") -> Outcome:
        """Take no part any more in a job that has begun. What this member's rows gave to the model stays in it."""
        return await self._session.submit(
            "training", "leave", training.Leave(await self._session.find("job", job), why)
        )
