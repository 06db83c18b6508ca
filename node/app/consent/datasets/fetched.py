"""The grants under which this member holds other members' rows, and the versions that outlive them.

Nothing here needs a key. Functions that take a folder block, and raise `OSError`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from node.app.consent.datasets.lineage import lineage_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import records_of, stored_records, write_private
from node.base.types import Digest, OrgId
from node.core.permits.lineage import Ancestor
from node.edge.vault import Version
from node.edge.vault.derivations import DerivedMarks
from node.edge.vault.records import received_owners
from node.ledger.contracts import access, sharing
from node.ledger.contracts.access import Basis, State, store
from node.ledger.contracts.contract import Refusal, view
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class Leftover:
    """A stored version that has rows of a grant which has ended, or of a version that its owner has retired."""

    source: str
    """The other member's data set."""
    version: Version
    """Of that data set, or of one that is derived from it."""
    has_ended: bool
    """Whether the grant has."""


def own_requests(state: Readable, org: OrgId, data: str, wanted: State) -> Iterator[Digest]:
    """The member's waiting or granted requests for a data set."""
    entries = view(state, access.NAME)
    for id_ in store.open_requests(entries, f"{data}/{org}"):
        request = store.request(entries, id_)
        if request is not None and request.state is wanted:
            yield id_


def grants_for_data(state: Readable, org: OrgId, data: str) -> list[Basis]:
    """The member's grants for a data set, valid or not: granted requests and the owner's authorization."""
    ids = list(own_requests(state, org, data, State.GRANTED))
    if authorization := sharing.authorized_by(view(state, sharing.NAME), data, org):
        ids.append(authorization)
    bases = (access.basis(state, id_) for id_ in ids)
    return [basis for basis in bases if basis is not None]


def holding_grants(state: Readable, org: OrgId, version: Version) -> list[Digest]:
    """The grant of a version's last fetch, then the other grants in use for which the owner has issued its key."""
    if version.received is None:
        return []
    entries = view(state, access.NAME)
    ids = [version.received.basis]
    for grant in grants_for_data(state, org, version.data):
        if grant.id not in ids and store.fetches(entries, grant.id) and store.sealed(entries, grant.id, version.number):
            ids.append(grant.id)
    return ids


def covers(state: Readable, grant: Digest, number: int) -> bool:
    """Whether a grant covers a version. That a rule has allowed a later one shows only in the owner issuing its key."""
    terms = access.grant_terms(state, grant)
    if terms is None or not terms.covers(number):
        return False
    return not terms.needs_ruling(number) or store.sealed(view(state, access.NAME), grant, number) is not None


def end_of(state: Readable, grant: Digest, time_ms: int) -> Refusal | None:
    """Why a grant that was used has ended; None if it is in force, or the ledger has yet to catch up with it."""
    if not store.fetches(view(state, access.NAME), grant):
        return None
    return access.grant_refusal(state, grant, time_ms=time_ms)


def is_retired_by_owner(folder: Folder, org: OrgId, data: str, root: Digest) -> bool:
    """Whether the owner of a fetched version has said that an opt-out has retired it."""
    owner, _, name = data.partition("/")
    return records_of(folder, org, owner).is_retired_by_owner(name, root)


def leftovers(folder: Folder, org: OrgId, state: Readable, time_ms: int) -> Iterator[Leftover]:
    """What this member should delete, with the derived versions first."""
    is_retired = partial(is_retired_by_owner, folder, org)
    lineage = lineage_of(folder)
    for data in lineage.derived():
        ended = {each.grant for each in lineage.origins(data) if each.grant and end_of(state, each.grant, time_ms)}
        retired = {each.root for each in lineage.ancestors(data) if each.grant and is_retired(each.data, each.root)}
        if not ended and not retired:
            continue
        for version in stored_records(folder, org, data):
            ancestors = lineage.fetched_at(data, version.copy_of or version.root)
            for source in sorted({each.data for each in ancestors if each.grant in ended or each.root in retired}):
                has_ended = any(each.data == source and each.grant in ended for each in ancestors)
                yield Leftover(source, version, has_ended)
    for version in _fetched_versions(folder, org):
        has_ended = all(end_of(state, grant, time_ms) for grant in holding_grants(state, org, version))
        if has_ended or is_retired(version.data, version.root):
            yield Leftover(version.data, version, has_ended)


def holds_rows(folder: Folder, state: Readable, grant: Basis) -> bool:
    """Whether the vault may have rows of a version of this grant, even under another grant or in a damaged record."""
    org = grant.recipient
    numbers = store.sealed_versions(view(state, access.NAME), grant.id)
    if set(numbers).intersection(_stored_numbers(folder, org, grant.data)):
        return True
    registered = sharing.versions(view(state, sharing.NAME), grant.data)
    roots = {version.commitment for version in registered if version.number in numbers}
    for data in lineage_of(folder).descendants([grant.data]):
        if any(each.grant == grant.id or each.root in roots for each in _held_ancestors(folder, org, data)):
            return True
    return bool(_untraced(folder, org, grant.data))


def _held_ancestors(folder: Folder, org: OrgId, data: str) -> Iterator[Ancestor]:
    """The fetched versions whose rows a derived data set still has. A damaged version may have those of any."""
    lineage = lineage_of(folder)
    versions, damages = records_of(folder, org, org).look(data.partition("/")[2])
    if damages:
        yield from lineage.ancestors(data)
    for version in versions:
        yield from lineage.fetched_at(data, version.copy_of or version.root)


def _untraced(folder: Folder, org: OrgId, source: str) -> list[str]:
    """The stored data sets that may be derived from `source`, but whose grants a restored journal has lost."""
    lineage = lineage_of(folder)
    names = []
    for name, sources in DerivedMarks(folder.vault, write_private).ancestors().items():
        data = f"{org}/{name}"
        may_have_rows = source in sources or not sources
        if may_have_rows and not lineage.origins(data) and _stored_numbers(folder, org, data):
            names.append(data)
    return names


def _stored_numbers(folder: Folder, org: OrgId, data: str) -> list[int]:
    owner, _, name = data.partition("/")
    return records_of(folder, org, owner).numbers(name)


def _fetched_versions(folder: Folder, org: OrgId) -> Iterator[Version]:
    for owner in received_owners(folder.vault):
        records = records_of(folder, org, owner)
        for name in records.names():
            yield from records.look(name)[0]
