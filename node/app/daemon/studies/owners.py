"""Keeps this member's table from being queried both with and without a data owner that has not consented to that.

The difference of two such results is that owner's sums, which may be those of a single row. The owners of a study that
is not exclusive have consented to other studies, but not to its own amendments.
"""

from dataclasses import dataclass

from node.analytics.errors import AnalyticsError
from node.app.consent.datasets.data_import import without_fingerprint
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.daemon.studies.amendments import spellings
from node.app.daemon.studies.table_uses import Table
from node.app.daemon.studies.waivers import as_approved, is_exclusive, waiving_owners
from node.app.folder.selections import data_name
from node.app.text.study_text import consent_refusal
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader
from node.base.types import OrgId
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.system import head


@dataclass(frozen=True, slots=True)
class OwnerConsent:
    """Compares a study's owners with those of this member's other studies. Its reasons may be published."""

    org: OrgId
    state: StateReader
    records: StudyRecords

    def why_not_approved(self, study: StudyView, table: Table) -> str | None:
        """Why this member may not approve the study with this table; None if it may."""
        approved = self._others(study)
        others = [other for other in approved if other.asked or self._is_rival(other, study)]
        return self._why_not(study, table, others, approved)

    def why_not_queried(self, study: StudyView) -> str | None:
        """Why this member may not answer the study's queries; None if it may.

        The ledger counts a query before any owner approves it, so of two concurrent queries one sees the other.
        """
        approved = self._others(study)
        others = [other for other in approved if other.asked and other.terms.owners != study.terms.owners]
        return self._why_not(study, self._table(study), others, approved) if others else None

    def warnings(self, study: StudyView, table: Table) -> list[str]:
        """What this member accepts by approving a guarded study with this table."""
        if is_exclusive(study.terms.plan):
            return [*self._stop_warnings(study, table), *self._joining_warnings(study)]
        if len(study.terms.owners) == 1:
            return []
        waiver = Message.finding(
            "study-not-exclusive",
            "this study is not exclusive: the other owners may use the same tables in studies without you. Comparing "
            "projects can reveal your sums, even those of a single row. Approving waives your veto over such studies",
        )
        return [waiver]

    def _stop_warnings(self, study: StudyView, table: Table) -> list[str]:
        """Name the open studies that `why_not_queried` would refuse once this one has had a query."""
        approved = self._others(study)
        warnings: list[str] = []
        for other in approved:
            if not self._is_rival(other, study):
                continue
            exposed = self._exposed(study, other, approved)
            if exposed and self._uses(other, table):
                warning = Message.finding(
                    "stops-other-study",
                    "this study is exclusive, so after its first query your daemon stops answering study {study} "
                    "({name}), which has the same table. To prevent that, each of {owners} must run "
                    "`{lepton study allow-without-me elsewhere} {id}`, or an amendment must set exclusive = false",
                    study=other.id.hex()[:8],
                    name=other.terms.name,
                    owners=", ".join(exposed),
                    id=study.id.hex()[:8],
                )
                warnings.append(warning)
        return warnings

    def _joining_warnings(self, study: StudyView) -> list[str]:
        """What this member accepts by joining owners that have, or will have, results without it."""
        earlier = [
            other.id.hex()[:8]
            for other in studies.newest_studies(view(self.state, studies.CONTRACT), None)
            if self.org not in other.terms.owners and (other.asked or self._is_open(other)) and _is_part(other, study)
        ]
        warning = Message.finding(
            "owners-in-other-studies",
            "other data owners are in studies without you ({studies}). If they use the same tables there, "
            "comparing results reveals your sums, even those of a single row",
            studies=", ".join(earlier),
        )
        return [warning] if earlier else []

    def _why_not(
        self, study: StudyView, table: Table | None, others: list[StudyView], approved: list[StudyView]
    ) -> str | None:
        """Compare the study with `others`, which are among this member's other `approved` studies."""
        for other in others:
            # An owner that approves the later study is warned about the earlier one, but not the reverse.
            pairs = [(other, study), (study, other)] if other.proposed >= study.proposed else [(other, study)]
            for including, excluding in pairs:
                exposed = self._exposed(including, excluding, approved)
                if exposed and (other.origin == study.origin or self._uses(other, table)):
                    return self._refusal(study, other, including, exposed)
        return None

    def _exposed(self, including: StudyView, excluding: StudyView, approved: list[StudyView]) -> list[OrgId]:
        """The owners that are in only the first study, and have not consented to that."""
        exposed = {*including.terms.owners} - {*excluding.terms.owners, *including.allow_without}
        if exposed and including.origin != excluding.origin:
            shown = Shown(self.org, self.state, journal_of(self.records.folder).read())
            exposed -= waiving_owners(shown, including, approved)
        return sorted(exposed)

    def _refusal(self, study: StudyView, other: StudyView, including: StudyView, exposed: list[OrgId]) -> str:
        other_id = other.id.hex()[:8]
        why = consent_refusal(studies.consent_needed(including.id, exposed))
        if other.origin != study.origin:
            why = Message.of("Study {study} is exclusive. {why}", study=including.id.hex()[:8], why=why)
        if including is study and study.state is StudyState.PROPOSED:
            why += "\n" + Message.of(
                "The smaller study {study} was proposed later, so you can also add owners by amending that one.",
                study=other_id,
            )
        if other.origin != study.origin and self._table(other) is None:
            why = Message.of(
                "{org} has lost its record of study {study}, so it must assume that both have the same table. {why}",
                org=self.org,
                study=other_id,
                why=why,
            )
        if not other.asked:
            why += "\n" + Message.of("Or end study {study}, which has no queries.", study=other_id)
        return why

    def _uses(self, study: StudyView, table: Table | None) -> bool:
        """Whether the study has this table. Without a record of either, it may have."""
        own = self._table(study)
        if own is None or table is None:
            return True
        return without_fingerprint(own[0]) == without_fingerprint(table[0]) or own[1] == table[1]

    def _table(self, study: StudyView) -> Table | None:
        if (approval := study.approval_of(self.org)) is None:
            return None
        try:
            selection = read_selection(self.records.folder, study.id, approval.data)
            sha256 = self.records.choices(study.id, approval.data).sha256
        except AnalyticsError, LearnerError, OSError:
            return None
        if selection is None:
            return None
        return data_name(selection), sha256

    def _others(self, study: StudyView) -> list[StudyView]:
        own = studies.studies_of(view(self.state, studies.CONTRACT), self.org)
        approved = [other for other in own if other.id != study.id and other.approval_of(self.org) is not None]
        journal = journal_of(self.records.folder).read()
        return [as_approved(journal, other) for other in approved]

    def _is_rival(self, other: StudyView, study: StudyView) -> bool:
        """Whether both could have queries. An amendment replaces its earlier versions instead."""
        return other.origin != study.origin and self._is_open(other)

    def _is_open(self, study: StudyView) -> bool:
        is_expired = study.is_expired(head(self.state).time_ms)
        return study.state in (StudyState.PROPOSED, StudyState.ACTIVE) and not is_expired


def _is_part(other: StudyView, study: StudyView) -> bool:
    """Whether `other` can give exact sums that are part of the study's, so that subtracting them leaves the rest."""
    if other.privacy is not None or not set(other.terms.owners) <= set(study.terms.owners):
        return False
    try:
        return bool(spellings(plan_of(other).columns, plan_of(study).columns))
    except AnalyticsError:
        return True  # A newer release may be able to read that plan.
