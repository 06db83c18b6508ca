"""Verified reduction: in a robust job, a sum counts only when f + 1 members have signed its root.

Each range has just enough signers to reach f + 1 matching roots. The next member is added when roots differ, when a
signer is dropped, or when a signer cannot fetch some leaves. Once f + 1 agree, at least one of them is honest, so
any member that signed a different root for the same contributors is recorded and excluded from later rounds.
"""

from collections import Counter
from dataclasses import replace

from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.training.open_round import OpenRound, awaited_in
from node.ledger.contracts.training.payloads import Reduced
from node.ledger.contracts.training.protected_store import false_sums
from node.ledger.contracts.training.protected_types import FalseSum, FalseSums
from node.ledger.contracts.training.ranges import by_span
from node.ledger.contracts.training.state_keys import false_sums_key
from node.ledger.contracts.training.store import emit
from node.ledger.contracts.training.types import LeafRange, Phase


def sign(open_: OpenRound, call: Reduced) -> None:
    """Record the caller's root. `call.range_index` counts each range once, however many signers it has."""
    spans = list(by_span(open_.round.ranges).values())
    if not 0 <= call.range_index < len(spans):
        raise Rejected("unknown-range", f"the ranges of this training round are 0 to {len(spans) - 1}")
    own = next((entry for entry in spans[call.range_index] if entry.reducer == open_.context.org), None)
    if own is None:
        raise Rejected("not-reducer", "you are not among the signers of this range")
    if own.root is not None:
        raise Rejected("already", "you have reported this range")
    ranges = tuple(replace(entry, root=call.root) if entry == own else entry for entry in open_.round.ranges)
    open_.round = replace(open_.round, ranges=ranges)
    assign_signers(open_)


def assign_signers(open_: OpenRound) -> None:
    """Give each range the signers that it needs, and make the contributors final once all ranges are agreed."""
    needed, before = open_.aggregation.max_byzantine + 1, open_.round
    ranges: list[LeafRange] = []
    is_agreed = True
    for (start, stop), entries in by_span(before.ranges).items():
        signed = [entry for entry in entries if entry.root is not None]
        root, votes = next(iter(Counter(entry.root for entry in signed).most_common(1)), (None, 0))
        if root is not None and votes >= needed:
            _record_false_sums(open_, signed, root)
            ranges += [entry for entry in signed if entry.root == root]
            continue
        is_agreed = False
        signers = _next_signers(open_, entries)[: needed - votes]
        ranges += [*signed, *(LeafRange(start, stop, org, org, None) for org in signers)]
    open_.round = replace(before, ranges=tuple(ranges))
    if is_agreed:
        open_.move(Phase.CLOSING)
    elif not set(ranges) <= set(before.ranges):
        # A new attempt restarts the deadlines, so that the new signers have time to fetch their leaves.
        open_.round = replace(open_.round, attempt=before.attempt + 1, lates=())
    elif not awaited_in(open_.round):
        _wait_for_signers(open_)


def _next_signers(open_: OpenRound, entries: list[LeafRange]) -> list[OrgId]:
    """The members that have not signed this range, in the order in which they are asked to."""
    record = open_.round
    pending = {entry.reducer for entry in entries if entry.root is None}
    signed = {entry.reducer for entry in entries} - pending
    excluded = {left.org for left in open_.job.left_out}
    stuck = {complaint.by for complaint in record.missing}
    accused = {complaint.member for complaint in record.missing}
    # A member that returned too late to contribute can still break a tie.
    available = {*record.candidates, *(org for org in record.cohort if org not in {*open_.job.absent, *excluded})}
    first = entries[0].reducer

    def rank(org: OrgId) -> tuple[bool, bool, bool, bool, bool, bool, OrgId]:
        # A member that withholds leaves comes late, so that it rarely gets to see more ranges by doing so.
        is_new = org not in pending
        return org in excluded, org in stuck, is_new, org in accused, org not in record.candidates, org < first, org

    return sorted(available - signed, key=rank)


def _record_false_sums(open_: OpenRound, signed: list[LeafRange], agreed: Digest) -> None:
    number = open_.round.training_round
    for entry in signed:
        if entry.root is None or entry.root == agreed:
            continue
        found = false_sums(open_.context, open_.id)
        if all(false.org != entry.reducer for false in found):
            false = FalseSum(entry.reducer, number, entry.start, entry.stop, entry.root, agreed)
            open_.context.store(false_sums_key(open_.id), FalseSums((*found, false)))
            emit(open_.context, "false-sum", open_.id, number, entry.reducer)
            open_.exclude(entry.reducer, f"it signed a false sum in training round {number}")


def _wait_for_signers(open_: OpenRound) -> None:
    """Everyone who is present has signed, without agreement."""
    absent = [org for org in open_.remaining if org in open_.job.absent]
    if absent:
        emit(open_.context, "waiting", open_.id, open_.round.training_round, ", ".join(absent))
    else:
        open_.fail(f"no {open_.aggregation.max_byzantine + 1} members derived the same sum from the same updates")
