"""Decides whether the daemon may approve a refresh without a person. See docs/monthly.md.

Only the journal and the vault can allow that. The ledger's record of the refresh is a claim, which must have exactly
the terms that this member's people approved.
"""

from dataclasses import dataclass
from typing import Final

from node.app.consent.datasets.lineage import retiring_data_set
from node.app.consent.datasets.outdated import Derivations
from node.app.consent.entries.approvals import family_of, name_of, options_of
from node.app.consent.entries.following import (
    covers,
    follow_name,
    follow_permit,
    has_lapsed,
    open_approvals,
    shared_terms,
)
from node.app.consent.entries.quotas import with_shared_quota
from node.app.consent.lifecycle.in_progress import later_stops, require_not_stopped
from node.app.daemon.studies.amendments import Earlier
from node.app.folder.selections import SelectedDataSet, Selection, fingerprint_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.app.text.purposes import is_same_purpose
from node.base.messages import Message
from node.base.types import OrgId, data_owner
from node.core.permits import Entry, Journal, Kind, Permit, Stop, gate
from node.core.permits.journal import quota_account
from node.edge.rpc import OperatorRefusal
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import Used

FOLLOWING: Final = Message.finding(
    "study-followed",
    "your daemon will approve refreshes of this study by itself, with every later version of this data set. "
    "Comparing the results of two versions reveals the rows that changed, even a single one",
)
ENDS: Final = Message.finding(
    "following-ends",
    "your daemon stops following this study once this version takes effect, because its terms or data differ. To go "
    "on, pass {--follow}",
)


def follow_in_force(journal: Journal, study: StudyView, now_ms: int) -> Permit | None:
    """The permit to follow this study, whichever terms it covers."""
    name = follow_name(family_of(journal, study))
    return journal.last(name) if gate.why_ended(journal, name, now_ms) is None else None


def why_not_followable(org: OrgId, study: StudyView, used: tuple[Used, ...]) -> str | None:
    """Why an approval with these registered data sets cannot have `--follow`."""
    if (level := plan_of(study).disclosure) != "exact":
        return Message.error(
            "follow-needs-exact",
            "{--follow} applies only to exact studies, but this one is {level}: a person must check each new version",
            level=level,
        )
    if not used or data_owner(used[0].data) != org:
        return Message.error(
            "follow-needs-data-set",
            "{--follow} needs a registered data set of your own. Add your table with `{lepton data add}`, and approve "
            "with {--dataset NAME}",
        )
    return None


def with_following(journal: Journal, approval: Permit) -> list[Entry]:
    """The entries of a person's approval with `--follow`. Raises `OperatorRefusal`."""
    follow = follow_permit(approval)
    require_not_stopped(journal, follow, later_stops())
    return [approval, follow]


@dataclass(frozen=True, slots=True)
class FollowedRefresh:
    """A refresh that the daemon is about to approve. Methods raise `OperatorRefusal` with the reason for its people."""

    folder: Folder
    study: StudyView
    last: Earlier | None
    """The approval whose data set and options it takes."""
    now_ms: int

    def require(self, journal: Journal) -> tuple[Permit, Permit]:
        """The permit to follow, and that of the last approval."""
        follow = follow_in_force(journal, self.study, self.now_ms)
        if follow is None or has_lapsed(journal, follow):
            raise OperatorRefusal("this member does not follow the study")
        if not self.study.is_refresh or shared_terms(self.study.terms, self.study.about) != follow.terms:
            raise OperatorRefusal("its terms are not those that you approved for following")
        previous = None if self.last is None else journal.permit(name_of(self.last.version))
        if previous is None or not covers(follow, previous):
            raise OperatorRefusal("your last approval of the study was stopped, or has other terms or data")
        name = name_of(self.study)
        # `last` skips an approval that was stopped before it took effect, whose data this refresh could have again.
        versions = [one for one in journal.permits(Kind.STUDY, stopped=True) if one.family == follow.family]
        newest = [one for one in versions if one.name != name][-1]
        if journal.stop(newest.name) is not None:
            raise OperatorRefusal("your last approval of the study was stopped")
        # The daemon may repeat its own approval if the transaction was lost.
        if journal.has_releases(name) or any(isinstance(one, Stop) or one.person for one in journal.history(name)):
            raise OperatorRefusal("this member has already decided on it")
        for approval in (previous, *open_approvals(journal, follow.family)):
            root = fingerprint_of(options_of(approval).selection)
            if root is not None and retiring_data_set(self.folder, root) is not None:
                raise OperatorRefusal("an opt-out has paused the study, and only a person can resume it")
        return follow, previous

    def entries(self, journal: Journal, permit: Permit) -> list[Entry]:
        """The refresh's permit. It checks again, because a stop or an opt-out may have come during the review."""
        _, previous = self.require(journal)
        earlier = _version_of(options_of(previous).selection)
        latest = _version_of(options_of(permit).selection)
        if permit.data != previous.data or self._is_older(permit.data[0], latest, earlier):
            raise OperatorRefusal("the ledger's latest version of your data set is older than the one in use")
        self._require_current_sources(journal, permit.data[0], previous, permit)
        if latest != earlier:
            self._require_same_purpose(permit.data[0], earlier, latest)
        # Otherwise an analyst could give itself any number of queries on the same rows.
        sharing = with_shared_quota(journal, permit)
        spent = journal.total(quota_account(sharing))
        if spent >= self.study.terms.quota:
            raise OperatorRefusal(f"version {latest} of your data set has used the study's quota, and is the latest")
        return [sharing]

    def _is_older(self, data: str, offered: int, in_use: int) -> bool:
        """The replacement of an earlier version has a higher number than the versions that follow it."""
        owner = data_owner(data)
        assert owner is not None, "only a member's own data sets are followed"
        positions = {one.number: one.order[0] for one in stored_records(self.folder, owner, data)}
        return positions.get(offered, offered) < positions.get(in_use, in_use)

    def _require_current_sources(self, journal: Journal, data: str, previous: Permit, permit: Permit) -> None:
        """A derived data set must be up to date, and no source may have a purpose that no approver has seen."""
        owner = data_owner(data)
        assert owner is not None, "only a member's own data sets are followed"
        earlier, latest = (fingerprint_of(options_of(one).selection) for one in (previous, permit))
        if earlier is None or latest is None:
            return
        derivations = Derivations(self.folder, owner, journal.lineage)
        if derivations.is_behind(data, latest):
            name = data.partition("/")[2]
            remedy = Message.of("{lepton data rebuild} {name}", name=name)
            if derivations.needs_others(data):
                remedy = Message.of("{lepton data rebuild} --relink")
            raise OperatorRefusal(f"{name} is out of date. Your daemon checks again after: " + remedy)
        approved = journal.lineage.upstream(data, earlier)
        for source in journal.lineage.upstream(data, latest):
            accepted = (self.study.terms.purpose, *(each.purpose for each in approved if each.data == source.data))
            if source.purpose and not any(is_same_purpose(source.purpose, other) for other in accepted):
                raise OperatorRefusal(f"the source {source.data} is registered for another purpose: {source.purpose}")

    def _require_same_purpose(self, data: str, earlier: int, latest: int) -> None:
        owner = data_owner(data)
        assert owner is not None, "only a member's own data sets are followed"
        purposes = {one.number: one.purpose for one in stored_records(self.folder, owner, data)}
        accepted = (self.study.terms.purpose, purposes.get(earlier, ""))
        purpose = purposes.get(latest, "")
        if purpose and not any(is_same_purpose(purpose, other) for other in accepted):
            raise OperatorRefusal(f"version {latest} of your data set is registered for another purpose: {purpose}")


def _version_of(selection: Selection) -> int:
    assert isinstance(selection, SelectedDataSet), "only data sets are followed"
    return selection.number
