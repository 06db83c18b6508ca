"""`tasks.retry`: failed items form new ranges, which go to other members first."""

import pytest

from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.sharing import SHARING, Register
from node.ledger.contracts.tasks import (
    TASKS,
    Report,
    Retry,
    Source,
    Span,
    Take,
    TaskState,
    Verdict,
    Verify,
    progress,
    runner,
)
from node.ledger.contracts.tasks.types import ATTEMPTS_MAX, ITEMS_MAX
from node.testing.contract_bench import ContractBench
from tests.unit.ledger.contracts.test_tasks import ADA, BOB, CID, RESULT, proposed, take, terms

FIRST = (Span(0, 1),)


def report(bench, org, id_, start):
    bench.call(org, "take", Take((Report(id_, start, RESULT),), (), 0))


def accept(bench, org, id_, start):
    report(bench, org, id_, start)
    bench.call("ada", "judge", Verify(id_, (Verdict(start, org, 5, ""),)))


def with_reported_range(items=40):
    """bob has had item 0 accepted, and has reported items 1 to 10."""
    bench, id_ = proposed(items)
    take(bench, "bob", id_)
    accept(bench, BOB, id_, 0)
    assert take(bench, "bob", id_) == (1, 10)
    report(bench, "bob", id_, 1)
    return bench, id_


def test_failed_items_go_to_another_member_before_new_ones():
    bench, id_ = with_reported_range()

    bench.call("ada", "retry", Retry(id_, 1, BOB, 5, (Span(0, 1), Span(4, 2)), (BOB,)))

    assert progress(bench.view, id_).accepted == runner(bench.view, id_, BOB).accepted == 8
    assert take(bench, "bob", id_)[0] == 11
    assert [take(bench, "cid", id_) for _ in range(2)] == [(ITEMS_MAX + 1, 1), (ITEMS_MAX + 5, 2)]


def test_an_avoided_member_gets_its_failed_items_once_nobody_else_takes_any():
    bench, id_ = with_reported_range()
    bench.call("ada", "retry", Retry(id_, 1, BOB, 5, (Span(0, 1), Span(4, 2)), (BOB,)))

    bench.time_ms += 61_000

    assert [take(bench, "bob", id_)[0] for _ in range(2)] == [ITEMS_MAX + 1, ITEMS_MAX + 5]


def test_an_item_has_a_bounded_number_of_attempts_and_counts_once():
    bench, id_ = proposed(1)
    for _ in range(ATTEMPTS_MAX - 1):
        start, _ = take(bench, "ada", id_)
        bench.call("ada", "retry", Retry(id_, start, ADA, 0, FIRST, ()))
    start, _ = take(bench, "ada", id_)

    with pytest.raises(Rejected, match="at most 9 attempts"):
        bench.call("ada", "retry", Retry(id_, start, ADA, 0, FIRST, ()))
    report(bench, "ada", id_, start)

    assert (progress(bench.view, id_).state, progress(bench.view, id_).accepted) == (TaskState.DONE, 1)
    assert list(bench.view.scan("attempt/")) == []


def test_a_refused_runners_partly_retried_range_runs_again_and_the_task_ends_with_its_last_range():
    bench, id_ = with_reported_range()
    bench.call("ada", "retry", Retry(id_, 1, BOB, 5, FIRST, (BOB,)))
    start, _ = take(bench, "bob", id_)
    report(bench, "bob", id_, start)
    bench.call("ada", "judge", Verify(id_, (Verdict(start, BOB, 0, "wrong", ((0, 1), (1, 10))),)))
    items = []

    while progress(bench.view, id_).state is TaskState.ACTIVE:
        start, count = take(bench, "cid", id_)
        items += range(start, start + count)
        accept(bench, CID, id_, start)

    assert sorted(items) == [*range(40), ITEMS_MAX + 1]


@pytest.mark.parametrize(
    ("caller", "start", "spans", "avoided", "code"),
    [
        ("bob", 1, FIRST, (), "not-owner"),
        ("ada", 0, FIRST, (), "nothing-reported"),
        ("ada", 1, (), (), "too-many"),
        ("ada", 1, tuple(Span(offset, 1) for offset in range(9)), (), "too-many"),
        ("ada", 1, FIRST, (CID,), "not-member"),
        ("ada", 1, (Span(-1, 2),), (), "bad-range"),
        ("ada", 1, (Span(9, 2),), (), "bad-range"),
        ("ada", 1, (Span(0, 0),), (), "bad-range"),
        ("ada", 1, (Span(0, 2), Span(1, 2)), (), "bad-range"),
    ],
)
def test_an_invalid_retry_is_rejected(caller, start, spans, avoided, code):
    bench, id_ = with_reported_range()

    with pytest.raises(Rejected) as refusal:
        bench.call(caller, "retry", Retry(id_, start, BOB, 5, spans, avoided))

    assert refusal.value.code == code


def test_an_item_on_a_data_set_has_one_attempt():
    bench = ContractBench(TASKS, ("ada", "bob"))
    bench.call("ada", "register", Register("rows", RESULT), contract=SHARING)
    id_, _ = bench.call("ada", "propose", terms(1, sources=(Source("ada/rows", None),)))
    take(bench, "ada", id_)

    with pytest.raises(Rejected, match="only one on a data set"):
        bench.call("ada", "retry", Retry(id_, 0, ADA, 0, FIRST, ()))


def test_protocol_5_knows_no_later_attempt():
    bench = ContractBench(TASKS, ("ada", "bob"), protocol=5)
    id_, _ = bench.call("ada", "propose", terms(1))
    take(bench, "bob", id_)
    report(bench, "bob", id_, 0)

    with pytest.raises(Rejected):
        bench.call("ada", "retry", Retry(id_, 0, BOB, 0, FIRST, ()))
    with pytest.raises(Rejected, match="within the task's 1 items"):
        bench.call("ada", "judge", Verify(id_, (Verdict(0, BOB, 0, "wrong", ((ITEMS_MAX, 1),)),)))
