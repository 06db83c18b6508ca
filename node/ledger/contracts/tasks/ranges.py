"""Which items a member is given, and what becomes of them.

A range has at most twice as many items as were accepted of the member before, and a quarter of an even share of what is
left. So a lost, slow or lazy member holds little. Quick items are the exception: each range costs two transactions, so
it may always have about a second of work. Ranges have no deadline: when no items are left, the oldest range goes to
somebody else, too, and the first accepted result counts.
"""

from dataclasses import dataclass, replace
from itertools import islice

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.resources import core_ms, pay
from node.ledger.contracts.tasks import store
from node.ledger.contracts.tasks.store import RangeId
from node.ledger.contracts.tasks.types import ItemRange, Run, Task, TaskState, Verdict

SHARE_PARTS = 4
RANGE_MS_MIN = 1_000
AHEAD_MS = 3_000
"""Members take a range so long before they have room for it, because taking it and fetching its inputs needs time."""
MINUTE_MS = 60_000
LOOKED_AT_MAX = 16
"""Old ranges that are looked at for one that the member doesn't work on already."""


@dataclass(frozen=True, slots=True)
class Next:
    """What a member would be given of a task."""

    start: int
    count: int
    found: ItemRange | None = None
    """The range, if others work on it already."""
    is_too_large: bool = False
    """Whether it was cut for a larger machine than this member's, so that a further member should get it soon."""


def next_range(tasks: View, org: OrgId, id_: Digest, task: Task, items_max: int, *, time_ms: int) -> Next | None:
    """What the member may take of this task now; None if there is nothing for it."""
    progress, runner = store.progress(tasks, id_), store.runner(tasks, id_, org)
    if runner.refused or store.why_over(task, progress, time_ms) is not None:
        return None
    if task.terms.sources:
        # Only the data's owner can run these; each is given once, in their order.
        own = [place for place, source in enumerate(task.terms.sources) if data_owner(source.data) == org]
        return Next(own[runner.taken], 1) if runner.taken < len(own) else None
    left = task.terms.items - progress.given
    if left:
        members = progress.runners + (not runner.taken)
        share = -(-left // (SHARE_PARTS * members))
        # The measured item may be far quicker than the others, so nobody gets a large part of the task this way.
        quick = min(RANGE_MS_MIN // (progress.item_ms or MINUTE_MS), task.terms.items // (SHARE_PARTS * members))
        return Next(progress.given, min(items_max, left, max(1, quick, min(2 * runner.accepted, share))))
    return _taken_before(tasks, org, id_, items_max, time_ms)


def is_within(task: Task, start: int, count: int) -> bool:
    """Whether the task has these items. At protocol version 1, its owner could create ranges that it does not have."""
    return 0 <= start < start + count <= task.terms.items


def give(context: Context, id_: Digest, task: Task, chosen: Next, *, leased: bool) -> None:
    """Give the range to the caller."""
    now, progress, place = context.time_ms, store.progress(context, id_), RangeId(id_, chosen.start)
    found = chosen.found
    if found is None:
        # Until the price is known, an item counts as a minute, so that nobody gets much for nothing.
        price_ms = 0 if leased or task.owner == context.org else progress.item_ms or MINUTE_MS
        reserved = chosen.count * price_ms * _cores(task)
        pay(context, task.owner, None, reserved)
        found = ItemRange(chosen.count, (), now, reserved)
        progress = replace(progress, given=progress.given + chosen.count)
    else:
        context.delete(store.again_key(place, found.again_ms))
    # The more often it was given away, the longer it waits for the next.
    usual_ms = min(chosen.count * progress.item_ms, max(MINUTE_MS, progress.item_ms))
    again_ms = now + (AHEAD_MS + (0 if chosen.is_too_large else usual_ms)) * (1 + len(found.runs))
    _keep(context, place, replace(found, runs=(*found.runs, Run(context.org, leased)), again_ms=again_ms))
    context.put(store.held_key(context.org, place), b"")
    runner = store.runner(context, id_, context.org)
    context.store(store.runner_key(id_, context.org), replace(runner, taken=runner.taken + chosen.count, declined=""))
    runners = progress.runners + (not runner.taken)
    started_ms = progress.started_ms or now
    context.store(store.progress_key(id_), replace(progress, runners=runners, started_ms=started_ms, served_ms=now))
    store.emit(context, "taken", id_, task.owner, context.org, chosen.start, chosen.count)


def report(context: Context, place: RangeId, result: Digest) -> None:
    """The caller has run a range. What others finished first, or the owner stopped, is passed over."""
    found, task = store.item_range(context, place), store.task(context, place.task)
    run = None if found is None else next((one for one in found.runs if one.org == context.org), None)
    if found is None or run is None or task is None or run.result is not None:
        return
    if task.owner == context.org:
        accept(context, place, task, found, run, 0)
        return
    runs = tuple(replace(one, result=result) if one == run else one for one in found.runs)
    context.store(store.range_key(place), replace(found, runs=runs))
    context.put(store.due_key(task.owner, place, context.org), b"")
    store.emit(context, "reported", place.task, task.owner, context.org, place.start, found.count, result.hex())


def accept(context: Context, place: RangeId, task: Task, found: ItemRange, run: Run, item_ms: int) -> None:
    """Count the range's items as done, by this member."""
    id_ = place.task
    forget(context, place, task, found)
    if not run.leased:
        pay(context, task.owner, run.org, found.count * item_ms * _cores(task))
    runner = store.runner(context, id_, run.org)
    context.store(store.runner_key(id_, run.org), replace(runner, accepted=runner.accepted + found.count))
    progress = store.progress(context, id_)
    progress = replace(progress, accepted=progress.accepted + found.count, item_ms=item_ms or progress.item_ms)
    store.emit(context, "accepted", id_, task.owner, run.org, place.start, found.count)
    context.store(store.progress_key(id_), progress)
    if progress.accepted == task.terms.items:
        end(context, id_, task, TaskState.DONE, "")


def refuse(context: Context, id_: Digest, task: Task, judged: Verdict) -> None:
    """End the member's part in the task. What it works on is for others at once, and so are the `again` ranges."""
    org, now = judged.runner, context.time_ms
    for mine in list(store.held(context, org, id_)):
        found = store.item_range(context, mine)
        assert found is not None, "a member holds ranges that are not done"
        context.delete(store.held_key(org, mine))
        context.delete(store.due_key(task.owner, mine, org))
        context.delete(store.again_key(mine, found.again_ms))
        runs = tuple(run for run in found.runs if run.org != org)
        _keep(context, mine, replace(found, runs=runs, again_ms=now))
    runner, progress = store.runner(context, id_, org), store.progress(context, id_)
    accepted = progress.accepted
    for start, count in judged.again:
        place = RangeId(id_, start)
        if 0 < count <= accepted and start + count <= progress.given and store.item_range(context, place) is None:
            accepted -= count
            _keep(context, place, ItemRange(count, (), now, 0))
    context.store(store.runner_key(id_, org), replace(runner, refused=judged.fault))
    context.store(store.progress_key(id_), replace(progress, runners=progress.runners - 1, accepted=accepted))
    store.emit(context, "refused", id_, task.owner, org, judged.start, words=judged.fault)


def end(context: Context, id_: Digest, task: Task, state: TaskState, why: str) -> None:
    """End the task, and what members still do for it."""
    places = [RangeId(id_, int(key.rpartition("/")[2])) for key, _ in context.scan(f"range/{id_.hex()}/")]
    for place in places:
        found = store.item_range(context, place)
        assert found is not None, "the scan found it"
        forget(context, place, task, found)
    progress = store.progress(context, id_)
    context.store(store.progress_key(id_), replace(progress, state=state, why=why, ended_ms=context.time_ms))
    context.delete(store.active_key(task.owner, id_))
    store.emit(context, state.name.lower(), id_, task.owner, words=why)


def forget(context: Context, place: RangeId, task: Task, found: ItemRange) -> None:
    """Delete a range, and pay back what was reserved for it."""
    pay(context, task.owner, None, -found.reserved)
    context.delete(store.range_key(place))
    context.delete(store.again_key(place, found.again_ms))
    for run in found.runs:
        context.delete(store.held_key(run.org, place))
        context.delete(store.due_key(task.owner, place, run.org))


def _taken_before(tasks: View, org: OrgId, id_: Digest, items_max: int, time_ms: int) -> Next | None:
    """The range that has waited longest for a second member."""
    for key in [key for key, _ in islice(tasks.scan(f"again/{id_.hex()}/"), LOOKED_AT_MAX)]:
        _, _, again_ms, start = key.split("/")
        if int(again_ms) > time_ms:
            return None
        found = store.item_range(tasks, RangeId(id_, int(start)))
        assert found is not None, "what is given again exists"
        if all(run.org != org for run in found.runs):
            return Next(int(start), found.count, found, found.count > items_max)
    return None


def _keep(context: Context, place: RangeId, found: ItemRange) -> None:
    context.store(store.range_key(place), found)
    context.put(store.again_key(place, found.again_ms), b"")


def _cores(task: Task) -> int:
    return core_ms(task.terms.needs, 1)
