"""What a member does for tasks, from a ledger and its own machines."""

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.core.tasks import Collect, EndRange, Lender, Owner, Pool, Probe, RunRange, Submission, Worker, pools
from node.core.tasks.lender import IDLE_MS
from node.ledger.contracts.resources import RESOURCES, Amount, Apply, Offer
from node.ledger.contracts.sharing import SHARING, Authorize, Register
from node.ledger.contracts.tasks import TASKS, Propose, RangeId, Report, Source, Stop, Take, Verdict, Verify
from node.testing.contract_bench import ContractBench
from tests.tools.lending import plan_over_bound

ADA, BOB, CID = OrgId("ada"), OrgId("bob"), OrgId("cid")
RESULT = Digest(digest("result"))
HOUR_MS = 3_600_000
MACHINE = Amount(4, 8_000)


def proposed(items: int = 100) -> tuple[ContractBench, Digest]:
    """ada has a task, and bob lends two of its four cores."""
    made = ContractBench(TASKS, ("ada", "bob", "cid"))
    made.call("bob", "offer", Offer(Amount(2, 4_000), Amount(1, 2_000), HOUR_MS), contract=RESOURCES)
    terms = Propose("t", RESULT, RESULT, items, (), "", Amount(1, 100), HOUR_MS, HOUR_MS)
    return made, made.call("ada", "propose", terms)[0]


def poll(made: ContractBench, worker: Worker, why_not: str | None = None) -> list[object]:
    """What the worker wants done; its calls are made."""
    parts = pools(made.state, worker.org, MACHINE, time_ms=made.time_ms)
    effects = worker.poll(made.state, parts, lambda _id, _task: why_not, time_ms=made.time_ms)
    for effect in effects:
        if isinstance(effect, Submission):
            made.call(worker.org, effect.method, effect.payload)
    return list(effects)


def test_a_member_takes_runs_and_reports_items():
    made, id_ = proposed()
    worker = Worker(BOB)

    takes = poll(made, worker)
    (first, *_) = ranges = [effect for effect in poll(made, worker) if isinstance(effect, RunRange)]
    worker.item_ended(first.range_id, 50)
    worker.range_ended(first.range_id, RESULT)
    reported = [effect.payload.reports for effect in poll(made, worker) if isinstance(effect, Submission)]

    assert len(takes) == len(ranges) == 2
    assert first.pool.amount == Amount(2, 4_000)
    assert reported[0] == (Report(id_, 0, RESULT),)


def test_a_member_without_an_offer_runs_its_own_tasks_alone():
    made, _ = proposed()
    assert poll(made, Worker(CID)) == []
    assert len(poll(made, Worker(ADA))) == 4


def test_a_restarted_member_goes_on_with_what_it_took():
    made, id_ = proposed()
    poll(made, Worker(BOB))

    ranges = [effect for effect in poll(made, Worker(BOB)) if isinstance(effect, RunRange)]

    assert [one.range_id for one in ranges] == [RangeId(id_, 0), RangeId(id_, 1)]


def test_a_stopped_task_ends_its_ranges():
    made, id_ = proposed()
    worker = Worker(BOB)
    poll(made, worker)
    poll(made, worker)

    made.call("ada", "stop", Stop(id_, ""))

    assert poll(made, worker) == [EndRange(RangeId(id_, 0)), EndRange(RangeId(id_, 1))]


def test_who_does_not_run_a_task_says_why_once():
    made, _ = proposed()
    worker = Worker(BOB)
    assert [effect.payload.why for effect in poll(made, worker, "no") if isinstance(effect, Submission)] == ["no"]
    assert poll(made, worker, "no") == []


def test_an_owner_checks_one_result_of_a_member_before_it_accepts_any():
    made, id_ = proposed()
    for _ in range(2):
        made.call("bob", "take", Take((), (id_,), 9))
    made.call("bob", "take", Take((Report(id_, 0, RESULT), Report(id_, 1, RESULT)), (), 0))
    owner, own = Owner(ADA), Pool(MACHINE, ADA)

    (first,) = owner.poll(made.state, own, time_ms=made.time_ms)
    assert isinstance(first, Collect)
    assert first.is_checked
    owner.record_verdict(first.due, Verdict(0, BOB, 5, ""))
    verify, second = owner.poll(made.state, own, time_ms=made.time_ms)

    assert isinstance(verify, Submission)
    assert verify.payload.verdicts == (Verdict(0, BOB, 5, ""),)
    assert isinstance(second, Collect)


def test_an_owner_probes_a_task_of_which_the_first_items_fail_and_stops_one_that_is_late():
    made, id_ = proposed()
    owner, own = Owner(ADA), Pool(MACHINE, ADA)
    assert owner.poll(made.state, own, time_ms=made.time_ms) == []
    (late,) = owner.poll(made.state, own, time_ms=made.time_ms + HOUR_MS)
    for _ in range(3):
        owner.record_items(id_, count=1, failed=1)

    (probe,) = owner.poll(made.state, own, time_ms=made.time_ms)

    assert isinstance(late, Submission)
    assert "start_within" in late.payload.why
    assert probe == Probe(id_, (99, 79, 59, 39, 19))
    assert owner.poll(made.state, own, time_ms=made.time_ms) == []


def test_a_provider_lends_what_fits_and_takes_it_back_when_it_is_idle():
    made, _ = proposed()
    id_, _ = made.call("cid", "apply", Apply(Amount(1, 1_000), HOUR_MS, HOUR_MS), contract=RESOURCES)
    lender = Lender(BOB)

    (lend,) = lender.poll(made.state, set(), time_ms=made.time_ms)
    made.call("bob", lend.method, lend.payload, contract=RESOURCES)

    own, leased, others = pools(made.state, BOB, MACHINE, time_ms=made.time_ms)
    assert (own.amount.cpu, leased.amount.cpu, others.amount.cpu) == (3, 1, 1)
    assert leased.lease == id_
    assert lender.poll(made.state, set(), time_ms=made.time_ms) == []
    assert [call.method for call in lender.poll(made.state, {id_}, time_ms=made.time_ms + IDLE_MS)] == ["heartbeat"]
    _, release = lender.poll(made.state, set(), time_ms=made.time_ms + 2 * IDLE_MS)
    assert release.payload.why == "the lease was idle for 15 minutes"


def test_uneven_lost_lazy_and_lying_members_do_a_task_in_good_time():
    assert plan_over_bound(seed=3, orgs=8, items=600, item_ms=20_000) < 2


def test_a_task_whose_price_would_overflow_an_account_is_declined():
    made = ContractBench(TASKS, ("ada", "bob", "cid"), protocol=1)
    made.call("bob", "offer", Offer(Amount(2, 4_000), Amount(1, 2_000), HOUR_MS), contract=RESOURCES)
    # With cid's help, ada fills her account almost to its limit.
    costly, _ = made.call("ada", "propose", Propose("t", RESULT, RESULT, 1, (), "", Amount(1 << 40), HOUR_MS, HOUR_MS))
    made.call("cid", "take", Take((), (costly,), 1))
    made.call("cid", "take", Take((Report(costly, 0, RESULT),), (), 0))
    made.call("ada", "judge", Verify(costly, (Verdict(0, CID, (1 << 23) - 1, ""),)))
    rest, _ = made.call("ada", "propose", Propose("t", RESULT, RESULT, 1, (), "", Amount(18_325_193), HOUR_MS, HOUR_MS))
    made.call("cid", "take", Take((), (rest,), 1))
    id_, _ = made.call("ada", "propose", Propose("t", RESULT, RESULT, 9, (), "", Amount(1, 1), HOUR_MS, HOUR_MS))

    (decline,) = poll(made, Worker(BOB))

    assert (decline.method, decline.payload.task) == ("decline", id_)


def test_the_running_time_on_data_does_not_show_in_later_takes():
    def takes_after(spent_ms):
        made, worker, sources = ContractBench(TASKS, ("ada", "bob")), Worker(BOB), []
        for name in ("first", "second"):
            made.call("bob", "register", Register(name, RESULT), contract=SHARING)
            grant, _ = made.call("bob", "authorize", Authorize(f"bob/{name}", ADA), contract=SHARING)
            sources.append(Source(f"bob/{name}", grant))
        id_, _ = made.call(
            "ada", "propose", Propose("t", RESULT, RESULT, 2, tuple(sources), "", MACHINE, HOUR_MS, HOUR_MS)
        )
        poll(made, worker)
        poll(made, worker)
        worker.item_ended(RangeId(id_, 0), spent_ms)
        return [effect.payload.items_max for effect in poll(made, worker) if isinstance(effect, Submission)]

    assert takes_after(17) == takes_after(4_000) == [1]


def test_range_without_an_offer_starts_only_if_the_worker_has_just_taken_it():
    made, _ = proposed()
    worker = Worker(BOB)
    poll(made, worker)

    made.call("bob", "offer", Offer(Amount(), Amount(), 0), contract=RESOURCES)

    assert poll(made, Worker(BOB)) == []
    assert {effect.pool.amount for effect in poll(made, worker)} == {Amount(2, 4_000)}
