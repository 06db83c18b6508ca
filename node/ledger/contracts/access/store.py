"""Reads and writes the contract's entries in the state."""

from collections.abc import Iterator
from dataclasses import replace

from node.base.codec import decode, encode
from node.base.types import Digest, OrgId
from node.ledger.contracts import sharing
from node.ledger.contracts.access.terms import GrantTerms
from node.ledger.contracts.access.types import AccessEvent, Availability, Basis, Counts, Fetched, Request, Sealed, State
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Context, View

NAME = "access"


def request(access: View, id_: Digest) -> Request | None:
    """The request with this id."""
    return access.load(Request, request_key(id_))


def asked_operations(access: View, id_: Digest, record: Request) -> tuple[Operation, ...]:
    """All operations that a request names, the widest first."""
    further = access.get(asked_key(id_))
    if further is None:
        return (record.operation,)
    return (record.operation, *decode(tuple[Operation, ...], further))


def stated_terms(access: View, id_: Digest, record: Request) -> GrantTerms:
    """A grant's terms without its agreement's limits. Unless they were stored, they are those of the request."""
    if (stored := access.load(GrantTerms, terms_key(id_))) is not None:
        return stored
    # Only a rule gives a reason for a grant.
    is_by_rule = record.state is State.GRANTED and bool(record.why)
    ruled = () if is_by_rule else None
    return GrantTerms(asked_operations(access, id_, record), agreement=record.agreement, ruled=ruled)


def is_removed(access: View, data: str) -> bool:
    """Whether the owner has said that it has no version of the data set, and has not added one since."""
    removed = access.load(Availability, removed_key(data))
    if removed is None:
        return False
    newest = sharing.data_set(access.other(sharing.NAME), data)
    return newest is not None and newest.number == removed.version


def open_requests(access: View, scope: str) -> Iterator[Digest]:
    """Pending and granted requests. `scope` is `owner`, `owner/name` or `owner/name/requester`."""
    for key, _ in access.scan(f"open/{scope}/"):
        yield _id_in(key)


def sealed(access: View, basis: Digest, version: int) -> Sealed | None:
    """The record of a version's encrypted key for a grant."""
    return access.load(Sealed, sealed_key(basis, version))


def sealed_versions(access: View, basis: Digest) -> list[int]:
    """The versions whose keys were encrypted for a grant, ascending."""
    return [int(key.rpartition("/")[2]) for key, _ in access.scan(f"sealed/{basis.hex()}/")]


def grants_with_keys(access: View) -> list[Digest]:
    """The grants for which a key was ever encrypted, sorted."""
    return sorted({Digest(bytes.fromhex(key.split("/")[1])) for key, _ in access.scan("sealed/")})


def due(access: View, owner: OrgId) -> Iterator[tuple[Digest, int]]:
    """Grants and versions for which the owner still has to encrypt keys, sorted. Some grants may no longer be valid."""
    for key, _ in access.scan(f"due/{owner}/"):
        _, _, basis, version = key.split("/")
        yield Digest(bytes.fromhex(basis)), int(version)


def fetch(access: View, id_: Digest) -> Fetched | None:
    """The fetch with this id."""
    return access.load(Fetched, fetch_key(id_))


def fetches(access: View, basis: Digest) -> int:
    """The number of fetches under a grant."""
    return (access.load(Counts, _fetches_key(basis)) or Counts()).fetches


def counts(access: View, data: str, org: OrgId | None = None) -> Counts:
    """The number of grants and fetches of a data set, for one member or for all."""
    return access.load(Counts, _counts_key(data, org)) or Counts()


def counts_by_member(access: View, data: str) -> dict[OrgId, Counts]:
    """The number of grants and fetches of a data set, for each member that has any."""
    return {OrgId(key.rpartition("/")[2]): decode(Counts, value) for key, value in access.scan(f"count/{data}/")}


def open_count(access: View, data: str, org: OrgId) -> int:
    """The number of a member's pending and granted requests for a data set."""
    return sum(1 for _ in open_requests(access, f"{data}/{org}"))


def add_counts(context: Context, data: str, org: OrgId, *, grants: int = 0, fetches: int = 0) -> None:
    """Add to the counts of the member and of all members."""
    for key in (_counts_key(data, org), _counts_key(data, None)):
        current = context.load(Counts, key) or Counts()
        context.store(key, replace(current, grants=current.grants + grants, fetches=current.fetches + fetches))


def count_fetch(context: Context, basis: Basis) -> None:
    """Count a fetch for the member, for all members, and for the grant."""
    add_counts(context, basis.data, basis.recipient, fetches=1)
    context.store(_fetches_key(basis.id), Counts(fetches=fetches(context, basis.id) + 1))


def emit(context: Context, name: str, basis: Basis, version: int = 0, words: str = "", rule_line: int = 0) -> None:
    """Add an `AccessEvent` to the receipt."""
    context.emit(name, encode(AccessEvent(basis.id, basis.data, basis.recipient, version, words, rule_line)))


def request_key(id_: Digest) -> str:
    """The key of a request."""
    return f"request/{id_.hex()}"


def asked_key(id_: Digest) -> str:
    """The key of a request's further operations."""
    return f"asked/{id_.hex()}"


def terms_key(id_: Digest) -> str:
    """The key of a grant's terms."""
    return f"terms/{id_.hex()}"


def removed_key(data: str) -> str:
    """The key that marks a removed data set."""
    return f"removed/{data}"


def open_key(id_: Digest, record: Request) -> str:
    """The marker key of a pending or granted request."""
    return f"open/{record.data}/{record.requester}/{id_.hex()}"


def sealed_key(basis: Digest, version: int) -> str:
    """The key of a `Sealed` record. The version is padded, so that keys sort by number."""
    return f"sealed/{basis.hex()}/{version:08}"


def due_key(data: str, basis: Digest, version: int) -> str:
    """The key that exists while the owner has to encrypt a version's key; its value is empty."""
    return f"due/{data.partition('/')[0]}/{basis.hex()}/{version:08}"


def unfetched_key(recipient: OrgId, basis: Digest, version: int) -> str:
    """The key that exists until the recipient fetches a version; its value is empty."""
    return f"unfetched/{recipient}/{basis.hex()}/{version:08}"


def fetch_key(id_: Digest) -> str:
    """The key of a fetch."""
    return f"fetch/{id_.hex()}"


def _fetches_key(basis: Digest) -> str:
    return f"fetches/{basis.hex()}"


def _counts_key(data: str, org: OrgId | None) -> str:
    return f"total/{data}" if org is None else f"count/{data}/{org}"


def _id_in(key: str) -> Digest:
    return Digest(bytes.fromhex(key.rpartition("/")[2]))
