"""Decides whether a grant covers a version, for fetches and tasks alike."""

from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Final

from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.access_rules import extended_by_rule
from node.app.consent.entries.coverage import is_covered
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.scopes import scopes_of
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.version_numbers import pinned_version
from node.app.consent.lifecycle.gate import Gate
from node.app.folder.settings import Folder
from node.app.folder.vaults import own_records
from node.base.types import Digest, OrgId
from node.core.permits import Entry, Journal, Kind, Name, Refusal
from node.core.permits.slots import DownloadSlot
from node.edge.vault import Version
from node.ledger.contracts import access

CACHED_MAX: Final = 64


def decide_version(
    gate: Gate, statuses: Statuses, basis: access.Basis, number: int, fetch: Digest | None = None
) -> Refusal | None:
    """Like `why_other_version`, after the rule has decided on a version that is new to its grant. Raises `OSError`."""
    records = own_records(statuses.folder, gate.org)

    def extend(journal: Journal) -> Iterable[Entry]:
        shown = Shown(gate.org, statuses.state, journal, records)
        return extended_by_rule(shown, basis.id, number, fetch, gate.clock.now().wall_ms)

    gate.journal.reconcile(extend)
    return why_other_version(Shown(gate.org, statuses.state, gate.journal.read()), statuses.folder, basis, number)


def why_other_version(shown: Shown, folder: Folder, basis: access.Basis, number: int) -> Refusal | None:
    """Why the grant's permit does not cover the version that has this number on the ledger; None if it does."""
    grant = shown.journal.last(Name.of(Kind.GRANT, basis.id))
    if grant is None:
        return Refusal.NO_PERMIT
    if not permitted_terms(shown.journal, grant).covers(number):
        return Refusal.OTHER_VERSION
    registered = pinned_version(shown, basis.data, number)
    if registered is None:
        return Refusal.OTHER_TERMS
    try:
        # The vault's record counts, because the ledger could hide a column.
        version = _inspected_record(folder.root, shown.org, basis.data, registered.commitment)
    except _Unserved as unserved:
        return unserved.refusal
    if not grant.family and not scopes_of(shown.journal, grant.name, basis.data):
        return Refusal.DATA_PAUSED  # The daemon is still upgrading the permits.
    if shown.journal.release(DownloadSlot(number, basis.id).key) is None:
        # The search for a copy's original reads all records, which is too slow for every chunk.
        shown = replace(shown, records=own_records(folder, shown.org))
    return None if is_covered(shown, grant, number, version) else Refusal.OTHER_VERSION


class _Unserved(Exception):
    """It is raised, so that the answer is not cached."""

    def __init__(self, refusal: Refusal) -> None:
        self.refusal = refusal


@lru_cache(CACHED_MAX)
def _inspected_record(folder: Path, org: OrgId, data: str, root: Digest) -> Version:
    """The gate asks before every chunk. Whether the version still exists is part of its status."""
    version = own_records(Folder(folder), org).find(data.partition("/")[2], root)
    if version is None:
        raise _Unserved(Refusal.DATA_DELETED)
    if version.extras is None:
        raise _Unserved(Refusal.DATA_PAUSED)
    return version
