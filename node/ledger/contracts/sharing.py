"""Data sets: an owner registers them, authorises others to receive them, and records hand-overs.

The ledger never contains the data, only a commitment that reveals nothing about it: the Merkle root of the encrypted
chunks, or a salted digest. A data set's `Description` is public to all members: kind, size, columns, label,
purpose and schema.

A data set is called `owner/name`, so that nobody can take another's name.

=============================================  ==================================================
key                                            value
=============================================  ==================================================
``data/<owner>/<name>``                        `DataSet`: the newest version
``version/<owner>/<name>/<number>``            `DataSet`: the versions before it
``listed/all/...``                             data sets, newest first: `Context.enlist`
``grant/<owner>/<name>/<recipient>``           `Grant`: in force or withdrawn
``authorization/<transaction>``                `Authorize`: what this transaction, in hex, gave
``share/<owner>/<name>/<recipient>/<digest>``  `HandOver`: handed over under this commitment, in hex
=============================================  ==================================================

Refusals: bad-name, bad-description, unknown-schema, already-registered, unknown-data, not-owner, unknown-recipient,
own-data, already-authorized, not-authorized, revoked, already-shared.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from node.base.codec import decode, encode
from node.base.types import Digest, OrgId, is_data_name
from node.ledger.contracts import schemas
from node.ledger.contracts.contract import Call, Context, Contract, Examples, Method, Rejected, View, is_text

NAME = "sharing"

KINDS = frozenset({"csv", "parquet", "jsonl", "npz", "images"})
STATISTICAL_KINDS = frozenset({"sav", "dta", "sas7bdat", "xpt"})
STATISTICAL_KINDS_SINCE = 3
TEXT_CHARACTERS_MAX = 500
"""Maximum length of a label or purpose."""
COLUMNS_MAX = 512
COLUMN_CHARACTERS_MAX = 200
SIZE_MAX = 1 << 62


@dataclass(frozen=True, slots=True)
class Column:
    """A column's name and type, as detected by the owner's vault."""

    name: str
    type: str


@dataclass(frozen=True, slots=True)
class Description:
    """The metadata that the owner publishes about a data set. It stays public to all members."""

    kind: str
    """One of `KINDS` or `STATISTICAL_KINDS`."""
    label: str
    purpose: str
    """What the data may be used for, as free text."""
    plain_bytes: int
    chunks: int
    """The number of encrypted chunks, including those of the manifest."""
    columns: tuple[Column, ...]
    """At most the first `COLUMNS_MAX` columns."""
    schema: str | None = None
    """`owner/name/number` of the schema that the rows follow, according to the owner; None if it names none."""


@dataclass(frozen=True, slots=True)
class Register:
    """`register`: register the caller's data set, or a new version of it."""

    name: str
    commitment: Digest
    description: Description | None = None
    """None publishes nothing but the data set's name."""


@dataclass(frozen=True, slots=True)
class Authorize:
    """`authorize`: the recipient may receive the caller's data set from now on."""

    data: str
    recipient: OrgId


@dataclass(frozen=True, slots=True)
class Unauthorize:
    """`unauthorize`: the recipient may no longer receive it. What it already received cannot be taken back."""

    data: str
    recipient: OrgId


@dataclass(frozen=True, slots=True)
class ShareData:
    """`share`: record that the caller hands over its data set. The commitment is the salted digest of the file."""

    data: str
    recipient: OrgId
    commitment: Digest


@dataclass(frozen=True, slots=True)
class DataSet:
    """One version of a registered data set."""

    owner: OrgId
    number: int
    """Counts up from 1."""
    commitment: Digest
    registered_ms: int
    description: Description | None
    """Without its columns."""
    columns_form: bytes
    """The encoded columns. They are decoded only when needed: hundreds take ten times as long as everything else."""

    @property
    def columns(self) -> tuple[Column, ...]:
        """The columns in the description; empty if there is none."""
        return decode(tuple[Column, ...], self.columns_form)


@dataclass(frozen=True, slots=True)
class Grant:
    """Whether a recipient may receive a data set."""

    in_force: bool
    since_ms: int
    transaction: Digest
    """The id of the `authorize` or `unauthorize` that set this."""


@dataclass(frozen=True, slots=True)
class HandOver:
    """A recorded hand-over."""

    transaction: Digest
    time_ms: int


def data_set(sharing: View, data: str) -> DataSet | None:
    """The data set called `owner/name`."""
    return sharing.load(DataSet, f"data/{data}")


def versions(sharing: View, data: str) -> Iterator[DataSet]:
    """All versions of the data set called `owner/name`, oldest first."""
    for _, value in sharing.scan(f"version/{data}/"):
        yield decode(DataSet, value)
    if (newest := data_set(sharing, data)) is not None:
        yield newest


def version(sharing: View, data: str, number: int) -> DataSet | None:
    """One version of the data set called `owner/name`."""
    newest = data_set(sharing, data)
    if newest is None or newest.number == number:
        return newest
    return sharing.load(DataSet, f"version/{data}/{number:08}") if 0 < number < newest.number else None


def require_own(sharing: View, data: str, org: OrgId) -> None:
    """Refuse a data set that does not exist (`unknown-data`) or belongs to another member (`not-owner`)."""
    record = data_set(sharing, data)
    if record is None:
        raise Rejected("unknown-data", "No data set is registered under this name; its form is owner/name.")
    if record.owner != org:
        raise Rejected("not-owner", "Only the owner of the data set may do this.")


def authorization(sharing: View, transaction: Digest) -> Authorize | None:
    """The `authorize` with this id. `is_authorization_in_force` says whether it is still valid."""
    return sharing.load(Authorize, f"authorization/{transaction.hex()}")


def is_authorization_in_force(sharing: View, transaction: Digest) -> bool:
    """Whether the `authorize` with this id was neither withdrawn nor replaced by a later one."""
    call = authorization(sharing, transaction)
    return call is not None and authorized_by(sharing, call.data, call.recipient) == transaction


def authorized_by(sharing: View, data: str, recipient: OrgId) -> Digest | None:
    """The id of the `authorize` that permits the recipient to receive the data set now; None if there is none."""
    grant = sharing.load(Grant, f"grant/{data}/{recipient}")
    return grant.transaction if grant is not None and grant.in_force else None


def may_receive(sharing: View, data: str, recipient: OrgId) -> bool:
    """Whether the recipient may receive the data set now."""
    return authorized_by(sharing, data, recipient) is not None


def _register(context: Context, call: Register) -> None:
    if not is_data_name(call.name):
        raise Rejected("bad-name", "A data set's name is 1 to 63 of a-z, 0-9, '.', '-' and '_'.")
    data = f"{context.org}/{call.name}"
    if call.description is not None:
        _check_description(call.description, context.protocol)
        _check_schema(context, call.description.schema)
    previous = data_set(context, data)
    if previous is not None and previous.commitment == call.commitment:
        raise Rejected("already-registered", "This very version of the data set is registered already.")
    number = 1 if previous is None else previous.number + 1
    description = call.description
    columns = encode(() if description is None else description.columns, tuple[Column, ...])
    description = None if description is None else replace(description, columns=())
    version = DataSet(context.org, number, call.commitment, context.time_ms, description, columns)
    if previous is None:
        context.enlist("all", data)
    else:
        context.store(f"version/{data}/{previous.number:08}", previous)
    context.store(f"data/{data}", version)
    context.emit("registered", encode(call))


def is_known_kind(kind: str, protocol: int) -> bool:
    """Whether a data set of this kind can be registered under this protocol version."""
    return kind in KINDS or (kind in STATISTICAL_KINDS and protocol >= STATISTICAL_KINDS_SINCE)


def _check_description(description: Description, protocol: int) -> None:
    is_valid = (
        is_known_kind(description.kind, protocol)
        and is_text(description.label, TEXT_CHARACTERS_MAX, lines=True)
        and is_text(description.purpose, TEXT_CHARACTERS_MAX, lines=True)
        and 0 <= description.plain_bytes < SIZE_MAX
        and 0 < description.chunks < SIZE_MAX
        and len(description.columns) <= COLUMNS_MAX
        and all(is_text(column.name + column.type, COLUMN_CHARACTERS_MAX, lines=True) for column in description.columns)
    )
    if not is_valid:
        raise Rejected(
            "bad-description", "The description is of no known kind, or a part of it too long or unsafe to show."
        )


def _check_schema(context: Context, reference: str | None) -> None:
    if reference is not None and not schemas.is_registered(context.other(schemas.NAME), reference):
        raise Rejected("unknown-schema", "No schema is registered under this name; its form is owner/name/number.")


def _authorize(context: Context, call: Authorize) -> None:
    require_own(context, call.data, context.org)
    if call.recipient not in context.members.keys:
        raise Rejected("unknown-recipient", "The recipient is not a member of this network.")
    if call.recipient == context.org:
        raise Rejected("own-data", "The owner needs no authorisation.")
    if may_receive(context, call.data, call.recipient):
        raise Rejected("already-authorized", "The recipient is authorised already.")
    context.store(f"grant/{call.data}/{call.recipient}", Grant(True, context.time_ms, context.transaction))
    context.store(f"authorization/{context.transaction.hex()}", call)
    context.emit("authorized", encode(call))


def _unauthorize(context: Context, call: Unauthorize) -> None:
    require_own(context, call.data, context.org)
    _require_grant(context, call.data, call.recipient)
    context.store(f"grant/{call.data}/{call.recipient}", Grant(False, context.time_ms, context.transaction))
    context.emit("unauthorized", encode(call))


def _share(context: Context, call: ShareData) -> None:
    require_own(context, call.data, context.org)
    _require_grant(context, call.data, call.recipient)
    if call.recipient not in context.members.keys:
        raise Rejected("unknown-recipient", "The recipient is no longer a member of this network.")
    key = f"share/{call.data}/{call.recipient}/{call.commitment.hex()}"
    if context.get(key) is not None:
        raise Rejected("already-shared", "This was recorded before; a new handing over takes a new salt.")
    context.store(key, HandOver(context.transaction, context.time_ms))
    context.emit("shared", encode(call))


def _require_grant(context: Context, data: str, recipient: OrgId) -> None:
    grant = context.load(Grant, f"grant/{data}/{recipient}")
    if grant is None:
        raise Rejected("not-authorized", "The recipient is not authorised; authorise it first.")
    if not grant.in_force:
        raise Rejected("revoked", "The recipient's authorisation was withdrawn; authorise it again first.")


def _examples() -> Examples:
    for org in ("ada", "bob", "cid"):
        yield Call(org, "register", Register("x", Digest(bytes(32))))
    yield Call("ada", "authorize", Authorize("ada/x", OrgId("bob")))


SHARING = Contract(
    NAME,
    {
        "register": Method(Register, _register),
        "authorize": Method(Authorize, _authorize),
        "unauthorize": Method(Unauthorize, _unauthorize),
        "share": Method(ShareData, _share),
    },
    examples=_examples,
)
