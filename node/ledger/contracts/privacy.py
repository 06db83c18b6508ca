"""Privacy budgets: an owner's limit on what all training jobs and queries together may reveal about a row or a person.

Amounts are Gaussian DP costs, μ² in millionths, which add up exactly (`node.base.ml.accounting`). All versions and
grantees of a data set share its budget. The `training` contract calls `charge`, `refund` and `settle`. A budget
cannot bind a member that has the rows, so `access` releases the key only to the budget's `key_recipients`.

A budget's *unit* is the column that identifies a person, or None for rows. Costs in different units don't add up to a
guarantee in either, so a job must have exactly that unit, and the unit cannot change while anything is spent.

==============================  ==========================================================
key                             value
==============================  ==========================================================
``budget/<data>``               `Budget`
``spent/<data>``                the sum of the charges; never above the limit, never reset
``unit/<data>``                 the unit of the budget and of the charges; absent for rows
``charge/<data>/<job>/<org>``   `Charge`
``listed/<data>/...``           charges as `job/org`, newest first, even if refunded
==============================  ==========================================================

Refusals: unknown-data, not-owner, bad-budget, bad-unit, spent-in-other-unit, below-spent, no-budget, unknown-recipient,
already, and from `charge`: not-private, other-unit, bad-used, over-budget.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from node.base.codec import encode
from node.base.limits import GROUP_IDS, UNIT_CHARACTERS_MAX, is_unit
from node.base.types import Digest, OrgId
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import Call, Context, Contract, Examples, Method, Refusal, Rejected, View
from node.ledger.state import Readable

NAME = "privacy"
BUDGETS_SINCE = 2
"""The protocol version that introduced this contract."""
LIMIT_MAX = 10**10
"""About ε = 5,000."""
UNITS_SINCE = 3
"""The protocol version from which jobs and budgets can protect persons."""

SETTLED = "rounds-refunded"
"""The event whose body is a `Settlement`."""
PER_PERSON = "per-person"
"""The event that follows `budget-set` if the budget has a unit, which is its body."""

_DELTA = re.compile(r"[1-9](\.[0-9]{1,16})?e-(0[1-9]|[1-9][0-9])")


@dataclass(frozen=True, slots=True)
class SetBudget:
    """`set-budget`: set or change the budget of the caller's data set. It keeps its unit."""

    data: str
    limit: int
    """The total cost of all jobs, including those that were already charged."""
    delta: str
    """The δ at which amounts are shown as ε, such as `1e-05`. It doesn't affect what is charged or allowed."""


@dataclass(frozen=True, slots=True)
class SetPersonBudget:
    """`set-person-budget`: like `set-budget`, for all rows that have the same value in the column `unit`."""

    budget: SetBudget
    unit: str


@dataclass(frozen=True, slots=True)
class RemoveBudget:
    """`remove-budget`: lift all restrictions. What was spent, and its unit, still count if a budget is set again."""

    data: str


@dataclass(frozen=True, slots=True)
class KeyRelease:
    """`release-key` and `withhold-key`: whether this member may fetch the rows of a data set that has a budget."""

    data: str
    recipient: OrgId


@dataclass(frozen=True, slots=True)
class Budget:
    """A data set's budget."""

    limit: int
    delta: str
    key_recipients: tuple[OrgId, ...] = ()
    """The members that the owner trusts with the rows, sorted. They still need a grant."""


@dataclass(frozen=True, slots=True)
class Charge:
    """What one participant's approval of a job cost. It is also the body of the events `charged` and `refunded`."""

    data: str
    job: Digest
    org: OrgId
    cost: int


@dataclass(frozen=True, slots=True)
class Settlement:
    """How a charge was lowered when its job ended."""

    data: str
    job: Digest
    org: OrgId
    refunded: int
    spent: int
    """What remains of the charge."""
    delta: str
    """The δ of the data set's budget; empty if the budget was removed."""


def budget(ledger: Readable, data: str) -> Budget | None:
    """The budget of the data set `owner/name`."""
    return View(ledger, NAME).load(Budget, f"budget/{data}")


def budgeted(ledger: Readable, owner: OrgId | None = None) -> Iterator[str]:
    """The data sets that have a budget, sorted; only those of `owner` if it is given."""
    prefix = "budget/" if owner is None else f"budget/{owner}/"
    return (key.removeprefix("budget/") for key, _ in View(ledger, NAME).scan(prefix))


def spent(ledger: Readable, data: str) -> int:
    """The total cost that was charged to a data set."""
    return View(ledger, NAME).load(int, f"spent/{data}") or 0


def remaining(ledger: Readable, data: str) -> int:
    """The largest cost that a data set's budget still allows; 0 without a budget."""
    current = budget(ledger, data)
    return 0 if current is None else current.limit - spent(ledger, data)


def unit_of(ledger: Readable, data: str) -> str | None:
    """The unit of a data set's budget or, if that was removed, of what is spent. None for rows, or without either."""
    entries = View(ledger, NAME)
    if entries.protocol < UNITS_SINCE or (budget(ledger, data) is None and not spent(ledger, data)):
        return None
    return entries.load(str, f"unit/{data}")


def charge_of(ledger: Readable, data: str, job: Digest, org: OrgId) -> Charge | None:
    """What a job costs a participant's data set; None if nothing was, or if its job never started."""
    return View(ledger, NAME).load(Charge, _charge_key(data, job, org))


def charges(ledger: Readable, data: str, count: int) -> list[Charge]:
    """Of a data set's `count` newest charges, those that `refund` did not undo, newest first."""
    entries = View(ledger, NAME)
    listed = (entries.load(Charge, f"charge/{data}/{entry}") for entry in entries.listed(data, count))
    return [entry for entry in listed if entry is not None]


def why_not_charged(ledger: Readable, data: str, cost: int | None, unit: str | None = None) -> Refusal | None:
    """Why a job with this cost (None: without differential privacy) may not use the data set; None if it may."""
    current = budget(ledger, data)
    if current is None:
        return None
    if cost is None or cost < 1:
        return Refusal("not-private", f"{data} has a privacy budget, so only jobs with [privacy] may train on it.")
    if refusal := why_other_unit(ledger, (data,), unit):
        return refusal
    if spent(ledger, data) + cost > current.limit:
        return Refusal("over-budget", f"The job would overdraw the privacy budget; see: lepton privacy show {data}")
    return None


def why_other_unit(ledger: Readable, data_sets: Sequence[str], unit: str | None) -> Refusal | None:
    """Why a job with this unit does not protect what the budget of one of these data sets does; None if it does."""
    for data in data_sets:
        if budget(ledger, data) is not None and unit != unit_of(ledger, data):
            return Refusal(
                "other-unit", f"The job's privacy unit differs from the budget's; see: lepton privacy show {data}"
            )
    return None


def why_unpaid(ledger: Readable, data_sets: Sequence[str], job: Digest, org: OrgId) -> Refusal | None:
    """Why a participant must stop training: a budget was set after its approval, so the job never paid."""
    for data in data_sets:
        if budget(ledger, data) is not None and charge_of(ledger, data, job, org) is None:
            return Refusal(
                "not-charged", f"{data} got a privacy budget after this job was approved; propose a new, private job."
            )
    return None


def why_key_withheld(ledger: Readable, data: str, recipient: OrgId) -> Refusal | None:
    """Why a budget keeps the data set's rows and key from this member, whatever its grant; None if it doesn't."""
    current = budget(ledger, data)
    if current is None or recipient in current.key_recipients:
        return None
    return Refusal(
        "key-withheld",
        f"{data} has a privacy budget, so its rows stay with its owner unless the owner runs: "
        f"lepton privacy release-key {data} --to {recipient}",
    )


def charge(context: Context, data_sets: Sequence[str], job: Digest, cost: int | None, unit: str | None) -> None:
    """Charge the caller's approval to each of these data sets that has a budget. Raises `Rejected`.

    Participants that use the same data set pay separately, because each of them releases its own noisy updates.
    """
    for data in data_sets:
        if budget(context.ledger, data) is None:
            continue
        if data_sets.count(data) > 1:
            # A row that is in two versions would have twice the sensitivity that the noise is calibrated for.
            raise Rejected("bad-used", f"{data} has a privacy budget, so train on only one of its versions.")
        if refusal := why_not_charged(context.ledger, data, cost, unit):
            raise Rejected(*refusal)
        assert cost is not None, "a job without a cost was refused"
        add_charge(context, Charge(data, job, context.org, cost))


def add_charge(context: Context, record: Charge) -> None:
    """Record a charge that `why_not_charged` allows."""
    privacy = context.acting_on(NAME)
    privacy.store(_charge_key(record.data, record.job, record.org), record)
    privacy.store(f"spent/{record.data}", spent(context.ledger, record.data) + record.cost)
    privacy.enlist(record.data, f"{record.job.hex()}/{record.org}")
    privacy.emit("charged", encode(record))


def refund(context: Context, data_sets: Sequence[str], job: Digest, org: OrgId) -> None:
    """Undo a participant's charges, if any. Only for a job or query that revealed nothing."""
    privacy = context.acting_on(NAME)
    for data in data_sets:
        if (record := charge_of(context.ledger, data, job, org)) is not None:
            privacy.delete(_charge_key(data, job, org))
            privacy.store(f"spent/{data}", spent(context.ledger, data) - record.cost)
            privacy.emit("refunded", encode(record))


def settle(context: Context, data_sets: Sequence[str], job: Digest, org: OrgId, cost: int) -> None:
    """Lower a participant's charges, if any, to the `cost` that its job really had. Repeating this changes nothing.

    The record remains even at 0, because a use without one is a use that the budget did not cover.
    """
    privacy = context.acting_on(NAME)
    for data in data_sets:
        record = charge_of(context.ledger, data, job, org)
        if record is None or record.cost <= cost:
            continue
        refunded, current = record.cost - cost, budget(context.ledger, data)
        privacy.store(_charge_key(data, job, org), replace(record, cost=cost))
        privacy.store(f"spent/{data}", spent(context.ledger, data) - refunded)
        privacy.emit(SETTLED, encode(Settlement(data, job, org, refunded, cost, current.delta if current else "")))


def _charge_key(data: str, job: Digest, org: OrgId) -> str:
    return f"charge/{data}/{job.hex()}/{org}"


def _set_budget(context: Context, call: SetBudget) -> None:
    sharing.require_own(context.other(sharing.NAME), call.data, context.org)
    _store_budget(context, call, unit_of(context.ledger, call.data))


def _set_person_budget(context: Context, call: SetPersonBudget) -> None:
    data = call.budget.data
    sharing.require_own(context.other(sharing.NAME), data, context.org)
    if not is_unit(call.unit) or call.unit == GROUP_IDS:
        raise Rejected(
            "bad-unit",
            f"The unit must name a column other than {GROUP_IDS}, in 1 to {UNIT_CHARACTERS_MAX} printable characters.",
        )
    # A job that has not ended holds a charge of at least 1, so this also covers running jobs.
    if spent(context.ledger, data) and call.unit != unit_of(context.ledger, data):
        raise Rejected(
            "spent-in-other-unit", f"Jobs were charged to {data} in another unit, which cannot be converted."
        )
    _store_budget(context, call.budget, call.unit)


def _store_budget(context: Context, call: SetBudget, unit: str | None) -> None:
    if not 1 <= call.limit <= LIMIT_MAX or not _DELTA.fullmatch(call.delta):
        raise Rejected("bad-budget", f"The limit must be 1 to {LIMIT_MAX}, and delta must be written like 1e-05.")
    if call.limit < spent(context.ledger, call.data):
        # The limit must stay a true bound on what the charged jobs reveal.
        raise Rejected("below-spent", f"Jobs have already spent more than that; see: lepton privacy show {call.data}")
    previous = budget(context.ledger, call.data)
    recipients = () if previous is None else previous.key_recipients
    context.store(f"budget/{call.data}", Budget(call.limit, call.delta, recipients))
    context.emit("budget-set", encode(call))
    if unit is not None:
        context.store(f"unit/{call.data}", unit)
        context.emit(PER_PERSON, encode(unit))
    elif context.protocol >= UNITS_SINCE and context.get(f"unit/{call.data}") is not None:
        # Left by a budget that was removed, and of which nothing is spent.
        context.delete(f"unit/{call.data}")


def _remove_budget(context: Context, call: RemoveBudget) -> None:
    _own_budget(context, call.data)
    context.delete(f"budget/{call.data}")
    context.emit("budget-removed", encode(call))


def _release_key(context: Context, call: KeyRelease) -> None:
    current = _own_budget(context, call.data)
    if call.recipient not in context.members.keys or call.recipient == context.org:
        raise Rejected("unknown-recipient", "The recipient must be another member of this network.")
    if call.recipient in current.key_recipients:
        raise Rejected("already", "The key is already released to this member.")
    recipients = tuple(sorted((*current.key_recipients, call.recipient)))
    context.store(f"budget/{call.data}", replace(current, key_recipients=recipients))
    context.emit("key-released", encode(call))


def _withhold_key(context: Context, call: KeyRelease) -> None:
    current = _own_budget(context, call.data)
    if call.recipient not in current.key_recipients:
        raise Rejected("already", "The key is already withheld from this member.")
    recipients = tuple(org for org in current.key_recipients if org != call.recipient)
    context.store(f"budget/{call.data}", replace(current, key_recipients=recipients))
    context.emit("key-withheld", encode(call))


def _own_budget(context: Context, data: str) -> Budget:
    sharing.require_own(context.other(sharing.NAME), data, context.org)
    current = budget(context.ledger, data)
    if current is None:
        raise Rejected("no-budget", f"{data} has no privacy budget.")
    return current


def _examples() -> Examples:
    for org in ("ada", "bob"):
        yield Call(org, "register", sharing.Register("private", Digest(bytes(32))), sharing.SHARING)
        yield Call(org, "set-budget", SetBudget(f"{org}/private", 2_775_657, "1e-05"))
        yield Call(org, "release-key", KeyRelease(f"{org}/private", OrgId("cid")))
    yield Call("bob", "withhold-key", KeyRelease("bob/private", OrgId("cid")))
    yield Call("bob", "remove-budget", RemoveBudget("bob/private"))
    yield Call("bob", "set-person-budget", SetPersonBudget(SetBudget("bob/private", 2_775_657, "1e-05"), "patient_id"))


PRIVACY = Contract(
    NAME,
    {
        "set-budget": Method(SetBudget, _set_budget, since=BUDGETS_SINCE),
        "set-person-budget": Method(SetPersonBudget, _set_person_budget, since=UNITS_SINCE),
        "remove-budget": Method(RemoveBudget, _remove_budget, since=BUDGETS_SINCE),
        "release-key": Method(KeyRelease, _release_key, since=BUDGETS_SINCE),
        "withhold-key": Method(KeyRelease, _withhold_key, since=BUDGETS_SINCE),
    },
    examples=_examples,
)
