"""Encrypted replicas of data sets, which other members hold for the owner.

A holder cannot read its replica. It serves the replica to the owner and to members that may fetch the data set. The
list of holders is public to all members.

==================================================  =============================================================
key                                                 value
==================================================  =============================================================
``copy/<owner>/<name>/<version>/<holder>``          `DataCopy`
``at/<holder>/<owner>/<name>/<version>``            empty; index of requested and held replicas by holder
``dropped/<owner>/<name>/<version>/<holder>``       `Dropped`: why it declined; kept until it is asked again
==================================================  =============================================================

Refusals: unknown-data, not-owner, unknown-version, unknown-holder, own-data, already-asked, too-many, not-asked,
already-held, bad-reason.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from node.base.codec import decode, encode
from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import (
    Call,
    Context,
    Contract,
    Examples,
    Method,
    Rejected,
    View,
    require_reason,
    view,
)
from node.ledger.state import Readable

NAME = "replicas"
REPLICAS_MAX = 16
"""Maximum number of replicas per version."""
ASKED_MAX = 256
"""Maximum number of replicas that one owner may request from one holder, which checks all of them regularly."""


@dataclass(frozen=True, slots=True)
class Replicate:
    """`replicate`: the caller asks another member to hold a replica of a version of its data set."""

    data: str
    """`owner/name`."""
    version: int
    holder: OrgId


@dataclass(frozen=True, slots=True)
class Release:
    """`release`: the owner tells a holder to delete its replica."""

    data: str
    version: int
    holder: OrgId


@dataclass(frozen=True, slots=True)
class Hold:
    """`hold`: the caller has stored the complete replica."""

    data: str
    version: int


@dataclass(frozen=True, slots=True)
class Drop:
    """`drop`: the caller declines to hold a replica, or has deleted it."""

    data: str
    version: int
    why: str


@dataclass(frozen=True, slots=True)
class DataCopy:
    """A requested or held replica."""

    asked_ms: int
    held_ms: int | None
    """When the holder finished downloading it; None until then."""


@dataclass(frozen=True, slots=True)
class Dropped:
    """Why a member declined or deleted a replica."""

    why: str
    time_ms: int


@dataclass(frozen=True, slots=True)
class Change:
    """The body of every event: asked, held, dropped, released."""

    data: str
    version: int
    holder: OrgId
    words: str


def replica(replicas: View, data: str, version: int, holder: OrgId) -> DataCopy | None:
    """The replica at this holder."""
    return replicas.load(DataCopy, _key(data, version, holder))


def copies(replicas: View, data: str, version: int) -> Iterator[tuple[OrgId, DataCopy]]:
    """The replicas of a version, by holder."""
    for key, value in replicas.scan(f"copy/{data}/{version:08}/"):
        yield OrgId(key.rpartition("/")[2]), decode(DataCopy, value)


def dropped(replicas: View, data: str, version: int) -> Iterator[tuple[OrgId, Dropped]]:
    """The members that declined or deleted a replica of this version."""
    for key, value in replicas.scan(f"dropped/{data}/{version:08}/"):
        yield OrgId(key.rpartition("/")[2]), decode(Dropped, value)


def kept_at(replicas: View, holder: OrgId) -> Iterator[tuple[str, int]]:
    """The data sets and versions that the holder holds or was asked to hold."""
    for key, _ in replicas.scan(f"at/{holder}/"):
        _, _, owner, name, version = key.split("/")
        yield f"{owner}/{name}", int(version)


def why_not_copied(ledger: Readable, data: str, version: int, peer: OrgId) -> str | None:
    """Why the peer may not download this version as a replica holder or as its owner; None if it may."""
    if data_owner(data) == peer or replica(view(ledger, NAME), data, version, peer) is not None:
        return None
    return f"{peer} neither owns {data} nor was asked to keep a copy of version {version}."


def _replicate(context: Context, call: Replicate) -> None:
    _require_own_version(context, call.data, call.version)
    if call.holder == context.org:
        raise Rejected("own-data", "A copy is kept by another member than the owner.")
    if call.holder not in context.members.keys:
        raise Rejected("unknown-holder", "The holder is not a member of this network.")
    if replica(context, call.data, call.version, call.holder) is not None:
        raise Rejected("already-asked", "This member was asked to keep this version already.")
    if sum(1 for _ in copies(context, call.data, call.version)) >= REPLICAS_MAX:
        raise Rejected("too-many", f"A version has at most {REPLICAS_MAX} copies; release one first.")
    if sum(1 for _ in context.scan(f"at/{call.holder}/{context.org}/")) >= ASKED_MAX:
        raise Rejected("too-many", f"A member keeps at most {ASKED_MAX} copies for you; release one first.")
    context.store(_key(call.data, call.version, call.holder), DataCopy(context.time_ms, None))
    context.put(_holder_key(call.data, call.version, call.holder), b"")
    context.delete(_dropped_key(call.data, call.version, call.holder))
    _emit(context, "asked", call.data, call.version, call.holder)


def _release(context: Context, call: Release) -> None:
    _require_own_version(context, call.data, call.version)
    _require_asked(context, call.data, call.version, call.holder)
    _remove_replica(context, "released", call.data, call.version, call.holder)


def _hold(context: Context, call: Hold) -> None:
    record = _require_asked(context, call.data, call.version, context.org)
    if record.held_ms is not None:
        raise Rejected("already-held", "The ledger says already that this copy is held.")
    context.store(_key(call.data, call.version, context.org), replace(record, held_ms=context.time_ms))
    _emit(context, "held", call.data, call.version, context.org)


def _drop(context: Context, call: Drop) -> None:
    _require_asked(context, call.data, call.version, context.org)
    require_reason(call.why)
    _remove_replica(context, "dropped", call.data, call.version, context.org, call.why)
    context.store(_dropped_key(call.data, call.version, context.org), Dropped(call.why, context.time_ms))


def _remove_replica(context: Context, event: str, data: str, version: int, holder: OrgId, reason: str = "") -> None:
    context.delete(_key(data, version, holder))
    context.delete(_holder_key(data, version, holder))
    _emit(context, event, data, version, holder, reason)


def _require_own_version(context: Context, data: str, version: int) -> None:
    sharing.require_own(context.other(sharing.NAME), data, context.org)
    if sharing.version(context.other(sharing.NAME), data, version) is None:
        raise Rejected("unknown-version", "The data set has no version of this number.")


def _require_asked(context: Context, data: str, version: int, holder: OrgId) -> DataCopy:
    record = replica(context, data, version, holder)
    if record is None:
        raise Rejected("not-asked", "Nobody asked this member to keep this version.")
    return record


def _emit(context: Context, event: str, data: str, version: int, holder: OrgId, reason: str = "") -> None:
    context.emit(event, encode(Change(data, version, holder, reason)))


def _key(data: str, version: int, holder: OrgId) -> str:
    return f"copy/{data}/{version:08}/{holder}"


def _dropped_key(data: str, version: int, holder: OrgId) -> str:
    return f"dropped/{data}/{version:08}/{holder}"


def _holder_key(data: str, version: int, holder: OrgId) -> str:
    return f"at/{holder}/{data}/{version:08}"


def _examples() -> Examples:
    yield Call("ada", "register", sharing.Register("x", Digest(bytes(32))), sharing.SHARING)
    for holder in ("bob", "cid", "dot"):
        yield Call("ada", "replicate", Replicate("ada/x", 1, OrgId(holder)))
    yield Call("bob", "hold", Hold("ada/x", 1))
    yield Call("ada", "release", Release("ada/x", 1, OrgId("cid")))


REPLICAS = Contract(
    NAME,
    {
        "replicate": Method(Replicate, _replicate),
        "release": Method(Release, _release),
        "hold": Method(Hold, _hold),
        "drop": Method(Drop, _drop),
    },
    examples=_examples,
)
