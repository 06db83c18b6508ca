"""Decides whether a grant covers a version in the vault."""

from node.app.consent.entries.comparisons import has_replaced_rows, held_predecessor
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.scopes import scopes_of
from node.app.consent.entries.shown import Shown
from node.base.codec import decode
from node.core.permits import Permit
from node.edge.vault import Version
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view


def is_covered(shown: Shown, grant: Permit, number: int, version: Version) -> bool:
    """Whether a person or the rule has permitted the version that has this number on the ledger."""
    return is_within_terms(shown, grant, number, version) and not shows_who_left(shown, grant, version)


def is_within_terms(shown: Shown, grant: Permit, number: int, version: Version) -> bool:
    """Like `is_covered`, whatever the recipient could learn by a comparison."""
    basis = decode(access.Basis, grant.terms)
    terms = permitted_terms(shown.journal, grant)
    if not terms.covers(number) or terms.unlisted(column.name for column in version.columns):
        return False
    if number in (terms.ruled or ()):
        return True
    scopes = scopes_of(shown.journal, grant.name, basis.data)
    return any(scope.covers(shown.journal, shown.records, version, basis.purpose) for scope in scopes)


def shows_who_left(shown: Shown, grant: Permit, version: Version) -> bool:
    """Whether the recipient has its rows from before an opt-out, and no approver of the grant has accepted that."""
    for scope in scopes_of(shown.journal, grant.name, version.data):
        if version.number <= scope.newest and scope.includes(version.order[0]):
            return False
    return held_predecessor(shown, version.data, grant.orgs[0], version.root) is not None


def awaited_version(shown: Shown, grant: Permit) -> int | None:
    """The latest version's number, if an upgrade or an opt-out has made it wait for a person."""
    data = grant.data[0]
    scopes = scopes_of(shown.journal, grant.name, data)
    is_imported = bool(scopes) and scopes[-1].is_imported
    newest = sharing.data_set(view(shown.state, sharing.NAME), data)
    # The inbox asks often, so most grants must need no record of the vault.
    if newest is None or not (is_imported or has_replaced_rows(shown.journal.lineage, data, newest.commitment)):
        return None
    latest = shown.latest(data)
    terms = permitted_terms(shown.journal, grant)
    if latest is None or latest.root != newest.commitment or latest.extras is None:
        return None
    if not terms.covers(newest.number) or terms.unlisted(column.name for column in latest.columns):
        return None
    if is_imported and not is_within_terms(shown, grant, newest.number, latest):
        return newest.number
    if terms.releases_rows and shows_who_left(shown, grant, latest):
        return newest.number
    return None
