"""Prepares a study's approval: checks the chosen data against the plan and other studies, and writes the permit."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import NumericColumn
from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.datasets.beneficiaries import beneficiary_notes
from node.app.consent.datasets.derived_schemas import SourceSchemas
from node.app.consent.datasets.unit_checks import UnitFindings, check_units
from node.app.consent.entries.approvals import family_of, last_permit
from node.app.consent.entries.following import shared_terms
from node.app.consent.entries.reapprovals import why_other_data
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.audit_facts import BY_FOLLOWING, Facts
from node.app.consent.lifecycle.decisions import data_decision, record_confirmation
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.stored_approvals import Completion, read_selection
from node.app.consent.lifecycle.study_records import History, StudyRecords
from node.app.daemon.data_choice import DataChooser
from node.app.daemon.studies.acceptances import EXACT, EXACT_FINDING, Carried, carried_over
from node.app.daemon.studies.amendments import (
    carried_choices,
    comparisons,
    last_standing,
    later_approval,
    later_refresh,
    lost_versions,
    open_version,
    separate_study_notes,
    why_undecided,
)
from node.app.daemon.studies.charges import budget_notes
from node.app.daemon.studies.choice import CHOOSE_AGAIN, Chosen, StudyChooser
from node.app.daemon.studies.comparing import TableComparison
from node.app.daemon.studies.data import StudyData
from node.app.daemon.studies.following import (
    ENDS,
    FOLLOWING,
    FollowedRefresh,
    follow_in_force,
    why_not_followable,
    with_following,
)
from node.app.daemon.studies.table_uses import (
    TableUse,
    form_choice_warnings,
    level_warnings,
    other_uses,
    row_choice_warnings,
)
from node.app.daemon.studies.versions import lost_data_warnings
from node.app.folder.audit_trail import AuditTrail, TrailUnwritable
from node.app.folder.commitments import FileCommitment
from node.app.folder.first_approvals import Decision
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.folder.study_choices import StudyChoices, as_options
from node.app.text.keep_until import keep_until_notes, last_day
from node.app.text.study_text import change_notes
from node.base.codec import encode
from node.base.findings.acceptance import ACCEPTED, accepting, stop_message, unaccepted
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import Entropy, StateReader
from node.base.sandbox.data_digests import data_digest
from node.base.sandbox.data_folder import DataFolderError
from node.base.types import Digest, OrgId
from node.edge.rpc import OperatorRefusal, StudyOptions
from node.edge.rpc.study_shapes import StudyComparison, StudyReview
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.system import head

_BUDGET_STOPS_OTHERS = Message.of("\nA budget stops the data set's jobs and studies that are not private.")


class StudyApprovals:
    """Prepares one member's approvals of studies, one at a time. Methods raise `OperatorRefusal`."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        state: StateReader,
        *,
        chooser: DataChooser,
        rows: ApprovedRows,
        records: StudyRecords,
        data: StudyData,
        entropy: Entropy,
    ) -> None:
        self._org = org
        self._folder = folder
        self._state = state
        self._chooser = StudyChooser(org, state, chooser, records, entropy)
        self._data_chooser = chooser
        self._rows = rows
        self._records = records
        self._data = data
        self._lock = asyncio.Lock()

    async def review(self, study: StudyView, options: StudyOptions) -> StudyReview:
        """What an approval with these options would do. Nothing is stored."""
        async with self._preparing(study):
            return (await self._review(study, await self._chosen_by_person(study, options)))[0]

    async def prepare(
        self, study: StudyView, options: StudyOptions, sign_off: SignOff
    ) -> tuple[studies.AddLevels, studies.Approve, tuple[str, ...]]:
        """Write the permit, and return the transactions with the notes for the operator. Raises `AwaitsSecond`."""
        async with self._preparing(study):
            chosen = await self._chosen_by_person(study, options)
            review, stored = await self._review(study, chosen)
            if review["problems"]:
                raise OperatorRefusal(Message("\n").join(review["problems"]))
            notes = self._carried(study, chosen, stored).applied_to(stored.notes)
            # `--accept-exact` is short for accepting that finding, which a second approver must do too.
            is_exact_given = chosen.choices.accept_exact and options.choices.get("accept_exact")
            with accepting([EXACT] if is_exact_given else []):
                sign_off.require(_decision(study, options, chosen, stored), notes)
            if study.approval_of(self._org) is not None:
                await asyncio.to_thread(record_confirmation, self._folder, sign_off, study, chosen.selection)
            if chosen.follows:
                await self._record("study-followed", study=study.id, name=study.terms.name, data=chosen.name)
            await self._keep(study, chosen, stored, with_following if chosen.follows else None)
        levels = tuple((name, level) for name, own in review["levels"].items() for level in own)
        return studies.AddLevels(study.id, levels), _call(study, chosen, review), tuple(notes)

    async def follow(self, study: StudyView, now_ms: int) -> studies.Approve:
        """Write the permit of a refresh that needs no person, and return its transaction."""
        async with self._preparing(study):
            refresh = FollowedRefresh(self._folder, study, last_standing(self._chooser.earlier(study)), now_ms)
            follow, _ = refresh.require(self._chooser.shown().journal)
            await self._record("data-reviewed", study=study.id, data=follow.data[0])
            chosen = await self._chooser.choose(study, StudyOptions())
            if why := why_not_followable(self._org, study, chosen.used):
                raise OperatorRefusal(why)
            review, stored = await self._review(study, chosen)
            if review["levels"]:
                raise OperatorRefusal(f"the new rows would publish new levels of {', '.join(review['levels'])}")
            if review["problems"]:
                raise OperatorRefusal(Message("\n").join(review["problems"]))
            await self._keep(study, chosen, stored, refresh.entries)
            approve = _call(study, chosen, review)
            _, fields = Facts(self._org, self._folder, self._state).call(studies.CONTRACT, "approve", encode(approve))
            await self._record(BY_FOLLOWING, **fields, permit=follow.name.id, allowed_by=follow.person or None)
        return approve

    def changes_only_data(self, study: StudyView) -> bool:
        """Whether a refresh awaits this member, and has the terms of its last approval."""
        with suppress(OSError):
            return self._chooser.changes_only_data(study)
        return False

    async def _chosen_by_person(self, study: StudyView, options: StudyOptions) -> Chosen:
        chosen = await self._chooser.choose(study, options)
        purposes = await asyncio.to_thread(self._data_chooser.purpose_notes, chosen.selection, study.terms.purpose)
        return replace(chosen, notes=(*purposes, *chosen.notes))

    async def _keep(self, study: StudyView, chosen: Chosen, stored: StudyChoices, complete: Completion | None) -> None:
        keep = self._records.keep_approval
        exact = [EXACT] if chosen.choices.accept_exact else []
        with accepting([*exact, *self._carried(study, chosen, stored).accepted]):
            await asyncio.to_thread(keep, self._org, study, chosen.selection, stored, complete)

    def _carried(self, study: StudyView, chosen: Chosen, stored: StudyChoices) -> Carried:
        last = last_standing(self._chooser.earlier(study))
        return carried_over(self._chooser.shown().journal, last, (chosen.name, stored.sha256))

    async def _record(self, event: str, **fields: Any) -> None:
        try:
            await asyncio.to_thread(AuditTrail(self._folder).require, event, **fields)
        except TrailUnwritable as error:
            raise OperatorRefusal(Message.of("nothing was approved: {error}", error=error)) from error

    @asynccontextmanager
    async def _preparing(self, study: StudyView) -> AsyncIterator[None]:
        async with self._lock:
            self._require_awaited(self._study(study.id))
            try:
                yield
            except (AnalyticsError, DataFolderError, LearnerError, OSError) as error:
                raise OperatorRefusal(str(error)) from error
            finally:
                await self._rows.release(study.id)

    def _require_awaited(self, study: StudyView) -> None:
        if self._org not in study.terms.owners:
            raise OperatorRefusal(Message.of("only the study's data owners approve it; an analyst has nothing to do"))
        if study.successor is not None and (newest := open_version(self._state, self._org, study)) is not None:
            raise OperatorRefusal(
                Message.of(
                    "a later version has replaced this one; its id is {newest}. See: {lepton study show} {newest}",
                    newest=newest.id.hex()[:8],
                )
            )
        if study.state not in (StudyState.PROPOSED, StudyState.ACTIVE):
            raise OperatorRefusal(
                Message.of(
                    "the study has ended ({reason}); to list the others: {lepton study list}", reason=study.reason
                )
            )
        if self._rows.is_unconfirmed(study.id):
            return
        if study.approval_of(self._org) is not None:
            raise OperatorRefusal(
                Message.of(
                    "you have approved this study; to change your data or choices: {lepton study amend} {study}",
                    study=study.id.hex()[:8],
                )
            )
        if (later := later_approval(self._state, self._org, study)) is not None:
            raise OperatorRefusal(
                Message.of(
                    "you have approved a later version of this study, {later}; to return to this one, propose it "
                    "again: {lepton study amend} {study}",
                    later=later.id.hex()[:8],
                    study=study.id.hex()[:8],
                )
            )
        if (later := later_refresh(self._state, self._org, study)) is not None:
            raise OperatorRefusal(
                Message.of(
                    "a later refresh has replaced this one; to approve that, run: {lepton study approve} {later}",
                    later=later.id.hex()[:8],
                )
            )

    def omitted(self, study: StudyView) -> list[str]:
        """The columns that this member's approval omits, or that an amendment would omit as before. Blocking."""
        with suppress(AnalyticsError, OSError):
            if study.approval_of(self._org) is not None:
                return list(self._data.choices(study).parsed.omit)
            if study.state is StudyState.PROPOSED:
                return list(carried_choices(self._chooser.earlier(study), plan_of(study)).omit)
        return []

    def comparisons(self, study: StudyView) -> list[StudyComparison]:
        """An amendment's changes to what this member approved."""
        return comparisons(self._chooser.shown(), study)

    async def _review(self, study: StudyView, chosen: Chosen) -> tuple[StudyReview, StudyChoices]:
        """The review's problems end with the findings that neither the caller nor the last permit accepts."""
        chosen = replace(chosen, notes=(*chosen.notes, *self._following_notes(study, chosen)))
        review, stored = await self._check_approval(study, chosen)
        review["notes"] = self._carried(study, chosen, stored).applied_to(review["notes"])
        findings = unaccepted(review["notes"], ACCEPTED.get())
        if plan_of(study).disclosure == "exact" and not chosen.choices.accept_exact:
            findings += unaccepted([EXACT_FINDING], ())
        if findings:
            review["problems"].append(stop_message(findings))
        return review, stored

    async def _check_approval(self, study: StudyView, chosen: Chosen) -> tuple[StudyReview, StudyChoices]:
        if (own := study.approval_of(self._org)) is None:
            return await self._check(study, chosen)
        others = tuple(approval for approval in study.approvals if approval.org != self._org)
        review, stored = await self._check(replace(study, approvals=others), chosen)
        if not review["problems"] and (why := self._why_not_repeated(study, own, chosen, review)):
            id_ = study.id.hex()[:8]
            review["problems"] = [Message.of("{why}, or run: {lepton study amend} {study}", why=why, study=id_)]
            if own.used and chosen.used and chosen.used[0].version > own.used[0].version:
                review["problems"].append(_added_again(chosen.used[0].version, id_))
        return review, stored

    def _following_notes(self, study: StudyView, chosen: Chosen) -> list[str]:
        """What the approval does to following. Refuses `--follow` where it cannot apply."""
        if chosen.follows:
            if why := why_not_followable(self._org, study, chosen.used):
                raise OperatorRefusal(why)
            return [FOLLOWING]
        follow = follow_in_force(self._chooser.shown().journal, study, head(self._state).time_ms)
        if follow is None or (follow.terms, follow.data) == (shared_terms(study.terms, study.about), (chosen.name,)):
            return []
        return [ENDS]

    def _why_not_repeated(
        self, study: StudyView, own: studies.Approval, chosen: Chosen, review: StudyReview
    ) -> str | None:
        if review["levels"] or not set(review["incomplete"]).issubset(own.incomplete):
            return Message.of(
                "the data has levels or missing values that your approval on the ledger lacks; approve as you did then"
            )
        # A study that has resumed after an exclusion has another version and fewer rows than the ledger says.
        if own.data != chosen.commitment and read_selection(self._folder, study.id, own.data) == chosen.selection:
            return None
        return why_other_data(own, studies.Approve(study.id, chosen.commitment, review["rows"]))

    async def _check(self, study: StudyView, chosen: Chosen) -> tuple[StudyReview, StudyChoices]:
        path = await self._path(study, chosen)
        sha256 = Digest(bytes.fromhex(await asyncio.to_thread(data_digest, path)))
        if chosen.expected not in (None, sha256):
            raise OperatorRefusal(
                Message.of("{data} has changed since your earlier approval; ", data=chosen.name) + CHOOSE_AGAIN
            )
        # Defaults are omitted, so that a new field leaves the encoding of other choices unchanged.
        choices = chosen.choices.model_dump_json(exclude_defaults=True).encode()
        stored = StudyChoices(sha256, choices, chosen.read_as, ())
        review: StudyReview = {
            "data": chosen.name,
            "version": chosen.selection.number if isinstance(chosen.selection, SelectedDataSet) else None,
            "choices": chosen.choices.model_dump(mode="json"),
            "rows": 0,
            "incomplete": [],
            "levels": {},
            "vetoes": {},
            "notes": [],
            "problems": [],
        }
        purpose, time_ms = study.terms.purpose, head(self._state).time_ms
        refusal = studies.why_not_used(self._state, chosen.used, self._org, purpose, study.privacy, time_ms=time_ms)
        if study.privacy is not None:
            refusal = refusal or studies.why_shared(chosen.used, study.approvals)
        why = self._data.why_not(study) or (refusal and refusal.reason)
        if why and study.privacy is not None and refusal is not None and refusal.code == "no-budget":
            why += _BUDGET_STOPS_OTHERS
        if why := why or self._data.consent.why_not_approved(study, (chosen.name, sha256)):
            return review | {"problems": [why]}, stored
        findings = self._check_units(study, chosen)
        if findings.problems:
            return review | {"problems": findings.problems}, stored
        uses = await other_uses(self._chooser.shown(), self._records, study)
        table_notes = self._table_notes(study, chosen, [use for use in uses if use.is_of((chosen.name, sha256))])
        table_notes += keep_until_notes(last_day(study.about))
        table_notes += findings.warnings
        table_notes += _numbering_notes(chosen)
        table_notes += beneficiary_notes(self._state, chosen.used, study.terms.beneficiaries)
        if plan_of(study).disclosure == "guarded":
            table_notes += self._data.consent.warnings(study, (chosen.name, sha256))
        if study.privacy is not None and isinstance(chosen.selection, SelectedDataSet):
            await self._rows.require_not_rewritten(chosen.selection)
        try:
            loaded, history = await self._data.review(study, path, stored, chosen.used)
        except AnalyticsError as error:
            return review | {"problems": [str(error)], "notes": [*chosen.notes, *table_notes]}, stored
        if study.privacy is not None:
            # Counting the excluded ones keeps their number out of what is published.
            units = loaded.rows + await self._rows.excluded(chosen.name, path, study.privacy.unit, chosen.read_as)
            kept = (*chosen.notes, *loaded.notes, *table_notes)
            notes = (*kept, *budget_notes(self._state, study, chosen.name), *self._change_notes(study))
            return review | {"rows": units, "notes": list(notes)}, replace(stored, notes=kept)
        shown = self._chooser.shown()
        comparison = TableComparison(self._folder, shown, self._rows, self._data, study, chosen, path, stored)
        problems, warnings = await comparison.check(uses, loaded.rows)
        problems += self._data.why_not_added(loaded.levels)
        warnings += table_notes
        if plan_of(study).disclosure == "guarded":
            warnings += self._comparison_notes(study, chosen, history)
        # A long list of changes must not hide the warnings.
        notes = (*chosen.notes, *loaded.notes, *warnings, *self._change_notes(study))
        review |= {
            "rows": loaded.rows,
            "incomplete": sorted(loaded.incomplete),
            "vetoes": {cohort: rule.value for cohort, rule in loaded.vetoes.items()},
            "levels": {name: list(own) for name, own in loaded.levels.items()},
            "notes": list(notes),
            "problems": [*loaded.problems, *problems],
        }
        return review, replace(stored, notes=notes)

    def _check_units(self, study: StudyView, chosen: Chosen) -> UnitFindings:
        if isinstance(chosen.selection, FileCommitment):
            return UnitFindings()
        units = {
            name: column.unit or ""
            for name, column in plan_of(study).columns.items()
            if isinstance(column, NumericColumn) and not column.expression and name not in chosen.choices.omit
        }
        schemas = SourceSchemas(self._state, self._chooser.shown().journal.lineage)
        others = [used for approval in study.approvals for used in approval.used]
        return check_units(schemas, chosen.selection, study.terms.name, units, others)

    def _table_notes(self, study: StudyView, chosen: Chosen, uses: Sequence[TableUse]) -> list[str]:
        """The warnings about the table's other studies. Refuses an amendment that may have lost their omissions."""
        journal = self._chooser.shown().journal
        plan = plan_of(study)
        family = family_of(journal, study)
        notes = level_warnings(uses, plan.disclosure, family)
        if plan.disclosure == "guarded":
            notes += row_choice_warnings(uses, chosen.read_as)
            notes += form_choice_warnings(uses, chosen.read_as)
        if study.terms.amends is None or last_permit(journal, study.terms.amends) is not None:
            return notes
        # Only the ledger says what an unapproved version amends, so it could cut the link to any of these.
        others = [use for use in uses if use.family not in ("", family)]
        if why := why_undecided(others, plan, (*chosen.choices.omit, *chosen.include)):
            raise OperatorRefusal(why)
        return [*notes, *separate_study_notes(others)]

    async def _path(self, study: StudyView, chosen: Chosen) -> Path:
        if isinstance(chosen.selection, FileCommitment):
            return self._folder.root / chosen.selection.path
        return await self._rows.choose(study.id, chosen.selection)

    def _change_notes(self, study: StudyView) -> list[str]:
        if self.changes_only_data(study):
            return []
        return [note for comparison in self.comparisons(study) for note in change_notes(comparison)]

    def _comparison_notes(self, study: StudyView, chosen: Chosen, history: History) -> list[str]:
        """What an analyst could learn by comparing this study's results with earlier ones."""
        notes = []
        differing = {org for earlier in history.owners for org in set(earlier) ^ set(study.terms.owners)}
        if differing or study.owners_changed:
            names = ", ".join(sorted(differing.union(study.former_owners))) or Message.of("the new owners")
            template = (
                "earlier queries pooled other data owners, so comparing results can reveal the sums of {owners}; "
                "each site therefore applies the cell rules to its own rows"
            )
            notes.append(Message.finding("study-owners-changed", template, owners=names))
        earlier = self._chooser.earlier(self._study(study.id))
        unrecorded = lost_versions(self._chooser.shown(), study, earlier)
        # The ledger still shows the version of a data set whose record is lost.
        lost = [one for one in unrecorded if (own := one.approval_of(self._org)) and own.data != chosen.commitment]
        return notes + lost_data_warnings(lost, plan_of(study).k)

    def _study(self, id_: Digest) -> StudyView:
        study = studies.study(view(self._state, studies.CONTRACT), id_)
        assert study is not None, "the ledger keeps every study"
        return study


def _added_again(version: int, study: str) -> str:
    return Message.of(
        "On the ledger, this data is the later version {version}, even if it is the same file added again. To move the "
        "study to it, run `{lepton study refresh} {study}`, and approve that refresh with {--dataset NAME}",
        version=version,
        study=study,
    )


def _numbering_notes(chosen: Chosen) -> list[str]:
    """After a restore, the vault's numbers can lag behind the ledger's."""
    if not (isinstance(chosen.selection, SelectedDataSet) and chosen.used and chosen.used[0].data == chosen.name):
        return []
    in_vault, on_ledger = chosen.selection.number, chosen.used[0].version
    if in_vault >= on_ledger:
        return []
    return [
        Message.of(
            "version {in_vault} in your vault is version {on_ledger} on the ledger and in results",
            in_vault=in_vault,
            on_ledger=on_ledger,
        )
    ]


def _call(study: StudyView, chosen: Chosen, review: StudyReview) -> studies.Approve:
    return studies.Approve(study.id, chosen.commitment, review["rows"], chosen.used, tuple(review["incomplete"]))


def _decision(study: StudyView, options: StudyOptions, chosen: Chosen, stored: StudyChoices) -> Decision:
    basis = next((used.basis for used in chosen.used if used.basis), b"")
    title, texts = titled("study", study.id, study.terms.name), as_options(chosen.choices, chosen.read_as)
    if chosen.follows:
        texts.append(Message.option("--follow"))
    arguments = {**asdict(options), "basis": options.basis.hex()}
    return data_decision("study", study.id, title, chosen.selection, basis, texts, stored.sha256, arguments)
