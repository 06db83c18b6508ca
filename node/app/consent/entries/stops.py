"""Builds the stops and the lower budgets that several kinds of permit need."""

from collections.abc import Iterable, Iterator

from node.app.consent.entries.shown import ADOPTED, Shown, budget_permit
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop
from node.core.permits.slots import ProposalSlot
from node.ledger.contracts import privacy


def new_stops(journal: Journal, names: Iterable[Name], reason: str) -> list[Stop]:
    """Stops for those names that have none."""
    return [Stop(name, reason) for name in dict.fromkeys(names) if journal.stop(name) is None]


def own_proposal(id_: Digest) -> Release:
    """Records that this member has proposed a job or a version of a study, which the ledger could also pretend."""
    return Release(Name.of(Kind.PROPOSAL, id_), ProposalSlot(id_).key)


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


def family_names(journal: Journal, kind: Kind, family: str) -> list[Name]:
    """The versions of a study or a rule, except stopped ones."""
    return [permit.name for permit in journal.permits(kind) if permit.family == family]
