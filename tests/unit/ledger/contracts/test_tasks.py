"""Tasks, rule by rule."""

from dataclasses import replace

import pytest

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.ledger.contracts.resources import NAME as RESOURCES
from node.ledger.contracts.resources import RESOURCES as RESOURCES_CONTRACT
from node.ledger.contracts.resources import Amount, Apply, Lend, Offer, account
from node.ledger.contracts.sharing import SHARING, Authorize, Register, Unauthorize
from node.ledger.contracts.tasks import (
    TASKS,
    Decline,
    Propose,
    RangeId,
    Report,
    Source,
    Stop,
    Take,
    TaskState,
    Verdict,
    Verify,
    active,
    due,
    held,
    item_range,
    progress,
    runner,
)
from node.testing.contract_bench import ContractBench

ADA, BOB, CID = OrgId("ada"), OrgId("bob"), OrgId("cid")
RESULT = Digest(digest("result"))
HOUR_MS = 3_600_000


def terms(items: int = 100, **changes: object) -> Propose:
    """A task of ada's."""
    made = Propose("fits", Digest(digest("run")), RESULT, items, (), "", Amount(1, 100), HOUR_MS, HOUR_MS)
    return replace(made, **changes)  # type: ignore[arg-type]


def proposed(items: int = 100, **changes: object) -> tuple[ContractBench, Digest]:
    """A bench on which ada has proposed a task."""
    made = ContractBench(TASKS, ("ada", "bob", "cid"))
    id_, _ = made.call("ada", "propose", terms(items, **changes))
    return made, id_


def take(made: ContractBench, org: str, id_: Digest, *done: int, items_max: int = 1_000) -> tuple[int, int] | None:
    """The member reports these ranges and takes the next; its first item, and how many it is."""
    before = set(held(made.view, OrgId(org)))
    made.call(org, "take", Take(tuple(Report(id_, start, RESULT) for start in done), (id_,), items_max))
    new = set(held(made.view, OrgId(org))) - before
    for place in new:
        found = item_range(made.view, place)
        assert found is not None
        return place.start, found.count
    return None


def judge(made: ContractBench, id_: Digest, start: int, org: str, item_ms: int = 10, fault: str = "") -> None:
    """ada judges a range."""
    made.call("ada", "judge", Verify(id_, (Verdict(start, OrgId(org), item_ms, fault),)))


def test_a_range_has_twice_as_many_items_as_were_accepted_before():
    made, id_ = proposed(10_000)
    sizes = []

    start = take(made, "bob", id_)
    while start is not None and len(sizes) < 5:
        sizes.append(start[1])
        made.call("bob", "take", Take((Report(id_, start[0], RESULT),), (), 0))
        judge(made, id_, start[0], "bob", item_ms=1_000)
        start = take(made, "bob", id_)

    assert sizes == [1, 2, 6, 18, 54]


def test_a_range_has_a_quarter_of_an_even_share_and_what_the_member_can_do_in_a_minute():
    made, id_ = proposed(41)
    take(made, "cid", id_)
    for _ in range(2):
        found = take(made, "bob", id_)
        assert found is not None
        made.call("bob", "take", Take((Report(id_, found[0], RESULT),), (), 0))
        judge(made, id_, found[0], "bob", item_ms=1_000)
    assert runner(made.view, id_, BOB).accepted == 3

    assert take(made, "bob", id_, items_max=3) == (4, 3)
    assert take(made, "bob", id_) == (7, 5)


@pytest.mark.parametrize(("items", "count"), [(10_000, 100), (40, 10)])
def test_a_range_of_quick_items_has_a_second_of_work_but_no_large_part_of_the_task(items, count):
    made, id_ = proposed(items)
    take(made, "bob", id_)
    take(made, "bob", id_, 0, items_max=0)
    judge(made, id_, 0, "bob", item_ms=10)

    assert take(made, "bob", id_) == (1, count)


def test_the_oldest_range_goes_to_somebody_else_when_none_is_left_and_the_first_result_counts():
    made, id_ = proposed(1)
    assert take(made, "bob", id_) == (0, 1)
    made.time_ms += 1_500
    assert made.refused("cid", "take", Take((), (id_,), 1)) == "nothing-to-take"

    made.time_ms += 500
    assert take(made, "cid", id_) == (0, 1)
    assert made.refused("bob", "take", Take((), (id_,), 1)) == "nothing-to-take"
    made.call("cid", "take", Take((Report(id_, 0, RESULT),), (), 0))
    judge(made, id_, 0, "cid")

    assert progress(made.view, id_).state is TaskState.DONE
    assert runner(made.view, id_, CID).accepted == 1
    assert runner(made.view, id_, BOB).accepted == 0
    made.call("bob", "take", Take((Report(id_, 0, RESULT),), (), 0))
    assert list(due(made.view, ADA)) == []


def test_a_range_that_was_lost_long_ago_does_not_wait_as_long_for_a_third_member():
    made, id_ = proposed(1)
    take(made, "bob", id_)
    made.time_ms += HOUR_MS // 4
    assert take(made, "cid", id_) == (0, 1)

    made.time_ms += 10_000

    assert take(made, "ada", id_) == (0, 1)


def test_an_owner_needs_no_judgement_of_its_own_results():
    made, id_ = proposed(1)
    take(made, "ada", id_)

    made.call("ada", "take", Take((Report(id_, 0, RESULT),), (), 0))

    assert progress(made.view, id_).state is TaskState.DONE
    assert list(active(made.view)) == []


def test_a_refusal_names_both_and_ends_the_members_part():
    made, id_ = proposed(8)
    take(made, "bob", id_)
    take(made, "bob", id_, 0)

    _, events = made.call("ada", "judge", Verify(id_, (Verdict(0, BOB, 10, "item 0 gives 4, not 5"),)))

    assert [event.name for event in events] == ["refused"]
    assert runner(made.view, id_, BOB).refused == "item 0 gives 4, not 5"
    assert list(held(made.view, BOB)) == []
    assert made.refused("bob", "take", Take((), (id_,), 1)) == "nothing-to-take"
    seen = set()
    for _ in range(8):
        if (found := take(made, "cid", id_)) is not None:
            seen.add(found[0])
    assert {0, 1} <= seen


def test_the_price_goes_from_the_owner_to_the_runner():
    made, id_ = proposed(4, needs=Amount(2, 100))
    made.call("bob", "offer", Offer(Amount(2, 100), Amount(2, 100), HOUR_MS), contract=RESOURCES_CONTRACT)
    take(made, "bob", id_)
    made.call("bob", "take", Take((Report(id_, 0, RESULT),), (), 0))
    judge(made, id_, 0, "bob", item_ms=500)
    take(made, "bob", id_)
    resources = made.view.other(RESOURCES)
    reserved = account(resources, ADA, made.time_ms).balance

    made.call("ada", "stop", Stop(id_, ""))

    assert reserved == -2 * 2 * 500
    assert account(resources, ADA, made.time_ms).balance == -2 * 500
    assert account(resources, BOB, made.time_ms).gave == 2 * 500


def test_work_in_a_lease_is_for_its_holder_and_costs_nothing_more():
    made, id_ = proposed(4)
    other, _ = made.call("cid", "propose", terms(4))
    amount = Amount(1, 100)
    made.call("bob", "offer", Offer(amount, amount, HOUR_MS), contract=RESOURCES_CONTRACT)
    lease, _ = made.call("ada", "apply", Apply(amount, HOUR_MS, HOUR_MS), contract=RESOURCES_CONTRACT)
    made.call("bob", "lend", Lend((lease,)), contract=RESOURCES_CONTRACT)

    assert made.refused("bob", "take", Take((), (other,), 1, lease)) == "nothing-to-take"
    assert made.refused("cid", "take", Take((), (id_,), 1, lease)) == "not-lent"
    made.call("bob", "take", Take((), (other, id_), 1, lease))
    made.call("bob", "take", Take((Report(id_, 0, RESULT),), (), 0))
    judge(made, id_, 0, "bob", item_ms=500)

    assert account(made.view.other(RESOURCES), ADA, made.time_ms).used == 0


def test_an_item_on_data_goes_to_their_owner_alone():
    made = ContractBench(TASKS, ("ada", "bob", "cid"))
    for org in ("bob", "cid"):
        made.call(org, "register", Register("rows", RESULT), contract=SHARING)
    grants = {
        org: made.call(org, "authorize", Authorize(f"{org}/rows", ADA), contract=SHARING)[0] for org in (BOB, CID)
    }
    sources = tuple(Source(f"{org}/rows", grants[org]) for org in (CID, BOB))
    id_, _ = made.call("ada", "propose", terms(2, sources=sources))

    assert made.refused("ada", "take", Take((), (id_,), 1)) == "nothing-to-take"
    assert take(made, "bob", id_) == (1, 1)
    assert made.refused("bob", "take", Take((), (id_,), 1)) == "nothing-to-take"
    assert take(made, "cid", id_) == (0, 1)
    made.time_ms += HOUR_MS // 2
    assert made.refused("bob", "take", Take((), (id_,), 1)) == "nothing-to-take"
    made.call("bob", "unauthorize", Unauthorize("bob/rows", ADA), contract=SHARING)
    assert made.refused("ada", "propose", terms(2, sources=sources)) == "not-usable"


def test_a_task_that_nobody_begins_or_ends_in_time_is_over():
    made, id_ = proposed(4)
    late, _ = made.call("ada", "propose", terms(4))
    take(made, "bob", id_)

    made.time_ms += HOUR_MS

    assert made.refused("bob", "take", Take((), (late,), 1)) == "nothing-to-take"
    assert made.refused("cid", "take", Take((), (id_,), 1)) == "nothing-to-take"


def test_who_declines_says_why_and_may_take_items_later():
    made, id_ = proposed(4)
    made.call("bob", "decline", Decline(id_, "the program is not allowed here"))
    assert runner(made.view, id_, BOB).declined == "the program is not allowed here"

    assert take(made, "bob", id_) == (0, 1)

    assert runner(made.view, id_, BOB).declined == ""


def test_a_member_holds_so_many_ranges_and_no_more():
    made, id_ = proposed(1_000)
    for _ in range(64):
        take(made, "bob", id_)
    assert made.refused("bob", "take", Take((), (id_,), 1)) == "nothing-to-take"


@pytest.mark.parametrize(
    ("org", "asked", "code"),
    [
        ("eve", terms(), "not-member"),
        ("ada", terms(name=""), "bad-name"),
        ("ada", terms(-1), "bad-items"),
        ("ada", terms(1_000_001), "bad-items"),
        ("ada", terms(needs=Amount(0, 5)), "bad-needs"),
        ("ada", terms(run_at_most_ms=0), "bad-time"),
        ("ada", terms(purpose="a\nb"), "bad-purpose"),
        ("ada", terms(2, sources=(Source("bob/rows", None),)), "bad-data"),
        ("ada", terms(1, sources=(Source("bob/none", None),)), "unknown-data"),
        ("ada", terms(1, sources=(Source("bob/rows", None),)), "no-basis"),
        ("ada", terms(1, sources=(Source("bob/rows", RESULT),)), "not-usable"),
    ],
)
def test_terms_that_are_refused(org: str, asked: Propose, code: str):
    made = ContractBench(TASKS, ("ada", "bob"))
    made.call("bob", "register", Register("rows", RESULT), contract=SHARING)
    assert made.refused(org, "propose", asked) == code


def test_only_the_owner_judges_and_stops_and_only_once():
    made, id_ = proposed(4)
    assert made.refused("bob", "stop", Stop(id_, "")) == "not-owner"
    assert made.refused("ada", "judge", Verify(id_, (Verdict(0, BOB, 1, ""),))) == "nothing-reported"
    assert made.refused("ada", "stop", Stop(RESULT, "")) == "unknown-task"

    take(made, "bob", id_)
    made.call("ada", "stop", Stop(id_, "enough"))

    assert (progress(made.view, id_).state, progress(made.view, id_).why) == (TaskState.STOPPED, "enough")
    assert item_range(made.view, RangeId(id_, 0)) is None
    assert list(held(made.view, BOB)) == []
    assert made.refused("ada", "stop", Stop(id_, "")) == "ended"


def test_an_owner_has_so_many_tasks_at_a_time():
    made, id_ = proposed(4)
    for _ in range(15):
        made.call("ada", "propose", terms())
    assert made.refused("ada", "propose", terms()) == "too-many"
    made.call("ada", "stop", Stop(id_, ""))
    made.call("ada", "propose", terms())


def reported(protocol: int, items: int = 4, **changes: object) -> tuple[ContractBench, Digest]:
    """Item 0 of ada's task is accepted of bob, and his next range waits for her judgement."""
    made = ContractBench(TASKS, ("ada", "bob", "cid"), protocol=protocol)
    id_, _ = made.call("ada", "propose", terms(items, **changes))
    take(made, "bob", id_)
    take(made, "bob", id_, 0)
    judge(made, id_, 0, "bob")
    take(made, "bob", id_, 1, items_max=0)
    return made, id_


@pytest.mark.parametrize(
    "span", [(-9, 1), (-1, 1), (0, 0), (2, -1), (4, 1), (0, 5), (2**63 - 1, 2**63 - 1), (), (1,), (0, 1, 1)]
)
def test_a_range_to_run_again_must_be_within_the_task(span):
    made, id_ = reported(protocol=2)
    assert made.refused("ada", "judge", Verify(id_, (Verdict(1, BOB, 0, "wrong", (span,)),))) == "bad-range"


@pytest.mark.parametrize(("protocol", "start"), [(1, -9), (1, 0), (2, 0)])
def test_ranges_that_are_run_again(protocol, start):
    made, id_ = reported(protocol)

    made.call("ada", "judge", Verify(id_, (Verdict(1, BOB, 0, "wrong", ((start, 1),)),)))

    assert item_range(made.view, RangeId(id_, start)).count == 1


def test_an_extreme_price_saturates_the_accounts_and_fails_no_call():
    made, id_ = reported(protocol=2, needs=Amount(1 << 40, 1))

    judge(made, id_, 1, "bob", item_ms=366 * 24 * HOUR_MS)

    assert account(made.view.other(RESOURCES), BOB, made.time_ms).gave == 2**63 - 1
