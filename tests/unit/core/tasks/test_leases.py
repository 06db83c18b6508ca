"""Leases whose provider goes offline, the limit on credit, and an offer's limit per member."""

import pytest

from node.base.types import Digest, OrgId
from node.core.tasks import Lender
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.resources import Amount, Apply, Heartbeat, Lend, Offer, OfferTerms, Release, ReportAbsent
from node.testing.contract_bench import ContractBench

ADA, BOB = OrgId("ada"), OrgId("bob")
MINUTE_MS, HOUR_MS = 60_000, 3_600_000
TWO, FOUR = Amount(2, 2_000, 0, 10), Amount(4, 4_000, 0, 20)
OFFER = Offer(FOUR, FOUR, 24 * HOUR_MS)
NOTHING = Digest(bytes(32))


def offering(protocol=6):
    bench = ContractBench(resources.RESOURCES, ("ada", "bob", "cid"), protocol=protocol)
    bench.call("ada", "offer", OFFER)
    return bench


def lease(bench, amount=TWO, holder="bob"):
    id_, _ = bench.call(holder, "apply", Apply(amount, HOUR_MS, HOUR_MS))
    bench.call("ada", "lend", Lend((id_,)))
    return id_


def run(bench, daemons, minutes):
    """Let these members' daemons work, with items in every lease. Returns the methods that the ledger accepted."""
    accepted, end_ms = [], bench.time_ms + minutes * MINUTE_MS
    while bench.time_ms < end_ms:
        bench.time_ms += 5_000
        for daemon in daemons:
            busy = [id_ for id_, one in resources.all_lent(bench.view) if one.until_ms > bench.time_ms]
            for call in daemon.poll(bench.state, busy, time_ms=bench.time_ms):
                bench.call(daemon.org, call.method, call.payload)
                accepted.append(call.method)
    return accepted


def credit_minutes(bench):
    return resources.account(bench.view, ADA, bench.time_ms).gave / MINUTE_MS


def test_online_provider_keeps_its_lease_and_earns_its_length():
    bench = offering()
    lease(bench)

    calls = run(bench, [Lender(ADA), Lender(BOB)], 70)

    assert set(calls) == {"heartbeat", "release"}
    assert len(calls) <= 62
    assert credit_minutes(bench) == pytest.approx(2 * 60, abs=0.2)
    assert not list(bench.view.scan("presence/"))


def test_lease_of_a_dead_provider_ends_and_its_time_offline_earns_nothing():
    bench, holder = offering(), Lender(BOB)
    id_ = lease(bench)
    run(bench, [Lender(ADA), holder], 10)
    earned = credit_minutes(bench)

    calls = run(bench, [holder], 7)

    assert calls == ["report-absent", "report-absent"]
    assert resources.lease(bench.view, id_) is None
    assert resources.free(bench.view, ADA) == FOUR
    assert run(bench, [Lender(ADA), holder], 2) == []
    assert 2 * 8 < earned == credit_minutes(bench) <= 2 * 10


@pytest.mark.parametrize("offline_minutes", [1, 3])
def test_restart_keeps_the_lease_and_earns_nothing(offline_minutes):
    bench, holder = offering(), Lender(BOB)
    id_ = lease(bench)
    run(bench, [holder], offline_minutes)

    run(bench, [Lender(ADA), holder], 10)

    assert resources.lease(bench.view, id_) is not None
    assert 2 * 8.5 < credit_minutes(bench) <= 2 * 10


@pytest.mark.parametrize("method", ["heartbeat", "release"])
def test_provider_cannot_claim_a_long_silence(method):
    bench = offering()
    id_ = lease(bench)
    bench.time_ms += 30 * MINUTE_MS

    bench.call("ada", method, Heartbeat(0) if method == "heartbeat" else Release(id_, ""))

    assert credit_minutes(bench) == 0


def test_lease_survives_an_outage_of_the_whole_network():
    bench = offering()
    id_ = lease(bench)
    bench.time_ms += 20 * MINUTE_MS

    calls = run(bench, [Lender(BOB), Lender(ADA)], 10)

    assert calls.count("report-absent") == 1
    assert resources.lease(bench.view, id_) is not None


def test_storage_needs_no_heartbeats_and_ends_after_its_expiry():
    bench, holder = offering(), Lender(BOB)
    id_ = lease(bench, Amount(storage_mb=10))

    assert run(bench, [Lender(ADA), holder], 20) == run(bench, [holder], 40) == []
    assert run(bench, [holder], 7) == ["report-absent", "report-absent"]
    assert resources.lease(bench.view, id_) is None


def test_only_the_holder_reports_and_only_an_overdue_provider():
    bench = offering()
    report = ReportAbsent(lease(bench))

    assert bench.refused("bob", "report-absent", report) == "not-absent"
    bench.time_ms += 5 * MINUTE_MS
    assert bench.refused("cid", "report-absent", report) == "not-holder"
    bench.call("bob", "report-absent", report)
    assert bench.refused("bob", "report-absent", report) == "not-absent"


def test_lease_of_protocol_5_has_no_heartbeats():
    bench = offering(protocol=5)
    id_ = lease(bench)
    bench.upgrade()

    assert run(bench, [Lender(ADA), Lender(BOB)], 10) == []
    assert bench.refused("bob", "report-absent", ReportAbsent(id_)) == "not-absent"


def run_overpriced_items(bench, count, after_proposal=lambda: None):
    """ada runs items of bob, who says that each takes an hour."""
    terms = tasks.Propose("t", NOTHING, NOTHING, count, (), "", Amount(1, 1), HOUR_MS, HOUR_MS)
    id_, _ = bench.call("bob", "propose", terms, contract=tasks.TASKS)
    after_proposal()
    for _ in range(count):
        bench.call("ada", "take", tasks.Take((), (id_,), 1), contract=tasks.TASKS)
    for start in range(count):
        bench.call("ada", "take", tasks.Take((tasks.Report(id_, start, NOTHING),), (), 0), contract=tasks.TASKS)
        bench.call("bob", "judge", tasks.Verify(id_, (tasks.Verdict(start, ADA, HOUR_MS, ""),)), contract=tasks.TASKS)


@pytest.mark.parametrize(("leased", "cores"), [(None, 4), (TWO, 2)])
def test_credit_for_items_is_at_most_the_unleased_cores_times_the_time_at_work(leased, cores):
    bench = offering()
    if leased is not None:
        lease(bench, leased, "cid")
    bench.time_ms += HOUR_MS // 2

    run_overpriced_items(bench, 8)

    # The 24 calls from the first `take` on are a second apart.
    assert resources.account(bench.view, ADA, bench.time_ms).gave == cores * 23_000
    assert resources.account(bench.view, BOB, bench.time_ms).used == cores * 23_000


def test_credit_has_no_limit_under_protocol_5():
    bench = offering(protocol=5)

    run_overpriced_items(bench, 2)

    assert credit_minutes(bench) == 2 * 60


def test_credit_is_limited_only_for_a_task_that_began_after_the_vote():
    bench = offering(protocol=5)

    run_overpriced_items(bench, 2, after_proposal=bench.upgrade)
    assert credit_minutes(bench) == 2 * 60

    run_overpriced_items(bench, 2)
    assert resources.account(bench.view, ADA, bench.time_ms).gave == 2 * HOUR_MS + 4 * 5_000
    assert not list(bench.view.other(tasks.NAME).scan("capped/"))


def test_limit_per_member_counts_all_its_leases_and_leaves_room_for_others():
    bench = offering()
    bench.call("ada", "offer-with-terms", OfferTerms(OFFER, per_member=TWO))
    first = lease(bench, Amount(1, 1))
    lease(bench, Amount(1, 1))

    with pytest.raises(Rejected, match="nothing-fits"):
        lease(bench, Amount(1, 1))
    ((waiting, third),) = resources.waiting(bench.view)
    why = resources.why_not_lent(bench.view, ADA, third, bench.time_ms)
    assert why == "allows at most 2 cores per member, including the leases that you hold"
    assert resources.why_never_lent(bench.view, ADA, third) is None
    lease(bench, TWO, "cid")
    bench.call("ada", "release", Release(first, ""))
    bench.call("ada", "lend", Lend((waiting,)))


def test_limit_per_member_is_validated_and_ends_with_its_offer():
    bench, terms = offering(), OfferTerms(OFFER, per_member=TWO)

    for limit in (Amount(5), Amount(-1)):
        assert bench.refused("ada", "offer-with-terms", OfferTerms(OFFER, per_member=limit)) == "bad-offer"
    assert offering(protocol=5).refused("ada", "offer-with-terms", terms) == "unknown-method"
    bench.call("ada", "offer-with-terms", terms)
    bench.call("ada", "offer", OFFER)
    assert resources.per_member(bench.view, ADA) is None
