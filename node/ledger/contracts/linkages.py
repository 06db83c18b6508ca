"""Linkages: two members agree to find the persons that both have. See docs/internals/linkage.md.

The ledger has the terms and the approvals. It never gets a data set's name, an id, a hash, a size or a result, and it
doesn't learn whether a linkage has run.

=======================  =====================================================
key                      value
=======================  =====================================================
``linkage/<id>``         `Linkage`
``listed/all/...``       ids, newest first: `Context.enlist`
``listed/of/<org>/...``  the same, for the linkages to which a member is party
=======================  =====================================================

Refusals: bad-terms, not-member, unknown-linkage, not-party, already-approved, ended, bad-reason.
"""

import enum
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from node.base.codec import encode
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import (
    BAD_PAYLOAD,
    Call,
    Context,
    Contract,
    Examples,
    Method,
    Rejected,
    View,
    is_text,
    require_reason,
)

NAME: Final = "linkages"
SINCE: Final = 5
"""The protocol version from which members can propose linkages."""
LOOSE_SINCE: Final = 6
"""The protocol version from which an id can be `IdKind.LOOSE`."""
FIELDS_MAX: Final = 8
LABEL_CHARACTERS_MAX: Final = 100
DESCRIPTION_CHARACTERS_MAX: Final = 500


class Purpose(enum.IntEnum):
    """Who learns what about the persons that both members have."""

    COUNT = 1
    """The proposer learns how many they are."""
    DEDUPLICATE = 2
    """The proposer learns which they are."""
    MATCH = 3
    """Both learn which they are, and get a common key for each."""


class IdKind(enum.IntEnum):
    """How a part of an id is normalized before it is compared."""

    TEXT = 1
    INTEGER = 2
    DATE = 3
    LOOSE = 4
    """Text, ignoring case, spaces, punctuation and invisible marks."""


class State(enum.IntEnum):
    """What the ledger knows of a linkage."""

    PROPOSED = 1
    APPROVED = 2
    """By both members."""
    REFUSED = 3
    STOPPED = 4


@dataclass(frozen=True, slots=True)
class IdField:
    """One part of an id. Each member chooses its own column for it."""

    label: str
    """Tells the partner what is meant, such as `national_id`."""
    kind: IdKind


@dataclass(frozen=True, slots=True)
class Terms:
    """`propose`: what both members agree on. The transaction's id becomes the linkage's."""

    proposer: OrgId
    partner: OrgId
    purpose: Purpose
    fields: tuple[IdField, ...]
    description: str = ""

    @property
    def parties(self) -> tuple[OrgId, OrgId]:
        """The proposer and the partner."""
        return self.proposer, self.partner

    @property
    def is_loose(self) -> bool:
        """Whether any part of the id is `IdKind.LOOSE`."""
        return any(field.kind is IdKind.LOOSE for field in self.fields)

    def peer_of(self, org: OrgId) -> OrgId:
        """The other party."""
        return self.partner if org == self.proposer else self.proposer


@dataclass(frozen=True, slots=True)
class Approve:
    """`approve`: the caller has a permit for the linkage. The proposer approves too."""

    linkage: Digest


@dataclass(frozen=True, slots=True)
class End:
    """`refuse`, by a party that has not approved, and `stop`, by either party at any time."""

    linkage: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Linkage:
    """The record of a linkage."""

    terms: Terms
    proposed_ms: int
    state: State = State.PROPOSED
    approved: tuple[OrgId, ...] = ()
    ended_by: OrgId | None = None
    why: str = ""

    @property
    def is_open(self) -> bool:
        """Whether nobody has refused or stopped it."""
        return self.state in (State.PROPOSED, State.APPROVED)

    @property
    def waiting_for(self) -> tuple[OrgId, ...]:
        """The parties whose approval it still needs."""
        if not self.is_open:
            return ()
        return tuple(org for org in self.terms.parties if org not in self.approved)


@dataclass(frozen=True, slots=True)
class Change:
    """The body of every event: proposed, approved, refused, stopped."""

    linkage: Digest
    parties: tuple[OrgId, ...]


def linkage(linkages: View, id_: Digest) -> Linkage | None:
    """The linkage with this id."""
    return linkages.load(Linkage, _key(id_))


def newest(linkages: View, count: int, org: OrgId | None = None) -> Iterator[tuple[Digest, Linkage]]:
    """The newest linkages of all members, or those to which `org` is party."""
    for entry in linkages.listed("all" if org is None else f"of/{org}", count):
        id_ = Digest(bytes.fromhex(entry))
        if (record := linkage(linkages, id_)) is not None:
            yield id_, record


def why_not_terms(terms: Terms) -> str | None:
    """Why the ledger refuses these terms; None if they are well formed."""
    if terms.proposer == terms.partner:
        return "A linkage is between two different members."
    if not 1 <= len(terms.fields) <= FIELDS_MAX:
        return f"An id has 1 to {FIELDS_MAX} columns."
    if not all(field.label and is_text(field.label, LABEL_CHARACTERS_MAX) for field in terms.fields):
        return f"Name each column of the id in one line of 1 to {LABEL_CHARACTERS_MAX} characters."
    if not is_text(terms.description, DESCRIPTION_CHARACTERS_MAX):
        return f"Give the description in one line of at most {DESCRIPTION_CHARACTERS_MAX} characters."
    return None


def _propose(context: Context, terms: Terms) -> None:
    if terms.is_loose and context.protocol < LOOSE_SINCE:
        # Earlier releases cannot decode this kind.
        raise Rejected("bad-payload", BAD_PAYLOAD)
    if terms.proposer != context.org:
        raise Rejected("bad-terms", "The terms must name the caller as the proposer.")
    if why := why_not_terms(terms):
        raise Rejected("bad-terms", why)
    if terms.partner not in context.members.keys:
        raise Rejected("not-member", "The partner is not a member of this network.")
    id_ = context.transaction
    context.enlist("all", id_.hex())
    for org in terms.parties:
        context.enlist(f"of/{org}", id_.hex())
    _store(context, "proposed", id_, Linkage(terms, context.time_ms))


def _approve(context: Context, call: Approve) -> None:
    record = _require_open(context, call.linkage)
    if context.org in record.approved:
        raise Rejected("already-approved", "You have already approved this linkage.")
    approved = (*record.approved, context.org)
    state = State.APPROVED if len(approved) == len(record.terms.parties) else State.PROPOSED
    _store(context, "approved", call.linkage, replace(record, approved=approved, state=state))


def _refuse(context: Context, call: End) -> None:
    record = _require_open(context, call.linkage)
    if context.org in record.approved:
        raise Rejected("already-approved", "You have already approved this linkage. Stop it instead.")
    require_reason(call.why)
    _store(context, "refused", call.linkage, replace(record, state=State.REFUSED, ended_by=context.org, why=call.why))


def _stop(context: Context, call: End) -> None:
    record = _require_open(context, call.linkage)
    require_reason(call.why)
    _store(context, "stopped", call.linkage, replace(record, state=State.STOPPED, ended_by=context.org, why=call.why))


def _require_open(context: Context, id_: Digest) -> Linkage:
    record = linkage(context, id_)
    if record is None:
        raise Rejected("unknown-linkage", "There is no linkage with this id.")
    if context.org not in record.terms.parties:
        raise Rejected("not-party", "Only the two members of a linkage decide on it.")
    if not record.is_open:
        raise Rejected("ended", "This linkage was refused or stopped. Propose a new one.")
    return record


def _store(context: Context, event: str, id_: Digest, record: Linkage) -> None:
    context.store(_key(id_), record)
    context.emit(event, encode(Change(id_, record.terms.parties)))


def _key(id_: Digest) -> str:
    return f"linkage/{id_.hex()}"


def _examples() -> Examples:
    terms = Terms(OrgId("ada"), OrgId("bob"), Purpose.MATCH, (IdField("national_id", IdKind.TEXT),))
    first = yield Call("ada", "propose", terms)
    yield Call("ada", "approve", Approve(first))
    yield Call("bob", "approve", Approve(first))
    yield Call("bob", "stop", End(first, "no longer needed"))
    second = yield Call("ada", "propose", replace(terms, purpose=Purpose.COUNT))
    yield Call("bob", "refuse", End(second, ""))


LINKAGES: Final = Contract(
    NAME,
    {
        "propose": Method(Terms, _propose, since=SINCE),
        "approve": Method(Approve, _approve, since=SINCE),
        "refuse": Method(End, _refuse, since=SINCE),
        "stop": Method(End, _stop, since=SINCE),
    },
    ids={"linkage": "linkage/"},
    examples=_examples,
)
