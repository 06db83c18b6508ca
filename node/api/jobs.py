"""Training jobs: drafting, proposing, approving, monitoring and stopping."""

import asyncio
import builtins
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from node.api.accepting import takes_accept
from node.api.arguments import check_reason, parse_digest
from node.api.datasets.local_data import registered_purpose
from node.api.errors import InvalidArgument
from node.api.job_draft import Draft
from node.api.reviews.changes import changes_of
from node.api.session import Progress, Session, no_progress, run_in_thread
from node.api.shapes import Job, JobChanges, JobSummary, Outputs, Status
from node.api.training.abandoning import abandon
from node.api.training.approving import Choices, approve_job
from node.api.training.outputs import delete_outputs, list_outputs
from node.app.authoring.files.forecast_job import with_series_defaults
from node.app.authoring.files.jobfile import JobFile, terms_from_file
from node.app.folder.program_files import job_logs
from node.app.folder.settings import Folder
from node.base.findings.acceptance import ACCEPTED, require_accepted
from node.base.read_hints import code_hints, header_hints
from node.edge.rpc import Outcome
from node.ledger.contracts import training
from node.ledger.contracts.training.types import REASON_CHARACTERS_MAX

if TYPE_CHECKING:
    # Imported lazily: it loads torch.
    from node.learning.evaluation.dry_run import Trial

ACTIVE = ("proposed", "preparing", "training")
WATCH_INTERVAL_S = 0.5


@dataclass(frozen=True, slots=True)
class Tried:
    """The result of a local-only dry run."""

    terms: training.JobTerms
    trial: "Trial"
    secure: bool | Literal["auto"] = False
    """Whether updates would be masked; "auto" if that depends on the network."""
    minimum: int | None = None
    """The job's `minimum`; None if it depends on the network."""
    bits: int = 32
    """The width of an update's values, in the smallest network that suits the job."""


class Jobs:
    """Federated training jobs.

    Methods identify a job by its id or a unique prefix, and raise `InvalidArgument` unless exactly one matches.

    Example::

        proposed = await member.jobs.propose("job.toml", rounds=10)
        await member.jobs.approve(proposed.id, "data/train.csv")
        async for job, status in member.jobs.watch(proposed.id):
            print(job["training_round"], status["loss"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> builtins.list[JobSummary]:
        """List the 200 most recent jobs, newest first."""
        return await self._session.client.jobs()

    async def get(self, job: str) -> Job:
        """Return a job with its recipe (columns, model and training settings) and its metrics (`figures`).

        `protections` says which protections it has and what the other members learn.
        """
        details = await self._session.client.job(await self._session.find("job", job))
        evaluation = details.get("evaluation")
        if evaluation is None or not evaluation["can_fetch"]:
            return details
        # Imported lazily: loads the training engine.
        from node.api.training.evaluations import with_scores

        return await with_scores(self._session, details)

    async def watch(self, job: str) -> AsyncIterator[tuple[Job, Status]]:
        """Yield the job and this member's status twice a second until the job ends."""
        id_ = (await self.get(job))["id"]
        while True:
            details, status = await self.get(id_), await self._session.client.status()
            yield details, status
            if details["state"] not in ACTIVE:
                return
            await asyncio.sleep(WATCH_INTERVAL_S)

    @takes_accept
    async def draft(
        self,
        table: Path | str | None = None,
        *,
        label: str,
        event: str | None = None,
        model: str | None = None,
        group: str | None = None,
        time: str | None = None,
        horizon: str | float | None = None,
        known: Sequence[str] = (),
        naive: str | None = None,
        smallest_unit: float | None = None,
        schema: str = "",
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        accept_header: bool = False,
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Draft:
        """Draft a job without publishing it. Save `draft.text(...)` to a file, edit it, then propose it.

        Args:
            table: The file, or the name of a data set in the vault, from which to infer the columns.
            label: The column to predict.
            event: For a Cox survival model, the column that is 1 (event) or 0 (censored). `label` is then the time.
            model: `"linear"`, or `"trees"` for boosted trees. Default: a linear model or an MLP, by the table's size.
            group: The column that names each row's machine, sensor or person. Whole groups are held out.
            time: The column of dates, or the counter, by which history features are computed.
            horizon: How far ahead to forecast, such as `"24h"`, or a number for a counter. Needs `time`.
            known: The columns that are known in advance, which a forecast doesn't lag.
            naive: The rule that a forecast corrects: `"last"`, or one like `"seasonal=7d"` or `"mean=28d"`.
            smallest_unit: The label's smallest change. Both are chosen from the rows, except for a private job.
            schema: A schema file or registered schema, used if `table` is None.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            missing: `COLUMN=CODE` for missing-value codes that only this table has. They stay out of the job.
            real: `COLUMN=VALUE` for real values that look like such codes.
            accept_header: Accept column names that resemble the rows.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            progress: Called with the bytes read and the total.
        """
        # Imported lazily: loads pyarrow.
        from node.api.training.drafts import draft_job
        from node.app.authoring.drafts.series import SeriesOptions

        if table is None and (missing or real):
            raise InvalidArgument("missing codes and real values describe a table; a draft from a schema has none")
        hints = (*read_as, *code_hints(missing, real), *header_hints(accept_header))
        series = SeriesOptions(group, time, horizon, [known] if isinstance(known, str) else known, naive, smallest_unit)
        source, drafted = await draft_job(self._session, table, schema, label, event, model, series, hints, progress)
        require_accepted(drafted.notes)
        purpose = await run_in_thread(lambda: registered_purpose(self._session, table))
        return Draft(source, drafted, ACCEPTED.get(), purpose)

    @takes_accept
    async def try_out(
        self,
        file: Path | str,
        data: Path | str,
        *,
        rounds: int | None = None,
        outputs: Path | str | None = None,
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        read_as: Sequence[str] = (),
        environment: Path | str = "",
        site_arguments: Sequence[str] = (),
        accept: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Tried:
        """Dry-run a job on local data, to see its metrics and what it would send to other members.

        Args:
            file: The job file.
            data: The training data: a path, or the name of a table in the vault. About a quarter is held out for
                evaluation, by group or time if the job says so.
            rounds: Overrides the file's number of rounds.
            outputs: A new or empty folder in which to keep the files that a program writes.
            missing: As in `approve`. A suspected code that is not declared gives a note.
            real: As in `approve`.
            read_as: As in `approve`.
            environment: The virtual environment for a program: its folder, or its name in node.toml.
            site_arguments: As in `approve`.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            progress: Called with the rounds completed and the total.
        """
        # Imported lazily: loads torch.
        from node.api.training.dry_runs import dry_run

        file = Path(file)
        job = JobFile.read(file, warn=self._session.report, rounds=rounds)
        job = job.model_copy(update={"recipe": with_series_defaults(job.recipe)})
        terms, proposal = job.terms(file), job.check(file)
        hints = (*read_as, *code_hints(missing, real))
        trial = await dry_run(
            self._session,
            file,
            job,
            terms,
            data,
            hints=hints,
            outputs=outputs,
            environment=environment,
            site_arguments=site_arguments,
            progress=progress,
        )
        secure = proposal.aggregation.secure and (bool(terms.participants) or job.aggregation.secure)
        minimum = proposal.terms.minimum if terms.participants or job.minimum else None
        return Tried(terms, trial, secure, minimum, proposal.bits_for(trial.update_values))

    def read(self, file: Path | str, *, rounds: int | None = None) -> training.JobTerms:
        """Parse a job file. Raises `JobFileError` or `LearnerError` if the job is invalid."""
        return terms_from_file(Path(file), rounds=rounds, warn=self._session.say)

    @takes_accept
    async def propose(
        self,
        file: Path | str,
        *,
        rounds: int | None = None,
        participants: Sequence[str] = (),
        minimum: int | None = None,
        deadline_ms: int | None = None,
        patience: int | None = None,
        start_with: int | None = None,
        environment: Path | str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a job. The file's contents, except comments, become permanently visible to all members.

        Keyword arguments override the file; see docs/reference/job-file.md.

        Args:
            file: The job file, in TOML or JSON.
            rounds: The number of training rounds, or for trees, of boosting rounds.
            participants: The organisations that train.
            minimum: The minimum number of contributors to a round.
            deadline_ms: How long a round waits for progress.
            patience: Stop early after this many rounds without improvement.
            start_with: The number of approvals with which `start` may be called.
            environment: As in `try_out`. It builds a program's initial model, and is no part of the job.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Returns:
            The outcome, whose `id` is the job's id. Its `notes` say if a setting rules out masks.

        Raises:
            JobFileError: The job file is invalid.
        """
        # Imported lazily: loads the training engine.
        from node.api.training.proposals import propose_file

        job = JobFile.read(
            Path(file),
            warn=self._session.report,
            rounds=rounds,
            participants=participants,
            minimum=minimum,
            deadline_ms=deadline_ms,
            patience=patience,
            start_with=start_with,
        )
        return await propose_file(self._session, job, Path(file), environment)

    @takes_accept
    async def propose_prepared(
        self,
        job: Mapping[str, Any],
        start: Path | None = None,
        files: Sequence[Path] = (),
        *,
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a job that was prepared on another machine, as a remote client's `propose` does.

        It opens no file that `job` names, and neither runs the job's program nor allowlists it.

        Args:
            job: The job file as a JSON object, with a program's `source` instead of its `file`.
            start: A program's initial parameters, as float32 tensors in safetensors format.
            files: The extra files that the job shares, in any order.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: loads the training engine.
        from node.api.training.proposals import receive

        return await receive(self._session, job, start, files)

    @takes_accept
    async def propose_again(self, job: str, *, without: Sequence[str] = (), accept: Sequence[str] = ()) -> Outcome:
        """Propose this member's refused or withdrawn job again, with the same terms.

        It must share no files, and send no model to a member that took no part in training it, as an evaluation does.
        A program must be allowed here. It runs to build its initial model again, which needs an admin.

        Args:
            job: The job. All participants must approve the new one, also those that had approved this one.
            without: Participants to leave out, such as the one that refused.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: loads the training engine.
        from node.api.training.repeated_proposals import propose_again

        return await propose_again(self._session, await self.get(job), without)

    @takes_accept
    async def continue_from(
        self,
        job: str,
        *,
        rounds: int | None = None,
        participants: Sequence[str] = (),
        without: Sequence[str] = (),
        settings: Mapping[str, Any] | Sequence[str] = (),
        arguments: Sequence[str] = (),
        script: Path | str | None = None,
        program: Path | str | None = None,
        data: Path | str | None = None,
        files: Sequence[Path | str] = (),
        environment: Path | str = "",
        resume_schedule: bool = False,
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a job that trains a finished job's model further. A private job pays its privacy cost again.

        Args:
            job: The finished job. The new one has its terms, except for the changes below.
            rounds: The number of further rounds, or for trees, of boosting rounds.
            participants: Members to add, who receive the model.
            without: Participants to leave out. Another member that left the job must be in one of the two.
            settings: New values for fields of the job file, such as `{"aggregation.momentum": 0.5}`, or `FIELD=VALUE`.
            arguments: Options for the script, such as `["--lr", "0.01"]`. Its other arguments stay.
            script: A new version of the training script. It runs here up to its loop, without a sandbox.
            program: A new version of a custom program: a file or a folder.
            data: Your data, with which a changed script is tried.
            files: With `script`, further or changed files to send to all participants.
            environment: As in `try_out`.
            resume_schedule: Go on with the learning-rate schedule. By default, it starts again over the new rounds.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: loads the training engine.
        from node.api.training.continuation_options import Changes
        from node.api.training.continuations import propose_continuation

        changes = Changes.of(settings, arguments, script, program, data, files, environment)
        return await propose_continuation(
            self._session, await self.get(job), rounds, participants, without, changes, resume_schedule=resume_schedule
        )

    @takes_accept
    async def evaluate(
        self,
        model: Path | str,
        participants: Sequence[str],
        *,
        metrics: Sequence[str] = (),
        purpose: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a job that scores a finished model on other members' data, without training.

        Once all participants have approved it and it is done, `get` has the scores in `evaluation`.

        Args:
            model: A job's id, `JOB/ROUND`, or the path of a model file.
            participants: The members that score the model. They receive it, and need not have trained it.
            metrics: Up to 16 names. Defaults to the built-in metrics, and those that the model's job named.
            purpose: Defaults to the purpose of the model's job.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: loads the training engine.
        from node.api.training.evaluations import propose_evaluation

        return await propose_evaluation(self._session, model, participants, metrics, purpose)

    async def changes(self, job: str) -> JobChanges:
        """Return how a continued job differs from the one approved here. See docs/continuation-review.md."""
        return await changes_of(self._session, await self._session.find("job", job))

    async def approve(
        self,
        job: str,
        data: Path | str = "",
        *,
        data_set: str = "",
        basis: str = "",
        accept: Sequence[str] = (),
        accept_range: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        read_as: Sequence[str] = (),
        unit: str = "",
        environment: str = "",
        site_arguments: Sequence[str] = (),
        comment: str = "",
        ask: bool = False,
    ) -> Outcome:
        """Approve a job and select the data to train on. The rows stay with this member.

        Extra files that the proposer shares are downloaded first. `missing`, `real` and `read_as` stay with this
        member too. Without any, those of an earlier approval of this job, or of the job that it continues, are kept if
        the data has the same name.

        Args:
            job: The job's id or a unique prefix.
            data: A file or folder to train on. A table outside the member's folder is first encrypted into the vault,
                or copied unencrypted to `data/` if the vault cannot hold it, as on macOS.
            data_set: A data set in the vault to train on, instead of `data`.
            basis: The id of the grant for another member's data set. Defaults to any valid grant.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            accept_range: Names of columns to allow even though most of their values are outside the job's range.
            missing: Codes that mean missing in this member's table, each as `COLUMN=CODE`.
            real: Values that only look like such codes, each as `COLUMN=VALUE`.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            unit: The privacy unit of another member's job, to confirm that it identifies a person in this data.
                Required unless the data set's privacy budget or `[egress]` names it.
            environment: The virtual environment for the job's program, by its name in node.toml. Default: Lepton's own.
            site_arguments: Values for those arguments of a script that the job lets each site set, each as
                `NAME=VALUE`, such as `batch-size=8`. They stay with this member.
            comment: A comment for this member's audit trail and its second approver.
            ask: Whether to call `confirm` first, with the job's review.

        Raises:
            InvalidArgument: Both or neither of `data` and `data_set` were given, or `basis` without `data_set`.
            DaemonRefused: The data doesn't match the job or has a suspected missing code, or the job is not awaiting
                this member's approval.
        """
        hints = (*read_as, *code_hints(missing, real))
        choices = Choices(data, data_set, basis, accept_range, hints, unit, environment, site_arguments)
        return await approve_job(self._session, job, choices, accept=accept, comment=comment, ask=ask)

    async def logs(self, job: str) -> Sequence[str]:
        """Return the lines that the job's program printed on this member, each with its time and round."""
        id_ = await self._session.find("job", job)
        return await run_in_thread(lambda: job_logs(Folder(self._session.folder)).read(id_.hex()))

    async def outputs(self, job: str) -> Outputs:
        """List the files in the job's output folder on this member. See docs/debugging.md."""
        return await list_outputs(self._session, job)

    async def delete_outputs(self, job: str) -> Outputs:
        """Delete the files in the job's output folder, after confirmation. Returns what was deleted."""
        return await delete_outputs(self._session, job)

    async def refuse(self, job: str, why: str) -> Outcome:
        """Refuse a proposed job, which ends it. All members can read `why`."""
        check_reason(why, REASON_CHARACTERS_MAX)
        return await self._session.submit(
            "training", "refuse", training.Refuse(await self._session.find("job", job), why)
        )

    async def withdraw(self, job: str) -> Outcome:
        """Withdraw a job that this member proposed and that is still awaiting approvals."""
        return await self._session.submit(
            "training", "withdraw", training.Withdraw(await self._session.find("job", job))
        )

    async def start(self, job: str) -> Outcome:
        """Start a job that this member proposed, without the participants that have not approved it.

        The job's terms must allow this with `start_with`.
        """
        session, details = self._session, await self.get(job)
        return await session.submit("training", "start", training.Start(parse_digest(details["id"], "job")))

    async def stop(self, job: str) -> Outcome:
        """Stop a running job that this member proposed. Its result is the best model so far.

        A tree job ends after a few more sums of all participants. Stopping it again changes nothing.
        """
        return await self._session.submit("training", "stop", training.Stop(await self._session.find("job", job)))

    async def abandon(self, job: str) -> Outcome:
        """Give up the trees of a job that is stopping, after confirmation. The job fails, and has no model."""
        return await abandon(self._session, await self.get(job))

    async def leave(self, job: str, why: str = "", *, with_derived: bool = False) -> Outcome:
        """Leave a running job. This member's earlier updates remain in the model.

        `with_derived` also stops the same members' use of the data sets that are derived from its data.
        """
        # Imported lazily: it loads every contract.
        from node.api.oversight.stopping import take_back

        check_reason(why, REASON_CHARACTERS_MAX)
        call = training.Leave(await self._session.find("job", job), why)
        return await take_back(self._session, "training", "leave", call, with_derived=with_derived)
