"""Assigns ranges of items to runners, and tracks each range until its results are accepted.

Range sizes grow as in slow start: a range has at most twice as many items as the runner has had accepted, and at most a
quarter of an even share of the remaining items. This limits what an offline, slow or malicious runner can hold up. Fast
items are the exception: each range costs two transactions, so it may always have about a second of work.

Ranges have no deadline. Once all items are assigned, the oldest range is also assigned to another runner (speculative
execution), and the first accepted result counts.

Items that the owner retries form new ranges. These are assigned first, preferably to members that have not run them.
"""

from dataclasses import dataclass, replace
from itertools import islice

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.resources import core_ms, pay, pay_for_items
from node.ledger.contracts.tasks import store
from node.ledger.contracts.tasks.store import RangeId
from node.ledger.contracts.tasks.types import (
    ATTEMPTS_MAX,
    ITEMS_MAX,
    Attempt,
    ItemRange,
    Retry,
    Run,
    Task,
    TaskState,
    Verdict,
)

SHARE_PARTS = 4
RANGE_MS_MIN = 1_000
AHEAD_MS = 3_000
"""How early runners take their next range, to hide the latency of the transaction and of fetching the inputs."""
MINUTE_MS = 60_000
SCANNED_MAX = 16
"""Maximum number of assigned ranges to scan for one that the runner is not already working on."""
AT_ONCE_MS = 0
"""The `again_ms` of a retried range that nobody has taken. It sorts before any other."""


@dataclass(frozen=True, slots=True)
class Next:
    """The range that a runner would be assigned next."""

    start: int
    count: int
    found: ItemRange | None = None
    """The existing range, if this is a reassignment."""
    is_too_large: bool = False
    """Whether the range exceeds this runner's capacity, in which case it is reassigned sooner."""


def next_range(tasks: View, org: OrgId, id_: Digest, task: Task, items_max: int, *, time_ms: int) -> Next | None:
    """The range that the member may take now; None if there is none."""
    progress, runner = store.progress(tasks, id_), store.runner(tasks, id_, org)
    if runner.refused or store.why_over(task, progress, time_ms) is not None:
        return None
    if task.terms.sources:
        # Only the data's owner can run these; each is assigned once, in order.
        own = [index for index, source in enumerate(task.terms.sources) if data_owner(source.data) == org]
        return Next(own[runner.taken], 1) if runner.taken < len(own) else None
    left = task.terms.items - progress.given
    if left and (retried := _range_to_reassign(tasks, org, id_, items_max, time_ms, AT_ONCE_MS)) is not None:
        return retried
    if left:
        members = progress.runners + (not runner.taken)
        share = -(-left // (SHARE_PARTS * members))
        # The measured item may be much faster than the rest, so cap this size at a share of the task.
        quick = min(RANGE_MS_MIN // (progress.item_ms or MINUTE_MS), task.terms.items // (SHARE_PARTS * members))
        return Next(progress.given, min(items_max, left, max(1, quick, min(2 * runner.accepted, share))))
    return _range_to_reassign(tasks, org, id_, items_max, time_ms, time_ms)


def is_within(task: Task, start: int, count: int) -> bool:
    """Whether the task has these items. At protocol version 1, its owner could create ranges that it does not have."""
    attempts_max = 1 if task.terms.sources else ATTEMPTS_MAX
    item = start % ITEMS_MAX
    return 0 <= start < attempts_max * ITEMS_MAX and item < item + count <= task.terms.items


def give(context: Context, id_: Digest, task: Task, chosen: Next, *, leased: bool) -> None:
    """Assign the range to the caller, and reserve its price from the owner's account."""
    now, progress, range_id = context.time_ms, store.progress(context, id_), RangeId(id_, chosen.start)
    record = chosen.found
    if record is None:
        # Until the price is known, an item counts as a minute, so that unpriced work is not free.
        price_ms = 0 if leased or task.owner == context.org else progress.item_ms or MINUTE_MS
        reserved = chosen.count * price_ms * _cores(task)
        pay(context, task.owner, None, reserved)
        record = ItemRange(chosen.count, (), now, reserved)
        progress = replace(progress, given=progress.given + chosen.count)
    else:
        context.delete(store.again_key(range_id, record.again_ms))
    # Linear backoff: each assignment lengthens the wait before the next one.
    usual_ms = min(chosen.count * progress.item_ms, max(MINUTE_MS, progress.item_ms))
    again_ms = now + (AHEAD_MS + (0 if chosen.is_too_large else usual_ms)) * (1 + len(record.runs))
    _store_range(context, range_id, replace(record, runs=(*record.runs, Run(context.org, leased)), again_ms=again_ms))
    context.put(store.held_key(context.org, range_id), b"")
    runner = store.runner(context, id_, context.org)
    context.store(store.runner_key(id_, context.org), replace(runner, taken=runner.taken + chosen.count, declined=""))
    runners = progress.runners + (not runner.taken)
    started_ms = progress.started_ms or now
    # An avoided member has waited for the task to stall, and need not wait again for each range.
    attempt = store.attempt(context, range_id)
    served_ms = progress.served_ms if attempt is not None and context.org in attempt.avoided else now
    progress = replace(progress, runners=runners, started_ms=started_ms, served_ms=served_ms)
    context.store(store.progress_key(id_), progress)
    store.emit(context, "taken", id_, task.owner, context.org, chosen.start, chosen.count)


def report(context: Context, range_id: RangeId, result: Digest) -> None:
    """Record the caller's result. It is ignored if another runner finished first or the task was stopped."""
    record, task = store.item_range(context, range_id), store.task(context, range_id.task)
    run = None if record is None else next((other for other in record.runs if other.org == context.org), None)
    if record is None or run is None or task is None or run.result is not None:
        return
    if task.owner == context.org:
        accept(context, range_id, task, record, run, 0)
        return
    runs = tuple(replace(other, result=result) if other == run else other for other in record.runs)
    context.store(store.range_key(range_id), replace(record, runs=runs))
    context.put(store.due_key(task.owner, range_id, context.org), b"")
    store.emit(context, "reported", range_id.task, task.owner, context.org, range_id.start, record.count, result.hex())


def accept(context: Context, range_id: RangeId, task: Task, record: ItemRange, run: Run, item_ms: int) -> None:
    """Count the range's items as done, and pay the runner."""
    id_ = range_id.task
    forget(context, range_id, task, record)
    if not run.leased:
        price_ms = record.count * item_ms * _cores(task)
        if store.is_capped(context, id_):
            pay_for_items(context, task.owner, run.org, price_ms)
        else:
            pay(context, task.owner, run.org, price_ms)
    runner = store.runner(context, id_, run.org)
    context.store(store.runner_key(id_, run.org), replace(runner, accepted=runner.accepted + record.count))
    progress = store.progress(context, id_)
    progress = replace(progress, accepted=progress.accepted + record.count, item_ms=item_ms or progress.item_ms)
    store.emit(context, "accepted", id_, task.owner, run.org, range_id.start, record.count)
    context.store(store.progress_key(id_), progress)
    if progress.accepted == task.terms.items:
        end(context, id_, task, TaskState.DONE, "")


def retry(context: Context, call: Retry, task: Task, record: ItemRange, run: Run) -> None:
    """Open a range for each span, and accept the other items."""
    retried = 0
    for span in call.spans:
        range_id = RangeId(call.task, call.start + ITEMS_MAX + span.offset)
        # A refused runner's ranges run again, and their failed items may have had the next attempt already.
        if store.attempt(context, range_id) is None:
            context.store(store.attempt_key(range_id), Attempt(call.avoided, context.time_ms))
            _store_range(context, range_id, ItemRange(span.count, (), AT_ONCE_MS, 0))
            store.emit(context, "retried", call.task, task.owner, run.org, range_id.start, span.count)
            retried += span.count
    rest = replace(record, count=record.count - retried)
    accept(context, RangeId(call.task, call.start), task, rest, run, call.item_ms)


def refuse(context: Context, id_: Digest, task: Task, verdict: Verdict) -> None:
    """Exclude the runner from the task. Its current ranges and the `again` ranges can be reassigned immediately."""
    org, now = verdict.runner, context.time_ms
    for held_id in list(store.held(context, org, id_)):
        record = store.item_range(context, held_id)
        assert record is not None, "a member holds ranges that are not done"
        context.delete(store.held_key(org, held_id))
        context.delete(store.due_key(task.owner, held_id, org))
        context.delete(store.again_key(held_id, record.again_ms))
        runs = tuple(run for run in record.runs if run.org != org)
        _store_range(context, held_id, replace(record, runs=runs, again_ms=now))
    runner, progress = store.runner(context, id_, org), store.progress(context, id_)
    accepted = progress.accepted
    # A range counts as accepted only in part if some of its items were retried.
    has_retries = any(True for _ in context.scan(f"attempt/{id_.hex()}/"))
    for start, count in verdict.again:
        range_id = RangeId(id_, start)
        was_given = start + count <= progress.given or store.attempt(context, range_id) is not None
        is_counted = count > 0 and (count <= accepted or has_retries)
        if was_given and is_counted and store.item_range(context, range_id) is None:
            accepted -= count
            _store_range(context, range_id, ItemRange(count, (), now, 0))
    context.store(store.runner_key(id_, org), replace(runner, refused=verdict.fault))
    context.store(store.progress_key(id_), replace(progress, runners=progress.runners - 1, accepted=accepted))
    store.emit(context, "refused", id_, task.owner, org, verdict.start, words=verdict.fault)


def end(context: Context, id_: Digest, task: Task, state: TaskState, why: str) -> None:
    """End the task and delete its outstanding ranges."""
    range_ids = [RangeId(id_, int(key.rpartition("/")[2])) for key, _ in context.scan(f"range/{id_.hex()}/")]
    for range_id in range_ids:
        record = store.item_range(context, range_id)
        assert record is not None, "the scan found it"
        forget(context, range_id, task, record)
    for key, _ in list(context.scan(f"attempt/{id_.hex()}/")):
        context.delete(key)
    if store.is_capped(context, id_):
        context.delete(store.capped_key(id_))
    progress = store.progress(context, id_)
    context.store(store.progress_key(id_), replace(progress, state=state, why=why, ended_ms=context.time_ms))
    context.delete(store.active_key(task.owner, id_))
    store.emit(context, state.name.lower(), id_, task.owner, words=why)


def forget(context: Context, range_id: RangeId, task: Task, record: ItemRange) -> None:
    """Delete a range and refund its reservation."""
    pay(context, task.owner, None, -record.reserved)
    context.delete(store.range_key(range_id))
    context.delete(store.again_key(range_id, record.again_ms))
    for run in record.runs:
        context.delete(store.held_key(run.org, range_id))
        context.delete(store.due_key(task.owner, range_id, run.org))


def _range_to_reassign(tasks: View, org: OrgId, id_: Digest, items_max: int, time_ms: int, due_ms: int) -> Next | None:
    """The range that has waited longest for another runner, if its `again_ms` is not after `due_ms`."""
    for key in [key for key, _ in islice(tasks.scan(f"again/{id_.hex()}/"), SCANNED_MAX)]:
        _, _, again_ms, start = key.split("/")
        if int(again_ms) > due_ms:
            return None
        range_id = RangeId(id_, int(start))
        record = store.item_range(tasks, range_id)
        assert record is not None, "a range that awaits reassignment exists"
        if all(run.org != org for run in record.runs) and not _is_avoided(tasks, org, range_id, time_ms):
            return Next(int(start), record.count, record, record.count > items_max)
    return None


def _is_avoided(tasks: View, org: OrgId, range_id: RangeId, time_ms: int) -> bool:
    """Whether the member must leave a retried range to others. It may take it once they have stopped taking items."""
    attempt = store.attempt(tasks, range_id)
    if attempt is None or org not in attempt.avoided:
        return False
    progress = store.progress(tasks, range_id.task)
    return time_ms < max(attempt.opened_ms, progress.served_ms) + MINUTE_MS + 2 * progress.item_ms


def _store_range(context: Context, range_id: RangeId, record: ItemRange) -> None:
    context.store(store.range_key(range_id), record)
    context.put(store.again_key(range_id, record.again_ms), b"")


def _cores(task: Task) -> int:
    return core_ms(task.terms.needs, 1)
