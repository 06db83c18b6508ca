"""Which members have a key of this member's data sets. The ledger can add names, but hide none."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass

from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.overview import MALFORMED
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Name, Release
from node.core.permits.slots import DownloadSlot
from node.ledger.contracts import access
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class _GivenKey:
    data: str
    version: int
    org: OrgId
    grant: Digest


def key_holders(shown: Shown) -> dict[str, set[OrgId]]:
    """For each data set, the members that were sent the key of any version, even if their grants have ended."""
    holders = defaultdict[str, set[OrgId]](set)
    for (data, _), orgs in version_holders(shown).items():
        holders[data].update(orgs)
    return dict(holders)


def version_holders(shown: Shown) -> dict[tuple[str, int], set[OrgId]]:
    """The same for each version, by its data set and its number on the ledger."""
    holders = defaultdict[tuple[str, int], set[OrgId]](set)
    for key in _given_keys(shown):
        holders[key.data, key.version].add(key.org)
    return dict(holders)


def stated_deletions(shown: Shown, data: str, versions: Collection[int]) -> set[OrgId]:
    """The holders of these versions that have stated a deletion for every grant under which they got one."""
    keys = [key for key in _given_keys(shown) if key.data == data and key.version in versions]
    with suppress(*MALFORMED):
        silent = {key.org for key in keys if access.deletion(shown.state, key.grant) is None}
        return {key.org for key in keys} - silent
    return set()


def _given_keys(shown: Shown) -> Iterator[_GivenKey]:
    for grant in shown.journal.permits(Kind.GRANT, stopped=True):
        for release in shown.journal.releases(grant.name):
            if (slot := DownloadSlot.parse(release.slot)) is not None:
                id_ = Digest(bytes.fromhex(grant.name.id))
                yield from (_GivenKey(grant.data[0], slot.version, org, id_) for org in grant.orgs)
    with suppress(*MALFORMED):
        for basis, version in _unrecorded_keys(shown):
            yield _GivenKey(basis.data, version, basis.recipient, basis.id)


def missed_keys(shown: Shown) -> Iterator[Release]:
    """The releases that a restored journal lacks. It assumes that every fetch on the ledger got its key."""
    entries = view(shown.state, access.NAME)
    for basis, version in _sealed_keys(shown):
        slot = DownloadSlot(version, basis.id).key
        if access.store.fetches(entries, basis.id) and shown.journal.release(slot) is None:
            yield Release(Name.of(Kind.GRANT, basis.id), slot)


def _unrecorded_keys(shown: Shown) -> Iterator[tuple[access.Basis, int]]:
    """The grants with a key that is older than the journal, or whose permit is lost. Those keys count as sent."""
    journal = shown.journal
    entries = view(shown.state, access.NAME)
    began_ms = min((journal.history(each.name)[0].time_ms for each in journal.permits(stopped=True)), default=0)
    for basis, version in _sealed_keys(shown):
        sealed = access.store.sealed(entries, basis.id, version)
        is_older = sealed is not None and sealed.time_ms < began_ms
        if is_older or journal.last(Name.of(Kind.GRANT, basis.id)) is None:
            yield basis, version


def _sealed_keys(shown: Shown) -> Iterator[tuple[access.Basis, int]]:
    entries = view(shown.state, access.NAME)
    for id_ in access.store.grants_with_keys(entries):
        basis = access.basis(shown.state, id_)
        if basis is not None and data_owner(basis.data) == shown.org:
            for version in access.store.sealed_versions(entries, id_):
                yield basis, version
