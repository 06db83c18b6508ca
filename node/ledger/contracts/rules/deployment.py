"""The methods that deploy and upgrade organisations' contracts."""

from node.base.codec import encode
from node.base.types import Digest, Height
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import BAD_PAYLOAD, Context, Rejected
from node.ledger.contracts.rules import store
from node.ledger.contracts.rules.compiled import BrokenRules, compiling_cost, ready
from node.ledger.contracts.rules.types import (
    ASK_SINCE,
    REPLACING_SINCE,
    Deploy,
    Outcome,
    Planned,
    RuleSet,
    Schedule,
    Upgrade,
    Version,
    rules_digest,
)

CONTRACTS_MAX = 64
"""Maximum number of contracts per organisation."""
PLANNED_MAX = 8
"""How many versions of a contract may be in force or planned."""
VERSIONS_MAX = 10_000
COST_OF_READING = 5_000
"""The steps to charge for reading a version of a contract, which may be large."""
AHEAD_MAX = 1_000_000
"""How many blocks ahead an upgrade may be planned."""


def deploy(context: Context, call: Deploy) -> None:
    """Publish a new contract, which takes effect in the next block."""
    _require_known_outcomes(context, call.rules)
    contract = f"{context.org}/{call.rules.name}"
    if store.schedule_of(context, contract) is not None:
        raise Rejected("already-deployed", "You have a contract of this name; upgrade it.")
    if sum(1 for _ in context.scan(store.schedule_key(f"{context.org}/"))) >= CONTRACTS_MAX:
        raise Rejected("too-many-contracts", f"An organisation has at most {CONTRACTS_MAX} contracts; upgrade one.")
    if not call.rules.data:
        raise Rejected("bad-data", "A contract is for at least one data set of yours.")
    _add_version(context, contract, Schedule(0, ()), call.rules, context.next_height)


def upgrade(context: Context, call: Upgrade) -> None:
    """Publish a contract's next version, which takes effect at a future height."""
    _require_known_outcomes(context, call.rules)
    contract = f"{context.org}/{call.rules.name}"
    schedule = store.schedule_of(context, contract)
    if schedule is None:
        raise Rejected("unknown-contract", "You have no contract of this name; deploy it.")
    from_height = call.from_height or context.next_height
    if not context.next_height <= from_height <= context.height + AHEAD_MAX:
        reason = f"A version holds from a coming height on, at most {AHEAD_MAX} blocks ahead."
        raise Rejected("bad-height", reason)
    if context.protocol >= REPLACING_SINCE:
        # A version for the next block stays until the new one begins: it may be a correction from this very block.
        last_kept = min(context.next_height, from_height - 1)
        kept = tuple(planned for planned in schedule.planned if planned.from_height <= last_kept)
        schedule = Schedule(schedule.versions, kept)
    elif from_height <= schedule.planned[-1].from_height:
        reason = (
            f"Version {schedule.versions} holds from height {schedule.planned[-1].from_height} on; name a later one."
        )
        raise Rejected("bad-height", reason)
    if schedule.versions >= VERSIONS_MAX:
        raise Rejected("too-many-versions", f"A contract has at most {VERSIONS_MAX} versions; deploy another one.")
    _add_version(context, contract, schedule, call.rules, from_height)


def _require_known_outcomes(context: Context, rules: RuleSet) -> None:
    """Older releases cannot decode `ASK`, and the receipt must equal theirs."""
    if context.protocol < ASK_SINCE and Outcome.ASK in rules.outcomes:
        raise Rejected("bad-payload", BAD_PAYLOAD)


def _add_version(context: Context, contract: str, schedule: Schedule, rules: RuleSet, from_height: Height) -> None:
    # Charge first, because a broken contract costs as much as a valid one.
    context.frame.budget.spend(context.org, compiling_cost(rules))
    digest = rules_digest(rules)
    _check(context, rules, digest)
    number = schedule.versions + 1
    # Keep the version in force at this height, because later transactions in this block may need its decision.
    remaining = schedule.since(context.height)
    if len(remaining) >= PLANNED_MAX:
        raise Rejected("too-many-planned", f"{PLANNED_MAX - 1} versions are to come already; wait for one of them.")
    _bind(context, rules)
    version = Version(context.org, number, rules, digest, from_height, context.time_ms, context.transaction)
    context.store(store.version_key(contract, number), version)
    planned = (*remaining, Planned(number, from_height, digest))
    context.store(store.schedule_key(contract), Schedule(number, planned))
    context.emit("deployed" if number == 1 else "upgraded", encode(planned[-1]))


def _check(context: Context, rules: RuleSet, digest: Digest) -> None:
    try:
        ready(digest, lambda: rules, context.protocol)
    except BrokenRules as broken:
        raise Rejected(broken.code, broken.reason) from broken
    for name in rules.data:
        if sharing.data_set(context.other(sharing.NAME), f"{context.org}/{name}") is None:
            raise Rejected("unknown-data", "A data set that the contract names is not registered; register it first.")


def _bind(context: Context, rules: RuleSet) -> None:
    """Record that the contract decides on its data sets. Raises `Rejected` if another one does, or will."""
    decided: dict[str, set[str]] = {}
    for name in rules.data:
        key = store.bound_key(f"{context.org}/{name}")
        bound = context.get(key)
        other = rules.name if bound is None else bound.decode()
        if other != rules.name and other not in decided:
            decided[other] = _decided_by(context, f"{context.org}/{other}")
        if name in decided.get(other, ()):
            raise Rejected("bound-elsewhere", "Another contract of yours decides over this data set; upgrade that one.")
        context.put(key, rules.name.encode())


def _decided_by(context: Context, contract: str) -> set[str]:
    """The data sets on which the contract decides, or will."""
    schedule = store.schedule_of(context, contract)
    assert schedule is not None, "a data set is bound to a contract that exists"
    names: set[str] = set()
    for planned in schedule.since(context.height):
        # Charge for each version: otherwise one cheap call could cause hundreds of large ones to be read.
        context.frame.budget.spend(context.org, COST_OF_READING)
        version = store.version_of(context, contract, planned.number)
        assert version is not None, "a planned version is on the ledger"
        names.update(version.rules.data)
    return names
