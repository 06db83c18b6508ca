"""Decides which failed items run again, and which members should leave them to others."""

from collections.abc import Callable, Sequence
from itertools import pairwise

from node.base.types import Digest, OrgId
from node.core.tasks.pools import Pool
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import RangeId, Span, Task
from node.ledger.contracts.tasks.types import SPANS_MAX
from node.ledger.state import Readable


def spans_of(offsets: Sequence[int]) -> list[Span]:
    """Ascending offsets as runs of consecutive ones."""
    spans: list[Span] = []
    for offset in offsets:
        if spans and spans[-1].offset + spans[-1].count == offset:
            spans[-1] = Span(spans[-1].offset, spans[-1].count + 1)
        else:
            spans.append(Span(offset, 1))
    return spans


def spans_to_retry(range_id: RangeId, failed: Sequence[int], attempts: int) -> tuple[Span, ...]:
    """Spans that cover the failed offsets of a range, or none if that was the last attempt.

    Each span costs two transactions, so the closest ones are joined, and the items between them run again too.
    """
    if not failed or not 0 <= range_id.earlier_attempts < attempts - 1:
        return ()
    gaps = [(before, after) for before, after in pairwise(failed) if after > before + 1]
    widest = sorted(sorted(gaps, key=lambda gap: gap[0] - gap[1])[: SPANS_MAX - 1])
    firsts = [failed[0], *(after for _, after in widest)]
    lasts = [*(before for before, _ in widest), failed[-1]]
    return tuple(Span(first, last - first + 1) for first, last in zip(firsts, lasts, strict=True))


def members_to_avoid(
    ledger: Readable, range_id: RangeId, runner: OrgId, own: Pool, is_lender: Callable[[OrgId], bool], time_ms: int
) -> tuple[OrgId, ...]:
    """Those at which the items have failed, as far as that leaves a member to run them."""
    book = view(ledger, tasks.NAME)
    task = tasks.task(book, range_id.task)
    assert task is not None, "a range belongs to a task"
    able = set(filter(is_lender, _able_members(ledger, range_id.task, task, own, time_ms)))
    attempt = tasks.attempt(book, range_id)
    tried = {runner, *(() if attempt is None else attempt.avoided)}
    if able - tried:
        return tuple(sorted(tried))
    return (runner,) if able - {runner} else ()


def _able_members(ledger: Readable, id_: Digest, task: Task, own: Pool, time_ms: int) -> set[OrgId]:
    """The members that take part in a task, or can be expected to."""
    needs = task.terms.needs
    able = {task.owner} if own.slots(needs) else set()
    for org, offer in resources.offers(view(ledger, resources.NAME)):
        pool = Pool(offer.total, None, offer=offer)
        if offer.is_open(time_ms) and pool.is_for(task.owner) and pool.slots(needs):
            able.add(org)
    for org, runner in tasks.runners(view(ledger, tasks.NAME), id_):
        if runner.refused or runner.declined:
            able.discard(org)
        else:
            able.add(org)
    return able
