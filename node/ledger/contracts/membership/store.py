"""Reads and writes the membership contract's entries in the state. The package's docstring lists their keys."""

from collections.abc import Iterator
from hashlib import sha256

from node.base.codec import decode, encode
from node.base.types import Card, CardBody, Digest, Height, OrgId, PublicKey
from node.ledger.contracts.contract import View, WritableView
from node.ledger.contracts.membership.types import (
    Certificates,
    Change,
    Departure,
    KnownKey,
    MemberStatus,
    OpenMotion,
    Queued,
    State,
)

NAME = "membership"
UPGRADE_KEY = "upgrade"


def cel_version_at(membership: View, height: Height) -> str | None:
    """The version of cel-expr-python that was adopted for this height; None if it is still the genesis's."""
    version = None
    for key, value in membership.scan("cel/"):
        if key > cel_key(height):
            break
        version = value.decode()
    return version


def cel_coming(membership: View, height: Height) -> Iterator[tuple[Height, str]]:
    """The versions that were adopted for heights above this one, with the first height of each."""
    for key, value in membership.scan("cel/"):
        if key > cel_key(height):
            yield Height(int(key.removeprefix("cel/"))), value.decode()


def cel_key(height: Height) -> str:
    """The key of the version that is used from this height on."""
    return f"cel/{height:020}"


def passed_upgrade(membership: View) -> int | None:
    """The protocol version that was adopted in the current block, if any."""
    return membership.load(int, UPGRADE_KEY)


def take_upgrade(membership: WritableView) -> int | None:
    """Remove and return `passed_upgrade`."""
    version = passed_upgrade(membership)
    if version is not None:
        membership.delete(UPGRADE_KEY)
    return version


def card_of(membership: View, org: OrgId) -> Card | None:
    """The newest card of an organisation, whatever its status."""
    return membership.load(Card, f"card/{org}")


def status_of(membership: View, org: OrgId) -> MemberStatus | None:
    """The organisation's status; None if it was never admitted."""
    return membership.load(MemberStatus, f"standing/{org}")


def statuses(membership: View) -> Iterator[tuple[OrgId, MemberStatus]]:
    """All organisations that were ever admitted, sorted by name."""
    for key, value in membership.scan("standing/"):
        yield OrgId(key.removeprefix("standing/")), decode(MemberStatus, value)


def candidates(membership: View) -> tuple[OrgId, ...]:
    """Organisations that were admitted and do not vote yet, sorted."""
    return tuple(OrgId(key.removeprefix("candidate/")) for key, _ in membership.scan("candidate/"))


def may_connect(membership: View, org: OrgId) -> bool:
    """Whether the organisation is a member in force or a candidate."""
    status = status_of(membership, org)
    return status is not None and status.state in (State.CANDIDATE, State.MEMBER)


def certificates_of(membership: View, org: OrgId) -> tuple[bytes, ...]:
    """The TLS certificates (DER) that the organisation may show now, newest first, without revoked ones."""
    certificates = membership.load(Certificates, f"certificates/{org}")
    if certificates is None:
        return ()
    valid = (certificates.current,) if certificates.previous is None else (certificates.current, certificates.previous)
    return tuple(certificate for certificate in valid if not is_revoked(membership, org, fingerprint(certificate)))


def epoch(membership: View) -> int:
    """A counter that is incremented whenever the allowed peers, certificates or addresses change."""
    value = membership.get("epoch")
    return 0 if value is None else decode(int, value)


def fingerprint(certificate: bytes) -> PublicKey:
    """The SHA-256 of a TLS certificate, which identifies the TLS key."""
    return PublicKey(sha256(certificate).digest())


def keys_of(body: CardBody) -> tuple[PublicKey, ...]:
    """Every key that a card names."""
    return (body.organisation_key, body.node_key, body.data_key, fingerprint(body.tls_certificate))


def known_key(membership: View, org: OrgId, key: PublicKey) -> KnownKey | None:
    """The record of an organisation's key; None if no accepted card had it."""
    return membership.load(KnownKey, key_key(org, key))


def is_revoked(membership: View, org: OrgId, key: PublicKey) -> bool:
    """Whether the members revoked this key of the organisation."""
    record = known_key(membership, org, key)
    return record is not None and record.revoked


def key_key(org: OrgId, key: PublicKey) -> str:
    """The state's key for the record of an organisation's key.

    It contains the organisation, because others could otherwise claim the keys on a card before it is on the ledger.
    """
    return f"key/{org}/{key.hex()}"


def replaced_key(membership: View, org: OrgId) -> PublicKey | None:
    """The node key that was in force before the organisation's last rotation; None before the first."""
    value = membership.get(f"replaced/{org}")
    return None if value is None else PublicKey(value)


def open_motion(membership: View, id_: Digest) -> OpenMotion | None:
    """The motion with this id, open or expired."""
    return membership.load(OpenMotion, f"motion/{id_.hex()}")


def open_motions(membership: View) -> Iterator[tuple[Digest, OpenMotion]]:
    """All motions that have not passed, including expired ones that were not deleted yet."""
    for key, value in membership.scan("motion/"):
        yield Digest(bytes.fromhex(key.removeprefix("motion/"))), decode(OpenMotion, value)


def queue(membership: View) -> list[tuple[str, Queued]]:
    """The accepted changes that are not in force yet, with their keys, in order."""
    return [(key, decode(Queued, value)) for key, value in membership.scan("queue/")]


def departing(membership: View) -> dict[OrgId, State]:
    """The members whose suspension or removal is queued, with the state that they will have."""
    changes = (queued.change for _, queued in queue(membership))
    return {change.org: change.state for change in changes if isinstance(change, Departure)}


def absent_key(org: OrgId) -> str:
    """The key that exists from a refounding without this organisation until it is admitted again."""
    return f"absent/{org}"


def has_queue(membership: View) -> bool:
    """Whether accepted changes wait for a block."""
    return next(membership.scan("queue/"), None) is not None


def set_status(membership: WritableView, org: OrgId, state: State, since: Height) -> None:
    """Set an organisation's state. Its card must be on the ledger."""
    card = card_of(membership, org)
    assert card is not None, f"{org} has a status, so it has a card"
    membership.store(f"standing/{org}", MemberStatus(state, since, card.body.tls_until_ms))
    if state is State.CANDIDATE:
        membership.put(f"candidate/{org}", b"")
    else:
        membership.delete(f"candidate/{org}")
    increment_epoch(membership)


def increment_epoch(membership: WritableView) -> None:
    """Increment `epoch`."""
    membership.put("epoch", encode(epoch(membership) + 1))


def append_change(membership: WritableView, change: Change, height: Height) -> None:
    """Append a change, accepted by block `height`, to the queue."""
    waiting = queue(membership)
    number = int(waiting[-1][0].removeprefix("queue/")) + 1 if waiting else 0
    membership.store(f"queue/{number:020d}", Queued(change, height))
