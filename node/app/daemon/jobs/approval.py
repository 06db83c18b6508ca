"""Prepares job approvals: selects this member's training data and validates it against the job."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.datasets.beneficiaries import beneficiary_notes, model_notes, why_model_withheld
from node.app.consent.datasets.derived_schemas import SourceSchemas
from node.app.consent.datasets.exclusions import zeroed_hints
from node.app.consent.datasets.privacy_checks import why_inconsistent
from node.app.consent.datasets.unit_checks import UnitFindings, check_units
from node.app.consent.entries.approvals import RunOptions, approval_in
from node.app.consent.entries.reapprovals import why_other_data
from node.app.consent.entries.shown import ADOPTED, Shown
from node.app.consent.entries.stops import own_proposal
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.decisions import data_decision, record_confirmation
from node.app.consent.lifecycle.environments import JobEnvironments
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import keep_approval, read_selection
from node.app.daemon.data_choice import DataChooser, split_version
from node.app.daemon.jobs import refusals
from node.app.daemon.jobs.changes import hand_over_state, job_changes
from node.app.daemon.jobs.run_options import run_options
from node.app.daemon.jobs.space import space_notes, why_no_space
from node.app.daemon.queries.evaluations import approval_notes
from node.app.daemon.queries.privacy import charge_summary
from node.app.daemon.read_hints import Hints, choose_hints
from node.app.folder.commitments import SALT_BYTES, FileCommitment, commit_data
from node.app.folder.program_files import job_logs, job_outputs
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.jobs.masks import mask_findings
from node.app.jobs.partitions import partition_notes
from node.app.jobs.terms import site_argument_notes
from node.app.tasks.allowlist import ProgramRefused, Programs
from node.base.findings.acceptance import ACCEPTED, stop_message, unaccepted
from node.base.message_layouts import pack, unpack
from node.base.messages import Message
from node.base.ml.ports import DeviceError, Learner, LearnerError, Statistics
from node.base.ports import Entropy, StateReader
from node.base.read_hints import ZEROED, as_options, without_cellwise
from node.base.sandbox.data_folder import DataFolderError
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.egress import NO_LIMITS, EgressPolicy
from node.edge.rpc import OperatorRefusal
from node.edge.rpc.change_shapes import JobChanges
from node.edge.vault import Vault
from node.engine.training.algorithms import algorithm_of
from node.engine.training.egress import growth_warnings, why_forbidden
from node.engine.training.files import MODELS_KEPT
from node.engine.training.short_ids import twin_of
from node.engine.training.sitting_out import leave_notes, pause_notes
from node.learning.data.range_errors import range_findings
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import delta_warnings
from node.ledger.contracts import privacy, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import Approve, JobState, JobView

DASK_NOTE = Message.finding(
    "job-on-dask", "this job runs on your Dask cluster, whose scheduler and worker see your rows"
)
EARLIER_OUTPUTS_NOTE = Message.finding(
    "earlier-outputs-deleted", "deleted the files that the program wrote during an earlier attempt to approve this job"
)


@dataclass(frozen=True, slots=True)
class PreparedApproval:
    """An approval that is ready to submit."""

    approve: Approve
    notes: tuple[str, ...]
    """Notes on the data for this member's operator."""


class Approvals:
    """Prepares one member's approvals. Methods raise `OperatorRefusal`."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        learner: Learner,
        rows: ApprovedRows,
        vault: Callable[[], Vault],
        entropy: Entropy,
        egress: EgressPolicy = NO_LIMITS,
        *,
        trains_on_dask: bool = False,
        sign_off: SignOff | None = None,
        environments: JobEnvironments | None = None,
        layout_warnings: Callable[[Digest], Sequence[str]] = lambda _job: (),
        models_kept: int = MODELS_KEPT,
    ) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._learner = learner
        self._rows = rows
        self._vault = vault
        self._chooser = DataChooser(org, folder, state, vault)
        self._entropy = entropy
        self._egress = egress
        self._programs = Programs(folder)
        self._sign_off = sign_off or SignOff(folder, people=1)
        self._environments = environments or JobEnvironments(folder)
        self._layout_warnings = layout_warnings
        self._models_kept = models_kept
        self._placement = (DASK_NOTE,) if trains_on_dask else ()
        self._attempts: set[Digest] = set()
        """The jobs whose data is being checked."""

    def require_proposed(self, job: JobView) -> None:
        """Reject the approval of a job that has started or ended, unless it confirms the one on the ledger."""
        if job.state is JobState.PROPOSED or self._rows.is_unconfirmed(job.id):
            return
        raise OperatorRefusal(refusals.not_proposed(job, self._org))

    async def with_file(
        self,
        job: JobView,
        data: str,
        read_as: Sequence[str] = (),
        unit: str = "",
        environment: str = "",
        site_arguments: Sequence[str] = (),
    ) -> PreparedApproval:
        """Prepare an approval that trains on a file or folder in the member's folder."""
        self._require_not_approved(job)
        self._require_acceptable(job)
        run = run_options(job, environment, site_arguments)
        self._require_confirmed_unit(job, unit, None)
        data = self._chooser.name(data)
        path = self._chooser.file(data)
        await asyncio.to_thread(self._sign_off.begin_review, "job", job.id.hex(), data)
        await self._require_no_bypass(path, ())
        hints = await self._hints(job, data, read_as)
        async with self._attempt(job, run) as deleted:
            committed = await asyncio.to_thread(self._commit, job, path, data, hints)
            sign_off = partial(self._require_people, job, path, committed, b"", hints, run)
            statistics = await self._statistics(job, path, data, hints, deleted, sign_off, run)
            if await asyncio.to_thread(commit_data, path, data, committed.salt) != committed:
                raise OperatorRefusal(
                    Message.of("{data} changed while it was checked; approve the job again", data=data)
                )
            committed = replace(committed, notes=tuple(map(pack, statistics.notes)), read_as=hints.read_as)
            approve = Approve(job.id, committed.commitment, statistics.rows)
            await asyncio.to_thread(self._keep, job, approve, committed, run)
        charge = self._charge(job, "")
        return PreparedApproval(approve, self._notes(job, statistics, charge))

    async def with_data_set(
        self,
        job: JobView,
        data: str,
        basis: bytes,
        read_as: Sequence[str] = (),
        unit: str = "",
        environment: str = "",
        site_arguments: Sequence[str] = (),
    ) -> PreparedApproval:
        """Prepare an approval that trains on the latest version of a data set in the vault.

        If `basis` is empty, any grant that permits training is used. For an unregistered data set of this member, only
        the fingerprint goes on the ledger.
        """
        self._require_not_approved(job)
        self._require_acceptable(job)
        run = run_options(job, environment, site_arguments)
        number = None
        if approval_in(job, self._org) is not None:
            # A repeated approval may need an earlier version. A person names it, never the ledger.
            data, number = split_version(data)
        charge = self._charge(job, data)
        self._require_confirmed_unit(job, unit, self._budgeted_unit(data))
        selection, used = await self._chooser.data_set(data, basis, job.terms.purpose, number, job.beneficiaries)
        units = self._check_units(job, selection)
        if units.problems:
            raise OperatorRefusal(Message("\n").join(units.problems))
        await asyncio.to_thread(self._sign_off.begin_review, "job", job.id.hex(), data)
        hints = await self._hints(job, selection, read_as)
        outdated = self._chooser.outdated_notes(selection.data, is_approved=approval_in(job, self._org) is not None)
        selection = replace(selection, is_opaque=JobSpec.of(job).loads_data, read_as=hints.read_as)
        root = selection.root
        assert root is not None
        async with self._attempt(job, run) as deleted:
            try:
                path = await self._rows.choose(job.id, selection)
                await self._require_no_bypass(path, (data,))
                if job.privacy_cost is not None:
                    zeroed = await asyncio.to_thread(
                        zeroed_hints, self._vault(), data, path, job.privacy_unit, hints.read_as
                    )
                    hints = replace(hints, read_as=(*hints.read_as, *zeroed))
                    selection = replace(selection, read_as=hints.read_as)
                grant = next((each.basis for each in used if each.basis), b"")
                sign_off = partial(self._require_people, job, path, selection, grant, hints, run)
                notes = (*beneficiary_notes(self._state, used, job.beneficiaries), *units.warnings, *outdated, *deleted)
                statistics = await self._statistics(job, path, data, hints, notes, sign_off, run)
                approve = Approve(job.id, root, statistics.rows, used)
                await asyncio.to_thread(
                    self._keep, job, approve, replace(selection, notes=tuple(map(pack, statistics.notes))), run
                )
            except BaseException:
                await self._rows.release(job.id)
                raise
            self._rows.await_start(job.id)
        return PreparedApproval(approve, self._notes(job, statistics, charge))

    async def data_set_notes(self, job: JobView, data: str, basis: bytes) -> list[str]:
        """The warnings of `with_data_set` about grants, units and sources. It reads no rows."""
        data, number = split_version(data)
        selection, used = await self._chooser.data_set(data, basis, job.terms.purpose, number, job.beneficiaries)
        notes = [*beneficiary_notes(self._state, used, job.beneficiaries), *self._check_units(job, selection).warnings]
        return notes + self._chooser.outdated_notes(selection.data, is_approved=approval_in(job, self._org) is not None)

    async def changes(self, job: JobView) -> JobChanges:
        """How a continued job differs from the one that this member approved."""
        try:
            return await job_changes(self._folder, self._state, job)
        except OSError as error:
            raise OperatorRefusal(f"cannot compare the job with the one that it continues: {error}") from error

    def _check_units(self, job: JobView, selection: SelectedDataSet) -> UnitFindings:
        schemas = SourceSchemas(self._state, journal_of(self._folder).read().lineage)
        spec = JobSpec.of(job)
        approvals = [approval for approval in job.approvals if approval.org != self._org]
        if spec.evaluation is not None and spec.evaluation.job is not None:
            # A model expects the units that it was trained on.
            trained = training.job(view(self._state, training.CONTRACT), Digest(bytes.fromhex(spec.evaluation.job)))
            approvals += () if trained is None else trained.approvals
        others = [used for approval in approvals for used in approval.used]
        return check_units(schemas, selection, job.name, spec.units, others)

    def notes(self, job: JobView) -> tuple[str, ...]:
        """Return the data notes, why the job is paused or has failed, and what speaks against approving it."""
        return (*self._data_notes(job), *pause_notes(job, self._org), *leave_notes(job))

    def _data_notes(self, job: JobView) -> tuple[str, ...]:
        approved = next((approval.data for approval in job.approvals if approval.org == self._org), None)
        if approved is None:
            if job.state is not JobState.PROPOSED or self._org not in job.terms.participants:
                return ()
            why = self._why_not(job)
            warnings = (why,) if why else (*growth_warnings(self._egress, job), *space_notes(job, self._models_kept))
            return (*warnings, *self._terms_findings(job), *model_notes(self._state, job))
        selection = read_selection(self._folder, job.id, approved)
        return () if selection is None else (*self._layout_warnings(job.id), *map(unpack, selection.notes))

    def _terms_findings(self, job: JobView) -> tuple[str, ...]:
        """What follows from the ledger alone, and is therefore known before any row is read."""
        return (*mask_findings(job), *partition_notes(self._state, job, self._org))

    def _charge(self, job: JobView, data: str) -> str:
        """The ledger has already charged an approval that it shows."""
        if approval_in(job, self._org) is not None:
            return ""
        return charge_summary(self._state, job, data, self._org)

    def _keep(
        self, job: JobView, approve: Approve, selection: FileCommitment | SelectedDataSet, run: RunOptions
    ) -> None:
        """Blocking. Raises `LearnerError`, `OSError`."""
        if (own := approval_in(job, self._org)) is not None:
            if why := why_other_data(own, approve):
                raise OperatorRefusal(why)
            record_confirmation(self._folder, self._sign_off, job, selection)
        keep_approval(self._folder, self._org, job, selection, run=run)

    def _require_not_approved(self, job: JobView) -> None:
        """Reject a second approval. The ledger would too, but only after we had overwritten the first one's record."""
        self._sign_off.require_not_proposer(job.id.hex())
        if approval_in(job, self._org) is not None and not self._rows.is_unconfirmed(job.id):
            raise OperatorRefusal(refusals.APPROVED_ALREADY)

    def _require_acceptable(self, job: JobView) -> None:
        """Reject a job that shares its short id, misstates its privacy or metric, or exceeds this member's limits."""
        if (twin := twin_of(self._state, job.id)) is not None:
            raise OperatorRefusal(refusals.shared_short_id(twin))
        if (why := why_inconsistent(job) or self._why_not(job)) is not None:
            raise OperatorRefusal(why)

    def _budgeted_unit(self, data: str) -> str | None:
        """The unit of a data set's budget. For this member's own data, only one that its people have set."""
        if data_owner(data) != self._org:
            return privacy.unit_of(self._state, data)
        budget = journal_of(self._folder).read().budget(data)
        return None if budget is None or budget.terms == ADOPTED else budget.unit

    def _require_confirmed_unit(self, job: JobView, given: str, budgeted: str | None) -> None:
        """The approval publishes the exact number of a unit's values, so another member must not choose it alone."""
        unit = job.privacy_unit
        if given and given != unit:
            raise OperatorRefusal(refusals.other_unit(unit, given))
        is_own = journal_of(self._folder).read().release(own_proposal(job.id).slot) is not None
        if unit is not None and not is_own and unit not in (given, budgeted, self._egress.unit):
            raise OperatorRefusal(refusals.unconfirmed_unit(unit))

    def _why_not(self, job: JobView) -> str | None:
        why = refusals.why_wrong_direction(job) or why_forbidden(self._egress, job) or self._why_wrong_terms(job)
        return why or why_model_withheld(self._state, job) or why_no_space(job, self._models_kept, self._folder)

    def _why_wrong_terms(self, job: JobView) -> str | None:
        if not JobSpec.of(job).is_training:
            return None
        try:
            algorithm_of(job, self._learner)
        except LearnerError as error:
            return refusals.wrong_terms(job, str(error))
        return None

    async def _require_no_bypass(self, path: Path, declared: tuple[str, ...]) -> None:
        try:
            await self._rows.require_no_bypass(path, declared)
        except LearnerError as error:
            raise OperatorRefusal(str(error)) from error

    @asynccontextmanager
    async def _attempt(self, job: JobView, run: RunOptions) -> AsyncIterator[tuple[str, ...]]:
        """Give an attempt to approve its own worker and output folder. Yields a note if that deleted files."""
        if job.id in self._attempts:
            raise OperatorRefusal(refusals.OTHER_ATTEMPT)
        self._attempts.add(job.id)
        try:
            has_rival = await asyncio.to_thread(read_selection, self._folder, job.id) is not None
            deleted = await self._discard_attempt(job)
            try:
                with self._environments.trying(job.id, run):
                    yield deleted
            except BaseException:
                await self._learner.close(job.id)
                raise
            finally:
                if has_rival:
                    # If this attempt writes no permit, the earlier one stays, and its data may differ.
                    await self._discard_attempt(job)
        except (LearnerError, DataFolderError) as error:
            raise OperatorRefusal(str(error)) from error
        finally:
            self._attempts.remove(job.id)

    async def _discard_attempt(self, job: JobView) -> tuple[str, ...]:
        """A sandbox keeps a replaced file mounted, and a program may have copied rows to its output folder."""
        await self._learner.close(job.id)
        if job.state is not JobState.PROPOSED:
            return ()  # The files are those of its rounds so far.
        outputs = job_outputs(self._folder, job.id)
        try:
            had_files = await asyncio.to_thread(lambda: any(outputs.entries()))
            await asyncio.to_thread(outputs.remove)
        except OSError as error:
            raise OperatorRefusal(f"cannot delete {outputs.path}: {error.strerror}") from error
        if not had_files:
            return ()
        await asyncio.to_thread(job_logs(self._folder).append, job.id.hex(), [EARLIER_OUTPUTS_NOTE])
        return (EARLIER_OUTPUTS_NOTE,)

    async def _hints(self, job: JobView, data: str | SelectedDataSet, given: Sequence[str]) -> Hints:
        shown = Shown(self._org, self._state, journal_of(self._folder).read())
        return await choose_hints(shown, self._chooser, job, data, given)

    def _commit(self, job: JobView, path: Path, data: str, hints: Hints) -> FileCommitment:
        """Blocking. Raises `LearnerError`, `DataFolderError`, `OSError`."""
        previous = read_selection(self._folder, job.id)
        # Reuse the salt, so that repeating a pending approval gives the same commitment and either can be accepted.
        # Other hints may give another row count, so they need a commitment and a record of their own.
        if isinstance(previous, FileCommitment) and (previous.path, previous.read_as) == (data, hints.read_as):
            return commit_data(path, data, previous.salt)
        return commit_data(path, data, self._entropy.bytes(SALT_BYTES))

    async def _require_people(
        self,
        job: JobView,
        path: Path,
        selection: FileCommitment | SelectedDataSet,
        basis: bytes,
        hints: Hints,
        run: RunOptions,
        notes: Sequence[str],
    ) -> None:
        """Raises `AwaitsSecond`."""
        read_as = [hint for hint in without_cellwise(hints.read_as) if not hint.startswith(ZEROED)]
        options = [as_options(read_as)]
        arguments = {"read_as": read_as, "unit": job.privacy_unit or ""}
        if run.environment:
            options.append(Message.remedy("environment", run.environment))
            arguments["environment"] = run.environment
        if run.site_arguments:
            options += [Message.remedy("site_arguments", choice) for choice in run.site_arguments]
            arguments["site_arguments"] = list(run.site_arguments)
        if isinstance(selection, SelectedDataSet) and approval_in(job, self._org) is not None:
            arguments["data_set"] = f"{selection.data}@{selection.number}"
        # Each attempt has a new salt, so its commitment cannot tell whether the rows are the same.
        content = (await asyncio.to_thread(commit_data, path, "", b"")).commitment if self._sign_off.needs_two else b""
        title = titled("job", job.id, job.name)
        decision = data_decision("job", job.id, title, selection, basis, options, content, arguments)
        purposes = await asyncio.to_thread(self._chooser.purpose_notes, selection, job.terms.purpose)
        self._sign_off.require(decision, (*purposes, *notes))

    async def _statistics(
        self,
        job: JobView,
        path: Path,
        name: str,
        hints: Hints,
        other_notes: Sequence[str],
        sign_off: Callable[[Sequence[str]], Awaitable[None]],
        run: RunOptions,
    ) -> Statistics:
        """Check the data. A program reads it only after all approvals; otherwise the first approver sees problems."""
        runs_program = JobSpec.of(job).claims_program
        try:
            self._programs.require_allowed(job.terms.recipe, job.id.hex()[:16])
            setup = await asyncio.to_thread(self._programs.package_notes, job.terms.recipe, run.environment)
            setup = [*setup, *site_argument_notes(run.site_arguments or ())]
            changes = await self.changes(job)
            setup += changes["warnings"]
            if runs_program:
                await sign_off((*setup, *self._terms_findings(job)))
                await asyncio.to_thread(hand_over_state, self._folder, job, changes)
            algorithm = algorithm_of(job, self._learner)
            if JobSpec.of(job).has_columns or hints.read_as:
                statistics = await self._learner.review(job.id, job.terms.recipe, path, hints.read_as)
            else:
                statistics = await algorithm.statistics(path)
            if statistics.suspected_codes:
                raise OperatorRefusal(
                    Message.error(
                        "codes-undecided",
                        "cannot approve the job with {data} yet: {codes}",
                        data=name,
                        codes=statistics.suspected_codes,
                    )
                )
        except (ProgramRefused, DeviceError) as error:
            raise OperatorRefusal(str(error)) from error
        except LearnerError as error:
            if runs_program and "ModuleNotFoundError: " in str(error):
                raise OperatorRefusal(Message(refusals.MISSING_MODULE, " ", str(error))) from error
            raise OperatorRefusal(
                Message.error("data-unfit-for-job", "{data} does not fit the job: {reason}", data=name, reason=error)
            ) from error
        warnings = (*delta_warnings(job.terms.recipe, statistics.rows), *self._terms_findings(job))
        warnings += (*approval_notes(job, statistics.rows, self._egress), *model_notes(self._state, job))
        notes = (
            *setup,
            *hints.notes,
            *statistics.notes,
            *warnings,
            *growth_warnings(self._egress, job),
            *space_notes(job, self._models_kept),
            *other_notes,
        )
        reviewed = (*range_findings(statistics.outside), *statistics.reading, *notes)
        if not runs_program:
            await sign_off(reviewed)
        elif findings := unaccepted(reviewed, ACCEPTED.get()):
            raise OperatorRefusal(stop_message(findings))
        return replace(statistics, notes=notes)

    def _notes(self, job: JobView, statistics: Statistics, charge: str) -> tuple[str, ...]:
        verb = "runs" if JobSpec.of(job).is_evaluation else "trains"
        device = []
        if statistics.device:
            device.append(
                Message.finding("job-device", "this job {verb} on {device}", verb=verb, device=statistics.device)
            )
        return (*statistics.reading, *statistics.notes, *device, *self._placement, *([charge] if charge else []))
