"""Reads the studies contract's entries in the state."""

from dataclasses import dataclass, replace

from node.base.crypto import digest
from node.base.ports import Writes
from node.base.types import Digest, Height, OrgId
from node.ledger.contracts import training
from node.ledger.contracts.about import About
from node.ledger.contracts.contract import View
from node.ledger.contracts.studies.types import (
    REFRESH_SINCE,
    AddLevels,
    Approval,
    Consents,
    PrivacyLimit,
    PrivateStudy,
    Refreshed,
    Study,
    StudyState,
    StudyTerms,
)
from node.ledger.contracts.training.query_charges import PRIVATE_QUERIES_SINCE, account

CONTRACT = "studies"
_CHANGING = f"{CONTRACT}/study/".encode()
_EXACT = b'{"disclosure":"exact",'
"""How the plan of an exact study begins. Daemons approve only a plan's one canonical encoding."""


@dataclass(frozen=True, slots=True)
class StudyView:
    """A read-only view of a study, assembled from its state entries."""

    id: Digest
    terms: StudyTerms
    proposer: OrgId
    proposed: Height
    proposed_ms: int
    state: StudyState
    reason: str
    """Why it ended, else empty."""
    approvals: tuple[Approval, ...]
    """Sorted by owner."""
    asked: int
    """The number of queries so far, including those that were vetoed or failed."""
    successor: Digest | None
    """The amendment that replaced it."""
    ended_by: OrgId | None
    """The member that refused or withdrew."""
    former_owners: tuple[OrgId, ...]
    """Members that are not owners, but were in queries of a study that this one amends."""
    owners_changed: bool
    """Whether a study that this one amends had queries over other owners. Comparing results then reveals the sums of
    the owners that differ."""
    origin: Digest
    """The study's first version, which all its amendments share."""
    allow_without: tuple[OrgId, ...]
    """The members that let the others query their tables without them. In an exact or private study, all owners do."""
    about: About | None = None
    added_levels: tuple[tuple[str, str], ...] = ()
    """What the approvals add to the plan's open columns, sorted. It is final once the study is active."""
    privacy: PrivacyLimit | None = None
    """None unless the study is private."""
    spent: int = 0
    """In a private study, the cost of the queries of all its versions, without those that were refunded."""
    is_refresh: bool = False
    """Whether it asks each owner for the latest version of its data set."""
    deferred: tuple[OrgId, ...] = ()
    """The owners that a refresh waits for, and whose daemons have left it to their people."""

    @property
    def waiting_for(self) -> tuple[OrgId, ...]:
        """The owners that have yet to approve a proposed study."""
        if self.state is not StudyState.PROPOSED:
            return ()
        return tuple(org for org in self.terms.owners if self.approval_of(org) is None)

    def approval_of(self, org: OrgId) -> Approval | None:
        """An owner's approval, if it has approved."""
        return next((approval for approval in self.approvals if approval.org == org), None)

    def is_expired(self, time_ms: int) -> bool:
        """Whether the study has expired at this time."""
        return time_ms >= self.terms.expires_ms


def study(view: View, id_: Digest) -> StudyView | None:
    """The study with this id. `view` must be of the contract `studies`."""
    record = view.load(Study, study_key(id_))
    if record is None:
        return None
    owners = record.terms.owners
    versions = ancestors(view, record.terms)
    queried = {earlier.terms.owners for earlier in versions.values() if earlier.asked}
    origin, plan = [id_, *versions][-1], view.get(plan_key(id_)) or b""
    private = private_study(view, id_)
    allow_without = {*consents(view, origin), *exact_owners(view, id_), *(owners if private or is_exact(plan) else ())}
    additions = [view.load(AddLevels, levels_key(id_, org)) for org in record.approved if is_exact(plan)]
    refreshed = view.load(Refreshed, refreshed_key(id_)) if view.protocol >= REFRESH_SINCE else None
    awaited = [org for org in owners if org not in record.approved] if refreshed and record.is_open else []
    return StudyView(
        id=id_,
        terms=replace(record.terms, plan=plan),
        proposer=record.proposer,
        proposed=record.height,
        proposed_ms=record.time_ms,
        state=record.state,
        reason=record.reason,
        approvals=approvals(view, id_, record),
        asked=record.asked,
        successor=record.successor,
        ended_by=record.ended_by,
        former_owners=tuple(sorted({org for earlier in queried for org in earlier}.difference(owners))),
        owners_changed=bool(queried - {owners}),
        origin=origin,
        allow_without=tuple(sorted(allow_without)),
        about=view.load(About, about_key(id_)),
        added_levels=tuple(
            sorted({pair for call in (*additions, refreshed) if call is not None for pair in call.levels})
        ),
        privacy=None if private is None else private.privacy,
        spent=0 if private is None else account(view.other(training.CONTRACT), origin).spent,
        is_refresh=refreshed is not None,
        deferred=tuple(org for org in awaited if view.get(deferral_key(id_, org)) is not None),
    )


def newest_studies(view: View, count: int | None) -> list[StudyView]:
    """The `count` newest studies, newest first; None returns all."""
    return _listed(view, "all", count)


def studies_of(view: View, org: OrgId, count: int | None = None) -> list[StudyView]:
    """The `count` newest studies with this owner, analyst or proposer, newest first; None returns all."""
    return _listed(view, f"of-{org}", count)


def queries(view: View, id_: Digest, count: int | None = None) -> list[training.JobView]:
    """A study's `count` newest queries, newest first; None returns all."""
    jobs = view.other(training.CONTRACT)
    found = (training.job(jobs, Digest(bytes.fromhex(job))) for job in view.listed(f"queries-{id_.hex()}", count))
    return [query for query in found if query is not None]


def changed_studies(writes: Writes) -> frozenset[Digest]:
    """The studies that a block changes or adds a query to. `training.changed_jobs` has the queries' progress."""
    keys = (key.removeprefix(_CHANGING) for key, _ in writes.state if key.startswith(_CHANGING))
    return frozenset(Digest(bytes.fromhex(key.decode())) for key in keys)


def _listed(view: View, name: str, count: int | None) -> list[StudyView]:
    found = (study(view, Digest(bytes.fromhex(id_))) for id_ in view.listed(name, count))
    return [study_view for study_view in found if study_view is not None]


def ancestors(view: View, terms: StudyTerms) -> dict[Digest, Study]:
    """The study that these terms amend, the one that it amends, and so on."""
    found: dict[Digest, Study] = {}
    while terms.amends is not None and (record := view.load(Study, study_key(terms.amends))) is not None:
        if terms.amends in found:
            # Only a forged state has a cycle.
            break
        found[terms.amends] = record
        terms = record.terms
    return found


def approvals(view: View, id_: Digest, record: Study) -> tuple[Approval, ...]:
    """A study's approvals, sorted by owner."""
    found = (view.load(Approval, approval_key(id_, org)) for org in record.approved)
    return tuple(approval for approval in found if approval is not None)


def consents(view: View, origin: Digest) -> tuple[OrgId, ...]:
    """The members that allow queries without them, given a study's first version."""
    record = view.load(Consents, consents_key(origin))
    return () if record is None else record.orgs


def private_study(view: View, id_: Digest) -> PrivateStudy | None:
    """None unless the study is private."""
    return view.load(PrivateStudy, private_key(id_)) if view.protocol >= PRIVATE_QUERIES_SINCE else None


def is_exact(plan: bytes) -> bool:
    """Whether approving a plan accepts that the analysts could compute individual values."""
    return plan.startswith(_EXACT)


def exact_owners(view: View, id_: Digest) -> tuple[OrgId, ...]:
    """The owners of the exact versions that took effect, among this version and its later ones."""
    record = view.load(Consents, exact_owners_key(id_))
    return () if record is None else record.orgs


def exact_owners_key(id_: Digest) -> str:
    """The key of a version's `exact_owners`."""
    return f"exact-owners/{id_.hex()}"


def consents_key(origin: Digest) -> str:
    """The key of a study's `Consents`, given its first version."""
    return f"consents/{origin.hex()}"


def study_key(id_: Digest) -> str:
    """The key of a `Study`."""
    return f"study/{id_.hex()}"


def private_key(id_: Digest) -> str:
    """The key of a study's `PrivateStudy`."""
    return f"private/{id_.hex()}"


def repeats_key(id_: Digest, org: OrgId, recipe: bytes) -> str:
    """The key of the number of times that an analyst has asked a recipe in a private study."""
    return f"repeats/{id_.hex()}/{org}/{digest('lepton/recipe', recipe).hex()}"


def about_key(id_: Digest) -> str:
    """The key of a study's `About`."""
    return f"about/{id_.hex()}"


def plan_key(id_: Digest) -> str:
    """The key of a study's plan."""
    return f"plan/{id_.hex()}"


def levels_key(id_: Digest, org: OrgId) -> str:
    """The key of an owner's `AddLevels`."""
    return f"levels/{id_.hex()}/{org}"


def refreshed_key(id_: Digest) -> str:
    """The key of a version's `Refreshed`."""
    return f"refreshed/{id_.hex()}"


def deferral_key(id_: Digest, org: OrgId) -> str:
    """The key of an owner's `Defer`."""
    return f"deferral/{id_.hex()}/{org}"


def approval_key(id_: Digest, org: OrgId) -> str:
    """The key of an owner's `Approval`."""
    return f"approval/{id_.hex()}/{org}"
