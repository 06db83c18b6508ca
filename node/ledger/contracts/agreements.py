"""Agreements between organisations on the use of data.

An agreement names its parties, data sets, purposes, permitted operations, expiry, and free-text conditions. It
is in force from the last party's signature until it expires or any party withdraws, which ends it permanently.
Every use of data under an agreement calls `why_not_in_force`. Agreements are public to all members.

From protocol version 6, each new agreement has a `Scope`, which limits its versions and beneficiaries. From
version 7, it can name its recipients, and an owner's signature keeps its rules from granting anything outside it.

==================  =======================================================
key                 value
==================  =======================================================
``agreement/<id>``  `Agreement`: terms, who signed, who withdrew
``limited/<data>``  the parties of all agreements that its owner has signed
``listed/all/...``  ids, newest first: `Context.enlist`
==================  =======================================================

Refusals: bad-terms, not-party, not-member, not-owner-party, unknown-agreement, already-signed, withdrawn, expired,
bad-reason.
"""

import enum
from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.base.codec import decode, encode, versioned
from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts.contract import (
    BAD_PAYLOAD,
    Call,
    Context,
    Contract,
    Examples,
    Method,
    Refusal,
    Rejected,
    View,
    is_text,
    require_reason,
)

NAME = "agreements"

TITLE_CHARACTERS_MAX = 200
PARTIES_MAX = 64
DATA_MAX = 64
PURPOSES_MAX = 16
PURPOSE_CHARACTERS_MAX = 200
CONDITIONS_CHARACTERS_MAX = 8_000
TERM_MS_MAX = 100 * 366 * 24 * 3_600_000
VERSIONS_MAX = 256
"""Maximum number of versions that an agreement lists, over all its data sets."""
SCOPE_SINCE = 6
"""The protocol version from which `Terms` have a `Scope`. Earlier releases cannot decode one."""
RECIPIENTS_SINCE = 7


class Operation(enum.IntEnum):
    """A way of using data."""

    TRAIN = 1
    EVALUATE = 2
    STATISTICS = 3
    DOWNLOAD = 4
    """Export the rows as plaintext."""
    COMPUTE = 5


@dataclass(frozen=True, slots=True)
class DataVersions:
    """The only versions of a data set that an agreement covers."""

    data: str
    numbers: tuple[int, ...]
    """Sorted, at least one. They need not be registered yet."""


@versioned("recipients", original=None)
@dataclass(frozen=True, slots=True)
class Scope:
    """Which versions an agreement covers, who gets them, whose work they may serve, and which document it cites."""

    versions: tuple[DataVersions, ...] = ()
    """Sorted by data set. All versions of the other data sets are covered."""
    others: tuple[OrgId, ...] = ()
    """The beneficiaries that are not parties, sorted."""
    document: Digest | None = None
    """The salted digest of an outside document."""
    recipients: tuple[OrgId, ...] | None = None
    """The only parties that can get access under it, sorted; None if all can."""


@versioned("scope", original=None)
@dataclass(frozen=True, slots=True)
class Terms:
    """`draft`: create and sign an agreement. The caller must be a party. The agreement's id is the transaction's id."""

    title: str
    parties: tuple[OrgId, ...]
    """Sorted, at least two."""
    data: tuple[str, ...]
    """Each as `owner/name`, sorted. Every owner must be a party."""
    purposes: tuple[str, ...]
    """Sorted. The purpose of a request under the agreement must equal one of them."""
    operations: tuple[Operation, ...]
    """Sorted."""
    expires_ms: int
    """Block time from which it is no longer in force."""
    conditions: str
    """Free text, possibly with several lines. Not enforced."""
    scope: Scope | None = None
    """On the ledger, None only if the agreement was drafted before `SCOPE_SINCE`."""

    @property
    def beneficiaries(self) -> tuple[OrgId, ...] | None:
        """The only members whose jobs, studies and tasks the rows may serve; None if there is no limit."""
        if self.scope is None:
            return None
        return tuple(sorted({*self.parties, *self.scope.others}))

    @property
    def recipients(self) -> tuple[OrgId, ...] | None:
        """The only parties that can get access under it; None if it names none, so that all can."""
        return None if self.scope is None else self.scope.recipients

    @property
    def document(self) -> Digest | None:
        """The salted digest of the document that it cites."""
        return None if self.scope is None else self.scope.document

    def versions_of(self, data: str) -> tuple[int, ...]:
        """The covered versions of one of its data sets; empty if all are covered."""
        limits = () if self.scope is None else self.scope.versions
        return next((limit.numbers for limit in limits if limit.data == data), ())

    def covers_version(self, data: str, number: int) -> bool:
        """Whether it covers this version of this data set."""
        numbers = self.versions_of(data)
        return data in self.data and (not numbers or number in numbers)


@dataclass(frozen=True, slots=True)
class Sign:
    """`sign`: a party signs the agreement."""

    agreement: Digest


@dataclass(frozen=True, slots=True)
class Withdraw:
    """`withdraw`: a party ends the agreement for all parties, or refuses to sign it."""

    agreement: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Signed:
    """One party's signature."""

    org: OrgId
    time_ms: int


@dataclass(frozen=True, slots=True)
class Withdrawn:
    """Who ended an agreement, and why."""

    org: OrgId
    why: str
    time_ms: int


@dataclass(frozen=True, slots=True)
class Agreement:
    """An agreement and its signatures."""

    terms: Terms
    drafter: OrgId
    signed: tuple[Signed, ...]
    """In the order of signing; the drafter first."""
    withdrawn: Withdrawn | None

    @property
    def missing(self) -> tuple[OrgId, ...]:
        """Parties that have not signed."""
        signed = {signature.org for signature in self.signed}
        return tuple(org for org in self.terms.parties if org not in signed)


@dataclass(frozen=True, slots=True)
class AgreementEvent:
    """The body of every event: drafted, signed, in-force, withdrawn."""

    agreement: Digest
    org: OrgId
    words: str


def agreement(agreements: View, id_: Digest) -> Agreement | None:
    """The agreement with this id."""
    return agreements.load(Agreement, _key(id_))


def why_not_in_force(record: Agreement, *, time_ms: int) -> Refusal | None:
    """Why the agreement is not in force at this block time; None if it is."""
    if record.withdrawn is not None:
        return Refusal("withdrawn", f"{record.withdrawn.org} withdrew from the agreement; draft a new one.")
    if time_ms >= record.terms.expires_ms:
        return Refusal("expired", "The agreement has expired; draft a new one.")
    if record.missing:
        return Refusal("not-signed", f"The agreement is not in force: {record.missing[0]} has yet to sign it.")
    return None


def is_limited(agreements: View, data: str, org: OrgId) -> bool:
    """Whether the owner has signed any agreement on the data set with this member, since `RECIPIENTS_SINCE`."""
    return org in _limited_parties(agreements, data)


def _draft(context: Context, terms: Terms) -> None:
    if terms.recipients is not None and context.protocol < RECIPIENTS_SINCE:
        # The receipt of earlier releases, which cannot decode the call.
        raise Rejected("bad-payload", BAD_PAYLOAD)
    conditions = _conditions(context, terms)
    if context.protocol >= SCOPE_SINCE:
        # A drafter must not lift the limit on beneficiaries by sending the earlier encoding.
        scope = terms.scope or Scope()
        terms = replace(terms, scope=scope)
        conditions += _scope_conditions(context, terms, scope)
    elif terms.scope is not None:
        # The receipt of earlier releases, which cannot decode the call.
        raise Rejected("bad-payload", BAD_PAYLOAD)
    for code, is_met, reason in conditions:
        if not is_met:
            raise Rejected(code, reason)
    drafted = Agreement(terms, context.org, (Signed(context.org, context.time_ms),), None)
    context.store(_key(context.transaction), drafted)
    _limit_own_data(context, terms)
    context.enlist("all", context.transaction.hex())
    _emit(context, "drafted", context.transaction, terms.title)


def _conditions(context: Context, terms: Terms) -> list[tuple[str, bool, str]]:
    are_purposes_valid = all(purpose and is_text(purpose, PURPOSE_CHARACTERS_MAX) for purpose in terms.purposes)
    owners = {data_owner(data) for data in terms.data}
    return [
        (
            "bad-terms",
            bool(terms.title) and is_text(terms.title, TITLE_CHARACTERS_MAX),
            f"A title is one line of 1 to {TITLE_CHARACTERS_MAX} characters.",
        ),
        (
            "bad-terms",
            _is_sorted_set(terms.parties, 2, PARTIES_MAX),
            f"Name 2 to {PARTIES_MAX} parties, each once, in order.",
        ),
        ("bad-terms", _is_sorted_set(terms.data, 1, DATA_MAX), f"Name 1 to {DATA_MAX} data sets once, in order."),
        (
            "bad-terms",
            _is_sorted_set(terms.purposes, 1, PURPOSES_MAX) and are_purposes_valid,
            f"Name 1 to {PURPOSES_MAX} purposes of at most {PURPOSE_CHARACTERS_MAX} characters, each once, in order.",
        ),
        (
            "bad-terms",
            _is_sorted_set(terms.operations, 1, len(Operation)),
            "Name at least one operation, each once: train, evaluate, statistics, download, compute.",
        ),
        (
            "bad-terms",
            is_text(terms.conditions, CONDITIONS_CHARACTERS_MAX, lines=True),
            f"The conditions have at most {CONDITIONS_CHARACTERS_MAX} characters, without control characters.",
        ),
        (
            "bad-terms",
            context.time_ms < terms.expires_ms <= context.time_ms + TERM_MS_MAX,
            "The expiry lies after the present, by a hundred years at most.",
        ),
        ("not-party", context.org in terms.parties, "Who drafts an agreement is one of its parties."),
        (
            "not-member",
            all(org in context.members.keys for org in terms.parties),
            "Every party must be a member of the network.",
        ),
        (
            "not-owner-party",
            # Compare sets: this also runs if the lists are too long, and comparing all pairs would take seconds.
            owners <= set(terms.parties),
            "A data set is named owner/name, and every owner must be a party.",
        ),
    ]


def _scope_conditions(context: Context, terms: Terms, scope: Scope) -> list[tuple[str, bool, str]]:
    limited = [limit.data for limit in scope.versions]
    lists = [limit.numbers for limit in scope.versions]
    are_numbers_valid = all(_is_sorted_set(numbers, 1, VERSIONS_MAX) and numbers[0] >= 1 for numbers in lists)
    recipients = terms.parties if scope.recipients is None else scope.recipients
    return [
        (
            "bad-terms",
            _is_sorted_set(recipients, 1, PARTIES_MAX) and set(recipients) <= set(terms.parties),
            "The recipients must be parties, sorted and without duplicates.",
        ),
        (
            "bad-terms",
            _is_sorted_set(limited, 0, DATA_MAX) and set(limited) <= set(terms.data),
            "Versions must belong to the agreement's data sets, sorted and without duplicates.",
        ),
        (
            "bad-terms",
            are_numbers_valid and sum(map(len, lists)) <= VERSIONS_MAX,
            f"An agreement can list at most {VERSIONS_MAX} positive version numbers, sorted and without duplicates.",
        ),
        (
            "bad-terms",
            _is_sorted_set(scope.others, 0, PARTIES_MAX) and set(scope.others).isdisjoint(terms.parties),
            f"An agreement can name at most {PARTIES_MAX} other beneficiaries, sorted and without duplicates.",
        ),
        (
            "not-member",
            all(org in context.members.keys for org in scope.others),
            "A beneficiary is not a member of this network. To list the members, run: lepton network members",
        ),
    ]


def _is_sorted_set[Entry: (str, int)](entries: Sequence[Entry], count_min: int, count_max: int) -> bool:
    """Whether the entries are sorted and unique, and their count is within the bounds."""
    return count_min <= len(entries) <= count_max and list(entries) == sorted(set(entries))


def _sign(context: Context, call: Sign) -> None:
    record = _load_as_party(context, call.agreement)
    if context.org not in record.missing:
        raise Rejected("already-signed", "You have signed this agreement.")
    record = replace(record, signed=(*record.signed, Signed(context.org, context.time_ms)))
    context.store(_key(call.agreement), record)
    _limit_own_data(context, record.terms)
    _emit(context, "signed", call.agreement, "")
    if not record.missing:
        _emit(context, "in-force", call.agreement, "")


def _withdraw(context: Context, call: Withdraw) -> None:
    record = _load_as_party(context, call.agreement)
    require_reason(call.why)
    ended = replace(record, withdrawn=Withdrawn(context.org, call.why, context.time_ms))
    context.store(_key(call.agreement), ended)
    _emit(context, "withdrawn", call.agreement, call.why)


def _limit_own_data(context: Context, terms: Terms) -> None:
    if context.protocol < RECIPIENTS_SINCE:
        return
    for data in terms.data:
        if data_owner(data) == context.org:
            parties = sorted({*_limited_parties(context, data), *terms.parties})
            context.put(f"limited/{data}", encode(tuple(parties), tuple[OrgId, ...]))


def _limited_parties(agreements: View, data: str) -> tuple[OrgId, ...]:
    stored = agreements.get(f"limited/{data}")
    return () if stored is None else decode(tuple[OrgId, ...], stored)


def _load_as_party(context: Context, id_: Digest) -> Agreement:
    """The agreement, if the caller may still sign or withdraw."""
    record = agreement(context, id_)
    if record is None:
        raise Rejected("unknown-agreement", "No agreement has this id; list the agreements to see theirs.")
    if context.org not in record.terms.parties:
        raise Rejected("not-party", "Only the agreement's parties sign it or withdraw from it.")
    if record.withdrawn is not None:
        raise Rejected("withdrawn", f"{record.withdrawn.org} has withdrawn, which ended the agreement.")
    if context.time_ms >= record.terms.expires_ms:
        raise Rejected("expired", "The agreement has expired; draft a new one.")
    return record


def _key(id_: Digest) -> str:
    return f"agreement/{id_.hex()}"


def _emit(context: Context, name: str, id_: Digest, text: str) -> None:
    context.emit(name, encode(AgreementEvent(id_, context.org, text)))


def _examples() -> Examples:
    parties = (OrgId("ada"), OrgId("bob"))
    terms = Terms("t", parties, ("ada/x",), ("a",), (Operation.TRAIN,), 1 << 40, "")
    id_ = yield Call("ada", "draft", terms)
    yield Call("bob", "sign", Sign(id_))
    yield Call("ada", "draft", replace(terms, scope=Scope((DataVersions("ada/x", (2,)),), (OrgId("cid"),), id_)))


AGREEMENTS = Contract(
    NAME,
    {
        "draft": Method(Terms, _draft),
        "sign": Method(Sign, _sign),
        "withdraw": Method(Withdraw, _withdraw),
    },
    ids={"agreement": "agreement/"},
    examples=_examples,
)
