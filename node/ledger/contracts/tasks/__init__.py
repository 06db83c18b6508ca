"""Distributed tasks: a program is run once per item, on members with free capacity or on the members that own the data.

The owner proposes a task. Members (runners) take ranges of items and report digests of the results. The owner fetches
and verifies the results, and accepts or refuses them. Programs, items and results are never on the ledger.

=============================================  ================================================================
key                                            value
=============================================  ================================================================
``task/<id>``                                  `Task`: what was proposed, by whom
``progress/<id>``                              `Progress`
``runner/<id>/<org>``                          `Runner`: this member's item counts, or why it declined
``active/<owner>/<id>``                        empty; exists until the task ends
``capped/<id>``                                empty; an active task that began under the limit on credit
``listed/all/...``                             tasks, newest first: `Context.enlist`
``range/<id>/<start>``                         `ItemRange`: items that are taken and not accepted
``attempt/<id>/<start>``                       `Attempt`: a range of items that have failed before
``again/<id>/<time>/<start>``                  empty; when the range may be assigned to another runner
``held/<org>/<id>/<start>``                    empty; this member works on the range
``due/<owner>/<id>/<start>/<org>``             empty; this member's result awaits verification by the owner
=============================================  ================================================================

Refusals: not-member, bad-name, bad-items, bad-needs, bad-time, bad-purpose, bad-data, too-many, unknown-data, no-basis,
not-usable, purpose-outside, unknown-task, nothing-to-take, not-lent, not-owner, ended, nothing-reported, bad-price,
bad-reason, bad-range.
"""

from dataclasses import fields, replace

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import access, resources, sharing
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX, Operation
from node.ledger.contracts.contract import Call, Context, Contract, Examples, Method, Refusal, Rejected, is_text
from node.ledger.contracts.resources.types import AMOUNT_MAX
from node.ledger.contracts.tasks import ranges, store
from node.ledger.contracts.tasks.ranges import Next, next_range
from node.ledger.contracts.tasks.store import (
    NAME,
    Due,
    RangeId,
    active,
    attempt,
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
    ATTEMPTS_MAX,
    ATTEMPTS_SINCE,
    DATA_MAX,
    HELD_MAX,
    ITEMS_MAX,
    NAME_CHARACTERS_MAX,
    PRICE_MS_MAX,
    REASON_CHARACTERS_MAX,
    REPORTS_MAX,
    SPANS_MAX,
    TIME_MS_MAX,
    WILLING_MAX,
    Decline,
    ItemRange,
    Progress,
    Propose,
    Report,
    Retry,
    Run,
    Runner,
    Source,
    Span,
    Stop,
    Take,
    Task,
    TaskEvent,
    TaskState,
    Verdict,
    Verify,
)
from node.ledger.state import Readable

PERMISSION_CHECK_STEPS = 1_000
"""Steps charged for checking the permission to use one data set."""


def why_not_used(ledger: Readable, record: Task, source: Source, *, time_ms: int) -> Refusal | None:
    """Why the task's owner may not run a program on this data set now; None if it may."""
    if source.basis is None:
        return None
    reasons = [
        access.why_not_usable(ledger, source.basis, record.owner, source.data, operation, time_ms=time_ms)
        for operation in (Operation.COMPUTE, Operation.STATISTICS)
    ]
    if None not in reasons:
        return Refusal("not-usable", f"{source.data}: {reasons[0]}")
    basis = access.basis(ledger, source.basis)
    if basis is not None and basis.purpose not in ("", record.terms.purpose):
        return Refusal("purpose-outside", f"{source.data}: It was granted for another purpose: {basis.purpose}.")
    return access.beneficiary_refusal(ledger, source.basis, source.data, record.members)


def _propose(context: Context, terms: Propose) -> None:
    for code, is_met, reason in _conditions(context, terms):
        if not is_met:
            raise Rejected(code, reason)
    record = Task(context.org, terms, context.time_ms)
    context.frame.budget.spend(context.org, PERMISSION_CHECK_STEPS * len(terms.sources))
    for source in terms.sources:
        if sharing.data_set(context.other(sharing.NAME), source.data) is None:
            raise Rejected("unknown-data", "No data set of this name is registered; list the data sets.")
        if source.basis is None and data_owner(source.data) != context.org:
            raise Rejected("no-basis", "The data set is another's: name the grant that lets you compute on it.")
        if refusal := why_not_used(context.ledger, record, source, time_ms=context.time_ms):
            raise Rejected(*refusal)
    id_ = context.transaction
    context.store(store.task_key(id_), record)
    context.store(store.progress_key(id_), Progress())
    context.put(store.active_key(context.org, id_), b"")
    if context.protocol >= resources.HEARTBEATS_SINCE:
        context.put(store.capped_key(id_), b"")
    context.enlist("all", id_.hex())
    store.emit(context, "proposed", id_, context.org, count=terms.items, words=terms.name)
    if not terms.items:
        ranges.end(context, id_, record, TaskState.DONE, "")


def _conditions(context: Context, terms: Propose) -> list[tuple[str, bool, str]]:
    needs = [getattr(terms.needs, need.name) for need in fields(terms.needs)]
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
            terms.needs.cpu >= 1 and not terms.needs.storage_mb and all(0 <= need <= AMOUNT_MAX for need in needs),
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
    for report in call.reports:
        ranges.report(context, RangeId(report.task, report.start), report.result)
    assigned = _assign(context, call)
    if not assigned and not call.reports:
        raise Rejected("nothing-to-take", "None of these tasks has items for you now.")


def _assign(context: Context, call: Take) -> bool:
    """Assign the caller a range of one of the tasks. Returns whether there was one."""
    if call.items_max < 1 or sum(1 for _ in context.scan(f"held/{context.org}/")) >= HELD_MAX:
        return False
    holder = _lease_holder(context, call)
    candidates = {}
    for id_ in call.willing:
        record = task(context, id_)
        if record is None or holder not in (None, record.owner):
            continue
        chosen = next_range(context, context.org, id_, record, call.items_max, time_ms=context.time_ms)
        if chosen is not None:
            waits_since = progress(context, id_).served_ms or record.proposed_ms
            candidates[id_] = (resources.Waiting(id_, record.owner, waits_since), record, chosen)
    if not candidates:
        return False
    first = resources.choose(context, [waiting for waiting, _, _ in candidates.values()])
    _, record, chosen = candidates[first.id]
    was_idle = not any(context.scan(f"held/{context.org}/"))
    resources.set_rate(context, resources.free(context.other(resources.NAME), context.org), was_idle=was_idle)
    ranges.give(context, first.id, record, chosen, leased=holder is not None)
    return True


def _lease_holder(context: Context, call: Take) -> str | None:
    """The holder of the lease, whose tasks are the only ones that may run in it; None without a lease."""
    if call.lease is None:
        return None
    lease = resources.lease(context.other(resources.NAME), call.lease)
    if lease is None or lease.provider != context.org or lease.until_ms <= context.time_ms:
        raise Rejected("not-lent", "You have lent nothing under this id, or the lease has ended.")
    return lease.holder


def _verify(context: Context, call: Verify) -> None:
    record = _load_as_owner(context, call.task)
    if len(call.verdicts) > REPORTS_MAX:
        raise Rejected("too-many", f"Judge at most {REPORTS_MAX} ranges at once.")
    verdict_count = 0
    for verdict in call.verdicts:
        if not 0 <= verdict.item_ms <= PRICE_MS_MAX or len(verdict.again) > AGAIN_MAX:
            raise Rejected("bad-price", "An item takes up to a year, and some hundred ranges are run again at most.")
        if not is_text(verdict.fault, REASON_CHARACTERS_MAX):
            raise Rejected("bad-reason", "Say in one line what is wrong.")
        if context.protocol >= 2 and not all(_is_range(context, record, span) for span in verdict.again):
            raise Rejected("bad-range", f"A range to run again must be within the task's {record.terms.items} items.")
        range_id = RangeId(call.task, verdict.start)
        reported = item_range(context, range_id)
        run = None if reported is None else next((run for run in reported.runs if run.org == verdict.runner), None)
        if reported is None or run is None or run.result is None:
            continue
        verdict_count += 1
        if verdict.fault:
            ranges.refuse(context, call.task, record, verdict)
        else:
            ranges.accept(context, range_id, record, reported, run, verdict.item_ms)
    if not verdict_count:
        raise Rejected("nothing-reported", "None of these ranges waits for your judgement.")


def _is_range(context: Context, record: Task, span: tuple[int, ...]) -> bool:
    # The codec decodes a tuple of any length.
    if len(span) != 2:
        return False
    start, count = span
    return ranges.is_within(record, start, count) and (start < ITEMS_MAX or context.protocol >= ATTEMPTS_SINCE)


def _retry(context: Context, call: Retry) -> None:
    record = _load_as_owner(context, call.task)
    reported = item_range(context, RangeId(call.task, call.start))
    run = None if reported is None else next((run for run in reported.runs if run.org == call.runner), None)
    if reported is None or run is None or (run.result is None and run.org != record.owner):
        raise Rejected("nothing-reported", "This range does not wait for your judgement.")
    if not 0 <= call.item_ms <= PRICE_MS_MAX:
        raise Rejected("bad-price", "An item takes up to a year.")
    if not 0 < len(call.spans) <= SPANS_MAX or len(call.avoided) > ATTEMPTS_MAX:
        raise Rejected("too-many", f"Retry 1 to {SPANS_MAX} spans, and avoid at most {ATTEMPTS_MAX} members.")
    if not {org for org, _ in runners(context, call.task)}.issuperset(call.avoided):
        raise Rejected("not-member", "Only the task's runners can be avoided.")
    if not ranges.is_within(record, call.start + ITEMS_MAX, reported.count):
        raise Rejected("bad-range", f"An item has at most {ATTEMPTS_MAX} attempts, and only one on a data set.")
    end = 0
    for span in call.spans:
        if not end <= span.offset < span.offset + span.count <= reported.count:
            raise Rejected("bad-range", "The spans must be within the range, in order, and must not overlap.")
        end = span.offset + span.count
    ranges.retry(context, call, record, reported, run)


def _decline(context: Context, call: Decline) -> None:
    record = store.known(context, call.task)
    _require_active(context, call.task)
    if not call.why or not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", "Say in one line why you don't take part.")
    caller = runner(context, call.task, context.org)
    context.store(store.runner_key(call.task, context.org), replace(caller, declined=call.why))
    store.emit(context, "declined", call.task, record.owner, context.org, words=call.why)


def _stop(context: Context, call: Stop) -> None:
    record = _load_as_owner(context, call.task)
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", "Give the reason in one line.")
    ranges.end(context, call.task, record, TaskState.STOPPED, call.why or "stopped by its owner")


def _load_as_owner(context: Context, id_: Digest) -> Task:
    record = store.known(context, id_)
    if record.owner != context.org:
        raise Rejected("not-owner", "Only the task's owner judges its results and stops it.")
    _require_active(context, id_)
    return record


def _require_active(context: Context, id_: Digest) -> None:
    if progress(context, id_).state is not TaskState.ACTIVE:
        raise Rejected("ended", "The task has ended already.")


def _examples() -> Examples:
    zero_digest, amount = Digest(bytes(32)), resources.Amount(1, 1)
    task = yield Call("ada", "propose", Propose("a", zero_digest, zero_digest, 9, (), "", amount, 3_600_000, 3_600_000))
    for org in ("bob", "cid"):
        yield Call(org, "take", Take((), (task,), 9))
    yield Call("bob", "take", Take((Report(task, 0, zero_digest),), (task,), 9))
    yield Call("cid", "take", Take((Report(task, 1, zero_digest),), (), 0))
    yield Call("ada", "judge", Verify(task, (Verdict(0, OrgId("bob"), 5, ""),)))
    yield Call("dot", "take", Take((), (task,), 9))
    yield Call("dot", "take", Take((Report(task, 3, zero_digest),), (), 0))
    yield Call("ada", "retry", Retry(task, 3, OrgId("dot"), 5, (Span(0, 1),), (OrgId("dot"),)))
    yield Call("dot", "decline", Decline(task, "no"))


TASKS = Contract(
    NAME,
    {
        "propose": Method(Propose, _propose),
        "take": Method(Take, _take),
        "judge": Method(Verify, _verify),
        "retry": Method(Retry, _retry, since=ATTEMPTS_SINCE),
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
    "Next",
    "Progress",
    "Propose",
    "RangeId",
    "Report",
    "Retry",
    "Run",
    "Runner",
    "Source",
    "Span",
    "Stop",
    "Take",
    "Task",
    "TaskEvent",
    "TaskState",
    "Verdict",
    "Verify",
    "active",
    "attempt",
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
