"""Resumes a study that an exclusion of persons has paused, once this member's approver accepts the risk.

The approval on the ledger stays as it is, so no other member has to act, and none learns how many rows were removed.
Only this member's permit changes: it then names the new version.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from node.analytics.data.choices import NO_CHOICES, Choices
from node.analytics.errors import AnalyticsError
from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.datasets.exclusions import is_rewritten
from node.app.consent.datasets.successors import data_set_of, export_of, successor_of
from node.app.consent.entries.acceptances import accepted_for
from node.app.consent.entries.approvals import name_of
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.decisions import data_decision
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.daemon.studies.acceptances import Carried
from node.app.daemon.studies.data import StudyData
from node.app.daemon.studies.versions import EXPOSURE
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.folder.study_choices import StudyChoices
from node.base.findings.acceptance import ACCEPTED, stop_message, unaccepted
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader
from node.base.read_hints import cell_choice
from node.base.types import OrgId
from node.core.permits import Kind
from node.edge.rpc import OperatorRefusal, StudyOptions
from node.edge.rpc.study_shapes import StudyReview
from node.edge.vault import Vault, VaultError, Version
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView


@dataclass(frozen=True, slots=True)
class Resumptions:
    """Methods raise `OperatorRefusal`."""

    org: OrgId
    folder: Folder
    state: StateReader
    rows: ApprovedRows
    records: StudyRecords
    data: StudyData
    vault: Callable[[], Vault]
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def run(self, study: StudyView, options: StudyOptions, sign_off: SignOff | None) -> StudyReview:
        """Check the new version against a paused study and, with `sign_off`, resume it. Raises `AwaitsSecond`."""
        async with self.lock:
            try:
                return await self._run(study, options, sign_off)
            except (AnalyticsError, LearnerError, VaultError, OSError) as error:
                raise OperatorRefusal(str(error)) from error

    async def _run(self, study: StudyView, options: StudyOptions, sign_off: SignOff | None) -> StudyReview:
        approval = study.approval_of(self.org)
        if approval is None or not self.rows.status(Kind.STUDY, study.id).is_retired:
            raise OperatorRefusal(Message.of("the study is no longer paused"))
        before = await asyncio.to_thread(self.data.choices, study)
        earlier = await asyncio.to_thread(read_selection, self.folder, study.id, approval.data)
        name = await asyncio.to_thread(data_set_of, self.vault(), earlier, before.sha256)
        self._require_possible(study, options, name)
        version = await asyncio.to_thread(self._successor, study, name, before)
        sha256 = await asyncio.to_thread(self.vault().sha256, version)
        hints = () if earlier is None else earlier.read_as
        selection = SelectedDataSet(version.data, version.number, version.root, read_as=hints)
        notes = [
            Message.of(
                "after persons were excluded, the study uses version {number} of {name}",
                number=version.number,
                name=name,
            )
        ]
        if study.privacy is not None:
            await self.rows.require_not_rewritten(selection)
        choices = replace(before, sha256=sha256)
        await self.data.evict(study.id)
        try:
            path = await self.rows.choose(study.id, selection)
            read_as = await self.rows.hints(selection, (*choices.read_as, *selection.read_as))
            loaded, _ = await self.data.review(study, path, replace(choices, read_as=read_as), approval.used)
        finally:
            await self.data.evict(study.id)
            await self.rows.release(study.id)
        problems = [
            Message.of(
                "version {number} of {name} has missing values in {column}, which your approval doesn't declare; to "
                "continue with it, run: {lepton study amend} {study}",
                number=selection.number,
                name=name,
                column=column,
                study=study.id.hex()[:8],
            )
            for column in sorted({*loaded.incomplete} - {*approval.incomplete})
        ]
        problems += [
            Message.of(
                "version {number} of {name} has new levels of {column}; to continue with it, run: "
                "{lepton study amend} {study}",
                number=selection.number,
                name=name,
                column=column,
                study=study.id.hex()[:8],
            )
            for column in loaded.levels
        ]
        # With fewer rows, a derived column may single out some.
        notes += loaded.problems
        # To a private study, excluded persons are zeroed, which its guarantee covers.
        risks = [EXPOSURE] if study.privacy is None else []
        # These are the approved rows without some persons, so what was accepted about them still holds.
        carried = Carried(tuple(accepted_for(journal_of(self.folder).read(), name_of(study))))
        shown = carried.applied_to([*risks, *notes, *loaded.notes])
        if findings := unaccepted(shown, ACCEPTED.get()):
            problems.append(stop_message(findings))
        if sign_off is not None:
            if problems:
                raise OperatorRefusal(Message("\n").join(problems))
            title = f"resuming {titled('study', study.id, study.terms.name)}"
            decision = data_decision("resume", study.id, title, selection, b"", (), sha256, {})
            sign_off.require(decision, shown)
            sign_off.first_approvals.remove(decision)
            fields = {"study": study.id, "data": selection.data, "version": selection.number, "sha256": sha256}
            await asyncio.to_thread(lambda: AuditTrail(self.folder).require("study-resumed", actor=..., **fields))
            stored = replace(choices, notes=(*notes, *loaded.notes))
            await asyncio.to_thread(self.records.keep_approval, self.org, study, selection, stored)
            self.data.errors.pop(study.id, None)
        return {
            "data": f"{selection.data}@{selection.number}",
            "version": selection.number,
            "choices": Choices.model_validate_json(choices.choices).model_dump(mode="json"),
            "rows": loaded.rows,
            "incomplete": sorted(loaded.incomplete),
            "levels": {},
            "vetoes": {cohort: rule.value for cohort, rule in loaded.vetoes.items()},
            "notes": shown,
            "problems": problems,
        }

    def _require_possible(self, study: StudyView, options: StudyOptions, name: str) -> None:
        id_, defaults = study.id.hex()[:8], NO_CHOICES.model_dump(mode="json")
        given = {option: value for option, value in options.choices.items() if option != "accept_exact"}
        has_choices = any(value != defaults.get(option) for option, value in given.items())
        if options.data or options.read_as or has_choices or options.data_set not in ("", f"{self.org}/{name}"):
            raise OperatorRefusal(
                Message.of(
                    "the study is paused, and resumes with its earlier options on the new version of {name}: run "
                    "{lepton study approve} {id} without data or options. To change them: {lepton study amend} {id}",
                    name=name,
                    id=id_,
                )
            )
        for query in training.open_queries(view(self.state, training.CONTRACT)):
            # Its remaining rounds would otherwise read other rows than its first.
            if query.study == study.id and query.active:
                raise OperatorRefusal(
                    f"query {query.id.hex()[:8]} began before the exclusion, and ends once the ledger has this "
                    "member's refusal; approve the study after that"
                )

    def _successor(self, study: StudyView, name: str, before: StudyChoices) -> Version:
        """The study's own table without the excluded persons. Blocking."""
        vault = self.vault()
        id_ = study.id.hex()[:8]
        version = successor_of(vault, name, before.sha256)
        if version is None and any(digest == before.sha256 for _, digest in vault.originals.of_data_set(name)):
            raise OperatorRefusal(
                Message.of(
                    "the study reads a workbook or folder, but {name} is a conversion of it. To continue on that data "
                    "set, run {lepton study amend} {id}, and approve with {--dataset} {name}",
                    name=name,
                    id=id_,
                )
            )
        if version is None:
            raise OperatorRefusal(
                Message.of(
                    "no version of {name} has the approved rows without the excluded persons. If the approved "
                    "version is still in the vault, run {lepton data exclude} {name} with their ids, or "
                    "{lepton data resume} {name} if it is paused. To use other rows, run: {lepton study amend} {id}",
                    name=name,
                    id=id_,
                )
            )
        vault.require_usable(version)
        if cell_choice(before.read_as) != cell_choice(vault.exclusions.read(name).read_as):
            raise OperatorRefusal(
                Message.of("the study reads another sheet or rows than the exclusion did; amend study {id}", id=id_)
            )
        if study.privacy is not None and is_rewritten(vault, version):
            return export_of(vault, version) or version
        return version
