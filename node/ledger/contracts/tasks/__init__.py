"""Tasks: an organisation has a program run for many items, by members with free capacity or where the data are.

The owner proposes; members take ranges of items and report digests of the results; the owner fetches these and accepts
or refuses them. Programs, items and results are never on the ledger.

=============================================  ================================================================
key                                            value
=============================================  ================================================================
``task/<id>``                                  `Task`: what was proposed, by whom
``progress/<id>``                              `Progress`
``runner/<id>/<org>``                          `Runner`: what this member did for the task, or why it did nothing
``active/<owner>/<id>``                        empty; exists until the task ends
``listed/all/...``                             tasks, newest first: `Context.enlist`
``range/<id>/<start>``                         `ItemRange`: items that are taken and not accepted
``again/<id>/<time>/<start>``                  empty; from when the range is given to somebody else, too
``held/<org>/<id>/<start>``                    empty; this member works on the range
``due/<owner>/<id>/<start>/<org>``             empty; this member's result waits for the owner's judgement
=============================================  ================================================================

Refusals: not-member, bad-name, bad-items, bad-needs, bad-time, bad-purpose, bad-data, too-many, unknown-data, no-basis,
not-usable, purpose-outside, unknown-task, nothing-to-take, not-lent, not-owner, ended, nothing-reported, bad-price,
bad-reason, bad-range.
"""

from dataclasses import fields, replace

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import access, resources, sharing
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX, Operation
from node.ledger.contracts.contract import (
    Call,
    Context,
    Contract,
    Examples,
    Method,
    Readable,
    Refusal,
    Rejected,
    is_text,
)
from node.ledger.contracts.resources.types import AMOUNT_MAX
from node.ledger.contracts.tasks import ranges, store
from node.ledger.contracts.tasks.ranges import Next, next_range
from node.ledger.contracts.tasks.store import (
    NAME,
    Due,
    RangeId,
    active,
    due,
    held,
    is_active,
    item_range,
    progress,
    proposed_in,
    runner,
    runners,
    task,
    why_over,
)
from node.ledger.contracts.tasks.types import (
    ACTIVE_MAX,
    AGAIN_MAX,
    DATA_MAX,
    HELD_MAX,
    ITEMS_MAX,
    NAME_CHARACTERS_MAX,
    PRICE_MS_MAX,
    REASON_CHARACTERS_MAX,
    REPORTS_MAX,
    TIME_MS_MAX,
    WILLING_MAX,
    Decline,
    ItemRange,
    Judge,
    Progress,
    Propose,
    Report,
    Run,
    Runner,
    Source,
    Stop,
    Take,
    Task,
    TaskEvent,
    TaskState,
    Verdict,
)

COST_OF_LOOKING = 1_000
"""Steps charged for checking the permission to use one data set."""


def why_not_used(ledger: Readable, found: Task, source: Source, *, time_ms: int) -> Refusal | None:
    """Why the task's owner may not have a program run on this data set now; None if it may."""
    if source.basis is None:
        return None
    whys = [
        access.why_not_usable(ledger, source.basis, found.owner, source.data, operation, time_ms=time_ms)
        for operation in (Operation.COMPUTE, Operation.STATISTICS)
    ]
    if None not in whys:
        return Refusal("not-usable", f"{source.data}: {whys[0]}")
    basis = access.basis(ledger, source.basis)
    if basis is not None and basis.purpose not in ("", found.terms.purpose):
        return Refusal("purpose-outside", f"{source.data}: It was granted for another purpose: {basis.purpose}.")
    return None


def _propose(context: Context, terms: Propose) -> None:
    for code, holds, reason in _conditions(context, terms):
        if not holds:
            raise Rejected(code, reason)
    found = Task(context.org, terms, context.time_ms)
    context.frame.budget.spend(context.org, COST_OF_LOOKING * len(terms.sources))
    for source in terms.sources:
        if sharing.data_set(context.other(sharing.NAME), source.data) is None:
            raise Rejected("unknown-data", "No data set of this name is registered; list the data sets.")
        if source.basis is None and data_owner(source.data) != context.org:
            raise Rejected("no-basis", "The data set is another's: name the grant that lets you compute on it.")
        if refusal := why_not_used(context.ledger, found, source, time_ms=context.time_ms):
            raise Rejected(*refusal)
    id_ = context.transaction
    context.store(store.task_key(id_), found)
    context.store(store.progress_key(id_), Progress())
    context.put(store.active_key(context.org, id_), b"")
    context.enlist("all", id_.hex())
    store.emit(context, "proposed", id_, context.org, count=terms.items, words=terms.name)
    if not terms.items:
        ranges.end(context, id_, found, TaskState.DONE, "")


def _conditions(context: Context, terms: Propose) -> list[tuple[str, bool, str]]:
    needs = [getattr(terms.needs, one.name) for one in fields(terms.needs)]
    names = [source.data for source in terms.sources]
    return [
        ("not-member", context.org in context.members.keys, "Only a member proposes a task."),
        (
            "bad-name",
            bool(terms.name) and is_text(terms.name, NAME_CHARACTERS_MAX),
            f"Name the task in 1 to {NAME_CHARACTERS_MAX} printable characters.",
        ),
        ("bad-purpose", is_text(terms.purpose, PURPOSE_CHARACTERS_MAX), "State the purpose in one short line."),
        ("bad-items", 0 <= terms.items <= ITEMS_MAX, f"A task has up to {ITEMS_MAX} items."),
        (
            "bad-needs",
            terms.needs.cpu >= 1 and not terms.needs.storage_mb and all(0 <= one <= AMOUNT_MAX for one in needs),
            "An item needs at least one core, and no storage.",
        ),
        (
            "bad-time",
            0 < terms.start_within_ms <= TIME_MS_MAX and 0 < terms.run_at_most_ms <= TIME_MS_MAX,
            "A task begins within a year, and runs for a year at most.",
        ),
        ("bad-data", len(names) <= DATA_MAX, f"A task works on at most {DATA_MAX} data sets."),
        (
            "bad-data",
            not names or len(set(names)) == len(names) == terms.items,
            "A task on data has one item for each data set, and each data set once.",
        ),
        (
            "too-many",
            sum(1 for _ in active(context, context.org)) < ACTIVE_MAX,
            f"You have {ACTIVE_MAX} tasks already; wait until one ends, or stop one.",
        ),
    ]


def _take(context: Context, call: Take) -> None:
    if len(call.reports) > REPORTS_MAX or len(call.willing) > WILLING_MAX:
        raise Rejected("too-many", f"Report at most {REPORTS_MAX} ranges and name at most {WILLING_MAX} tasks.")
    for one in call.reports:
        ranges.report(context, RangeId(one.task, one.start), one.result)
    given = _give(context, call)
    if not given and not call.reports:
        raise Rejected("nothing-to-take", "None of these tasks has items for you now.")


def _give(context: Context, call: Take) -> bool:
    """Give the caller a range of one of the tasks, if there is any."""
    if call.items_max < 1 or sum(1 for _ in context.scan(f"held/{context.org}/")) >= HELD_MAX:
        return False
    holder = _holder(context, call)
    found = {}
    for id_ in call.willing:
        known = task(context, id_)
        if known is None or holder not in (None, known.owner):
            continue
        chosen = next_range(context, context.org, id_, known, call.items_max, time_ms=context.time_ms)
        if chosen is not None:
            waits_since = progress(context, id_).served_ms or known.proposed_ms
            found[id_] = (resources.Waiting(id_, known.owner, waits_since), known, chosen)
    if not found:
        return False
    first = resources.choose(context, [waiting for waiting, _, _ in found.values()])
    _, known, chosen = found[first.id]
    ranges.give(context, first.id, known, chosen, leased=holder is not None)
    return True


def _holder(context: Context, call: Take) -> str | None:
    """Whose items alone the caller may run with this part of its machines; None for anybody's."""
    if call.lease is None:
        return None
    found = resources.lease(context.other(resources.NAME), call.lease)
    if found is None or found.provider != context.org or found.until_ms <= context.time_ms:
        raise Rejected("not-lent", "You have lent nothing under this id, or the lease has ended.")
    return found.holder


def _judge(context: Context, call: Judge) -> None:
    found = _own(context, call.task)
    if len(call.judgements) > REPORTS_MAX:
        raise Rejected("too-many", f"Judge at most {REPORTS_MAX} ranges at once.")
    judged = 0
    for one in call.judgements:
        if not 0 <= one.item_ms <= PRICE_MS_MAX or len(one.again) > AGAIN_MAX:
            raise Rejected("bad-price", "An item takes up to a year, and some hundred ranges are run again at most.")
        if not is_text(one.fault, REASON_CHARACTERS_MAX):
            raise Rejected("bad-reason", "Say in one line what is wrong.")
        # The codec decodes a tuple of any length.
        if context.protocol >= 2 and not all(len(span) == 2 and ranges.is_within(found, *span) for span in one.again):
            raise Rejected("bad-range", f"A range to run again must be within the task's {found.terms.items} items.")
        place = RangeId(call.task, one.start)
        known = item_range(context, place)
        run = None if known is None else next((run for run in known.runs if run.org == one.runner), None)
        if known is None or run is None or run.result is None:
            continue
        judged += 1
        if one.fault:
            ranges.refuse(context, call.task, found, one)
        else:
            ranges.accept(context, place, found, known, run, one.item_ms)
    if not judged:
        raise Rejected("nothing-reported", "None of these ranges waits for your judgement.")


def _decline(context: Context, call: Decline) -> None:
    found = store.known(context, call.task)
    _require_active(context, call.task)
    if not call.why or not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", "Say in one line why you don't take part.")
    mine = runner(context, call.task, context.org)
    context.store(store.runner_key(call.task, context.org), replace(mine, declined=call.why))
    store.emit(context, "declined", call.task, found.owner, context.org, words=call.why)


def _stop(context: Context, call: Stop) -> None:
    found = _own(context, call.task)
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", "Give the reason in one line.")
    ranges.end(context, call.task, found, TaskState.STOPPED, call.why or "stopped by its owner")


def _own(context: Context, id_: Digest) -> Task:
    found = store.known(context, id_)
    if found.owner != context.org:
        raise Rejected("not-owner", "Only the task's owner judges its results and stops it.")
    _require_active(context, id_)
    return found


def _require_active(context: Context, id_: Digest) -> None:
    if progress(context, id_).state is not TaskState.ACTIVE:
        raise Rejected("ended", "The task has ended already.")


def _examples() -> Examples:
    nothing, amount = Digest(bytes(32)), resources.Amount(1, 1)
    task = yield Call("ada", "propose", Propose("a", nothing, nothing, 9, (), "", amount, 3_600_000, 3_600_000))
    for org in ("bob", "cid"):
        yield Call(org, "take", Take((), (task,), 9))
    yield Call("bob", "take", Take((Report(task, 0, nothing),), (task,), 9))
    yield Call("cid", "take", Take((Report(task, 1, nothing),), (), 0))
    yield Call("ada", "judge", Judge(task, (Verdict(0, OrgId("bob"), 5, ""),)))
    yield Call("dot", "decline", Decline(task, "no"))


TASKS = Contract(
    NAME,
    {
        "propose": Method(Propose, _propose),
        "take": Method(Take, _take),
        "judge": Method(Judge, _judge),
        "decline": Method(Decline, _decline),
        "stop": Method(Stop, _stop),
    },
    ids={"task": "task/"},
    examples=_examples,
)

__all__ = [
    "NAME",
    "TASKS",
    "Decline",
    "Due",
    "ItemRange",
    "Judge",
    "Next",
    "Progress",
    "Propose",
    "RangeId",
    "Report",
    "Run",
    "Runner",
    "Source",
    "Stop",
    "Take",
    "Task",
    "TaskEvent",
    "TaskState",
    "Verdict",
    "active",
    "due",
    "held",
    "is_active",
    "item_range",
    "next_range",
    "progress",
    "proposed_in",
    "runner",
    "runners",
    "task",
    "why_not_used",
    "why_over",
]
