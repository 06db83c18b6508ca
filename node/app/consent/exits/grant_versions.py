"""Decides whether a grant covers a version, for fetches and tasks alike."""

from collections.abc import Iterable
from functools import partial

from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.access_rules import extended_by_rule
from node.app.consent.entries.comparisons import comparable_versions
from node.app.consent.entries.grant_terms import own_terms
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.version_numbers import pinned_version
from node.app.consent.lifecycle.gate import Gate
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.base.types import Digest
from node.core.permits import Entry, Journal, Kind, Name, Refusal
from node.ledger.contracts import access, sharing


def decide_version(
    gate: Gate, statuses: Statuses, basis: access.Basis, number: int, fetch: Digest | None = None
) -> Refusal | None:
    """Like `why_other_version`, after the rule has decided on a version that is new to its grant. Raises `OSError`."""
    stored = partial(stored_records, statuses.folder, gate.org)

    def extend(journal: Journal) -> Iterable[Entry]:
        shown = Shown(gate.org, statuses.state, journal)
        return extended_by_rule(shown, basis.id, number, fetch, stored, gate.clock.now().wall_ms)

    gate.journal.reconcile(extend)
    return why_other_version(Shown(gate.org, statuses.state, gate.journal.read()), statuses.folder, basis, number)


def why_other_version(shown: Shown, folder: Folder, basis: access.Basis, number: int) -> Refusal | None:
    """Why the grant's permit does not cover the version that has this number on the ledger; None if it does."""
    terms = own_terms(shown.journal, basis.id)
    if terms is None:
        return Refusal.NO_PERMIT
    if terms.versions is None and terms.ruled is None and terms.columns is None:
        return None
    if not terms.covers(number) or terms.needs_ruling(number):
        return Refusal.OTHER_VERSION
    version = pinned_version(shown, basis.data, number)
    if version is None:
        return Refusal.OTHER_TERMS
    if terms.versions is not None and _is_unaccepted_replacement(shown, basis, version):
        return Refusal.OTHER_VERSION
    if terms.columns is None:
        return None
    # The vault's record counts, because the ledger could hide a column.
    for record in stored_records(folder, shown.org, basis.data):
        if record.root == version.commitment and not terms.unlisted(column.name for column in record.columns):
            return None
    return Refusal.OTHER_VERSION


def _is_unaccepted_replacement(shown: Shown, basis: access.Basis, version: sharing.DataSet) -> bool:
    """An agreement can list a number before an opt-out takes it. Only a person's later grant accepts that risk."""
    replacement = shown.journal.lineage.replacement(version.commitment)
    grant = shown.journal.last(Name.of(Kind.GRANT, basis.id))
    if replacement is None or grant is None:
        return False
    granted_ms = shown.journal.history(grant.name)[0].time_ms
    if not grant.family and granted_ms >= replacement.time_ms:
        return False
    return version.number in comparable_versions(shown, basis.data, basis.recipient)
