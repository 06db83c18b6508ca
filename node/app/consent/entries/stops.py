"""The stops that a withdrawal makes, whatever the ledger will answer."""

from collections.abc import Iterable, Iterator

from node.app.consent.entries.approvals import options_of
from node.app.consent.entries.shown import ADOPTED, Shown, budget_permit
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop
from node.ledger.contracts import privacy, studies
from node.ledger.contracts.contract import view


def new_stops(journal: Journal, names: Iterable[Name], reason: str) -> list[Stop]:
    """Stops for those names that have none."""
    return [Stop(name, reason) for name in dict.fromkeys(names) if journal.stop(name) is None]


def rule_stops(journal: Journal, contract: str, reason: str) -> list[Stop]:
    """Stops for all versions of an access contract, `owner/name`."""
    return new_stops(journal, family_names(journal, Kind.RULE, contract), reason)


def barred(journal: Journal, data: str, org: OrgId) -> Iterator[Name]:
    """What a revocation also ends: the requester's grants by rule, both future ones and those that it has in stock."""
    yield Name.of(Kind.AUTOMATIC, data, org)
    yield from (grant.name for grant in grants_to(journal, data, org) if grant.family)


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


def study_names(shown: Shown, call: studies.Refuse | studies.Withdraw) -> Iterator[Name]:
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
        yield from family_names(shown.journal, Kind.STUDY, permit.family)
    elif study is not None:
        yield from family_names(shown.journal, Kind.STUDY, study.origin.hex())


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


def grants_to(journal: Journal, data: str, org: OrgId) -> list[Permit]:
    """A member's grants for a data set, except stopped ones."""
    return [grant for grant in journal.permits(Kind.GRANT) if data in grant.data and org in grant.orgs]


def family_names(journal: Journal, kind: Kind, family: str) -> list[Name]:
    """The versions of a study or a rule, except stopped ones."""
    return [permit.name for permit in journal.permits(kind) if permit.family == family]
