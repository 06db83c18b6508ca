"""The stops that a withdrawal makes, whatever the ledger will answer."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from node.app.consent.entries.approvals import options_of
from node.app.consent.entries.shown import ADOPTED, Shown, budget_permit
from node.app.folder.withdrawals import Withdrawal
from node.base.codec import decode
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop, gate
from node.ledger.audit import payload_of
from node.ledger.contracts import access, privacy, studies, training
from node.ledger.contracts.contract import view

_OUTLAST_MEMBERSHIP: Final = (Kind.MEMBER, Kind.BUDGET, Kind.PROGRAM, Kind.OMISSION)
_TARGETS: Final = {
    ("access", "revoke"): (Kind.GRANT, "grants"),
    ("agreements", "withdraw"): (Kind.AGREEMENT, "agreements"),
    ("linkages", "stop"): (Kind.LINKAGE, "linkages"),
    ("replicas", "release"): (Kind.REPLICA, "replicas"),
    ("studies", "withdraw"): (Kind.STUDY, "studies"),
    ("training", "leave"): (Kind.JOB, "jobs"),
}
"""The kind of permit that each withdrawal is meant to end."""


def stops_of(shown: Shown, withdrawal: Withdrawal, *, repeats: bool = False) -> list[Stop | Permit]:
    """The entries for a withdrawal. They only restrict: the one permit among them can be a first budget.

    With `repeats`, stopped names get another stop, which ends any new approval of them that is in progress.
    """
    call = payload_of(withdrawal.contract, withdrawal.method, withdrawal.payload)
    if isinstance(call, privacy.SetBudget | privacy.SetPersonBudget):
        return list(tightened(shown.journal, requested_budget(shown, call), withdrawal.title))
    reason = getattr(call, "why", "") or withdrawal.title
    if (withdrawal.contract, withdrawal.method) == ("training", "stop"):
        return [Stop(Name.of(Kind.JOB, call.job), reason, keeps_results=True)]
    names = dict.fromkeys(_names(shown, withdrawal, call))
    return [Stop(name, reason) for name in names if repeats or shown.journal.stop(name) is None]


def missed_permits(shown: Shown, withdrawal: Withdrawal, now_ms: int) -> tuple[str, ...]:
    """A warning for a withdrawal that ends no permit. People choose it from the ledger's lists, which may be forged."""
    if (target := _TARGETS.get((withdrawal.contract, withdrawal.method))) is None:
        return ()
    kind, plural = target
    journal = shown.journal
    in_force = [each.name for each in journal.permits(kind) if gate.why_ended(journal, each.name, now_ms) is None]
    named = [stop.name for stop in stops_of(shown, withdrawal, repeats=True)]
    if kind is Kind.STUDY:
        is_missed = not set(named).intersection(in_force)
    else:
        # The first name is the one that was given. `training.leave` is also for queries.
        is_missed = journal.last(named[0]) is None and journal.last(Name(Kind.QUERY, named[0].subject)) is None
    if not (is_missed and in_force):
        return ()
    listed = ", ".join(name.id[:8] for name in in_force)
    return (f"This ends none of your approvals. These {plural} can still use your data: {listed}.",)


def new_stops(journal: Journal, names: Iterable[Name], reason: str) -> list[Stop]:
    """Stops for those names that have none."""
    return [Stop(name, reason) for name in dict.fromkeys(names) if journal.stop(name) is None]


def rule_stops(journal: Journal, contract: str, reason: str) -> list[Stop]:
    """Stops for all versions of an access contract, `owner/name`."""
    return new_stops(journal, _family(journal, Kind.RULE, contract), reason)


def barred(journal: Journal, data: str, org: OrgId) -> Iterator[Name]:
    """What a revocation also ends: the requester's grants by rule, both future ones and those that it has in stock."""
    yield Name.of(Kind.AUTOMATIC, data, org)
    yield from (grant.name for grant in _grants(journal, data, org) if grant.family)


def own_proposal(id_: Digest) -> Release:
    """Records that this member has proposed a job or a version of a study, which the ledger could also pretend."""
    return Release(Name.of(Kind.PROPOSAL, id_), f"proposal of {id_.hex()}")


def requested_budget(shown: Shown, call: privacy.SetBudget | privacy.SetPersonBudget) -> Permit:
    """The budget that a call sets. Unless it names a unit, it keeps the journal's."""
    if isinstance(call, privacy.SetPersonBudget):
        return budget_permit(call.budget, call.unit)
    current = shown.journal.budget(call.data)
    if current is not None and current.terms != ADOPTED:
        return budget_permit(call, current.unit)
    # The unit of what was spent outlasts a budget's removal.
    unit = privacy.unit_of(shown.state, call.data)
    return budget_permit(call, unit if is_own_unit(shown.journal, call.data, unit) else None)


def is_own_unit(journal: Journal, data: str, unit: str | None) -> bool:
    """Whether this member's people have ever set a budget with this unit for the data set."""
    budgets = [entry for entry in journal.history(Name.of(Kind.BUDGET, data)) if isinstance(entry, Permit)]
    return any(budget.unit == unit and budget.terms != ADOPTED for budget in budgets)


def tightened(journal: Journal, budget: Permit, reason: str) -> Iterator[Stop | Permit]:
    """The entry that applies a budget, if it is the data set's first or has a lower limit."""
    current = journal.budget(budget.data[0])
    if current is None:
        yield budget
    elif budget.limit is not None and current.limit is not None and budget.limit < current.limit:
        yield Stop(budget.name, reason, limit=budget.limit)


def _names(shown: Shown, withdrawal: Withdrawal, call: Any) -> Iterator[Name]:
    journal = shown.journal
    match withdrawal.contract, withdrawal.method:
        case "access", "refuse" | "revoke":
            yield from _request_names(shown, call)
        case "sharing", "unauthorize":
            for grant in _grants(journal, call.data, call.recipient):
                if decode(access.Basis, grant.terms).operation is None:
                    yield grant.name
            yield from barred(journal, call.data, call.recipient)
        case "agreements", "withdraw":
            yield Name.of(Kind.AGREEMENT, call.agreement)
        case "privacy", "withhold-key":
            yield Name.of(Kind.KEY, call.data, call.recipient)
        case "replicas", "release":
            yield Name.of(Kind.REPLICA, call.data, call.version, call.holder)
        case "rules", "upgrade":
            yield from _family(journal, Kind.RULE, f"{shown.org}/{call.rules.name}")
        case "linkages", _:
            yield Name.of(Kind.LINKAGE, call.linkage)
        case "tasks", "stop":
            yield Name.of(Kind.TASK, call.task)
        case "training", _:
            # Only the ledger says which of the two the id is.
            yield Name.of(Kind.JOB, call.job)
            yield Name.of(Kind.QUERY, call.job)
            if not isinstance(call, training.Leave):
                yield Name.of(Kind.PROPOSAL, call.job)
        case "studies", _:
            yield from _study_names(shown, call)
        case "membership", "leave":
            yield from (permit.name for permit in journal.permits() if permit.name.kind not in _OUTLAST_MEMBERSHIP)


def _request_names(shown: Shown, call: access.Refuse | access.Revoke) -> Iterator[Name]:
    name = Name.of(Kind.GRANT, call.request)
    yield name
    if (grant := shown.journal.last(name)) is not None:
        yield from barred(shown.journal, grant.data[0], grant.orgs[0])
    elif isinstance(call, access.Revoke):
        basis = access.basis(shown.state, call.request)
        if basis is not None and data_owner(basis.data) == shown.org:
            yield from barred(shown.journal, basis.data, basis.recipient)


def _study_names(shown: Shown, call: studies.Refuse | studies.Withdraw) -> Iterator[Name]:
    """All versions, unless the call refuses a proposal or withdraws this member's own."""
    name = Name.of(Kind.STUDY, call.study)
    yield name
    study = studies.study(view(shown.state, studies.CONTRACT), call.study)
    has_begun = study is not None and len(study.approvals) == len(study.terms.owners)
    has_answered = shown.journal.has_releases(name)
    is_own = shown.journal.release(own_proposal(call.study).slot) is not None
    if (isinstance(call, studies.Refuse) or is_own) and not (has_begun or has_answered):
        # The ledger may deny that it has begun, so that can spare only the versions that it would replace.
        yield from _amendments(shown.journal, call.study)
        return
    if (permit := shown.journal.last(name)) is not None:
        yield from _family(shown.journal, Kind.STUDY, permit.family)
    elif study is not None:
        yield from _family(shown.journal, Kind.STUDY, study.origin.hex())


def _amendments(journal: Journal, id_: Digest) -> Iterator[Name]:
    """The approved versions that follow from this one, by their permits."""
    ended = {id_.hex()}
    for permit in journal.permits(Kind.STUDY, stopped=True):
        terms = options_of(permit).study if permit.options else None
        amends_ended = terms is not None and terms.amends is not None and terms.amends.hex() in ended
        # A family is named after its first version.
        if amends_ended or permit.family == id_.hex():
            ended.add(permit.name.subject)
            yield permit.name


def _grants(journal: Journal, data: str, org: OrgId) -> list[Permit]:
    return [grant for grant in journal.permits(Kind.GRANT) if data in grant.data and org in grant.orgs]


def _family(journal: Journal, kind: Kind, family: str) -> list[Name]:
    return [permit.name for permit in journal.permits(kind) if permit.family == family]
