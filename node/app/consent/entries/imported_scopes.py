"""Gives a scope to each grant and rule from a release without scopes. It stops and deletes nothing.

The permit gets the columns of the version that was the latest when it was given. If the ledger and the vault disagree
on which that was, it covers nothing until a person confirms a version.
"""

from collections.abc import Iterator
from dataclasses import replace

from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.scopes import Scope, scope_entry, scope_of, scopes_of
from node.app.consent.entries.shown import Shown
from node.core.permits import Journal, Kind, Permit, Release
from node.edge.vault import Version
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

SCOPED_KINDS = (Kind.GRANT, Kind.RULE)


def unscoped(journal: Journal) -> Iterator[tuple[Permit, str]]:
    """Each permit that lacks a scope, with the data set. A rule's grant needs none, because the rule has one."""
    for permit in journal.permits(*SCOPED_KINDS):
        if permit.name.kind is Kind.RULE or not permit.family:
            yield from ((permit, data) for data in permit.data if not scopes_of(journal, permit.name, data))


def imported_scopes(shown: Shown) -> Iterator[Release]:
    """The entries for the `unscoped` permits, once the ledger has their data sets."""
    for permit, data in unscoped(shown.journal):
        if sharing.data_set(view(shown.state, sharing.NAME), data) is not None:
            scope = replace(_scope(shown, permit, data), is_imported=True)
            yield scope_entry(shown.journal, permit.name, data, scope)


def _scope(shown: Shown, permit: Permit, data: str) -> Scope:
    given_ms = shown.journal.history(permit.name)[0].time_ms
    older = [version for version in shown.stored(data) if version.added_ms <= given_ms]
    newest = max((version.number for version in older), default=0)
    is_grant = permit.name.kind is Kind.GRANT
    if is_grant and permitted_terms(shown.journal, permit).versions is not None:
        return Scope(None, (), newest=newest)
    seen = _latest_then(shown, data, given_ms)
    if seen is None or any(each.transaction is not None and each.order[0] > seen.order[0] for each in older):
        return Scope((), ())
    # Its approver was shown only the columns.
    scope = scope_of(shown.journal, shown.records, [replace(seen, extras=())], newest=newest)
    return replace(scope, first=seen.order[0]) if is_grant else scope


def _latest_then(shown: Shown, data: str, time_ms: int) -> Version | None:
    """By the ledger. If that version was erased, its replacement has the same columns."""
    lineage = shown.journal.lineage
    registered = sharing.versions(view(shown.state, sharing.NAME), data)
    roots = [version.commitment for version in registered if version.registered_ms <= time_ms]
    if not roots:
        return None
    same_rows = [each for each in shown.stored(data) if lineage.original(each.root) == lineage.original(roots[-1])]
    exact = [each for each in same_rows if each.root == roots[-1]]
    return next(iter(exact or same_rows), None)
