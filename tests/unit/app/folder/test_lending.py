"""Which of the ledger's offers and leases a member's journal permits."""

from dataclasses import replace

import pytest

from node.app.consent.entries.offers import offer_name, why_not_offered
from node.app.consent.exits.lending import permitted_lending
from node.base.codec import encode
from node.core.permits import Journal, Permit, Refusal, Stop
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount, Apply, ApplyBandwidth, Bandwidth, Lend, Offer, OfferBandwidth
from node.testing.contract_bench import ContractBench

HOUR_MS = 3_600_000
NAME = offer_name("ada")
HALF = Amount(1, 1_000, 0, 500)
OFFER = Offer(HALF + HALF, HALF, HOUR_MS)
BANDWIDTH = Bandwidth(100, 50)


@pytest.fixture
def bench():
    """On the ledger, ada has leased half of its offer to bob, and half to cid."""
    bench = ContractBench(resources.RESOURCES, ("ada", "bob", "cid"))
    bench.call("ada", "offer-with-bandwidth", OfferBandwidth(OFFER, BANDWIDTH))
    for org in ("bob", "cid"):
        lease = bench.call(org, "apply-with-bandwidth", ApplyBandwidth(Apply(HALF, HOUR_MS, HOUR_MS), 50))[0]
        bench.call("ada", "lend", Lend((lease,)))
    return bench


def permit(bandwidth=BANDWIDTH, per_member=None, **changes):
    return Permit(NAME, "", encode(resources.OfferTerms(replace(OFFER, **changes), bandwidth, per_member)))


def permitted(bench, *entries, now_ms=0):
    return view(permitted_lending(bench.state, Journal(entries), "ada", now_ms), resources.NAME)


def honoured(book):
    return sum(lease.amount == HALF for _, lease in resources.lent(book, "ada"))


def test_own_offer_and_its_leases_are_unchanged(bench):
    assert list(permitted(bench, permit()).scan("")) == list(view(bench.state, resources.NAME).scan(""))


@pytest.mark.parametrize(
    ("own", "leases"),
    [
        (permit(orgs=("bob",)), 1),
        (permit(total=HALF), 1),
        (permit(most=replace(HALF, storage_mb=499)), 0),
        (permit(per_member=HALF), 2),
        (permit(per_member=replace(HALF, cpu=0)), 0),
        (permit(Bandwidth(60, 50)), 1),
        (permit(Bandwidth(100, 49)), 0),
    ],
)
def test_leases_are_limited_by_the_journals_terms(bench, own, leases):
    book = permitted(bench, own)

    assert (resources.offer(book, "ada"), honoured(book)) == (None, leases)


def test_the_journals_limit_per_member_counts_all_leases_of_a_holder(bench):
    bench.call("ada", "offer-with-bandwidth", OfferBandwidth(replace(OFFER, total=HALF + HALF + HALF), BANDWIDTH))
    bench.call("ada", "lend", Lend((bench.call("bob", "apply", Apply(HALF, HOUR_MS, HOUR_MS))[0],)))

    assert honoured(permitted(bench, permit(total=HALF + HALF + HALF))) == 3
    assert honoured(permitted(bench, permit(total=HALF + HALF + HALF, per_member=HALF))) == 2


def test_leases_of_an_unconfirmed_offer_are_empty_until_a_stop_ends_them(bench):
    waiting = permitted(bench)
    stopped = permitted(bench, permit(), Stop(NAME, time_ms=bench.time_ms))

    assert honoured(waiting) == honoured(stopped) == 0
    assert [lease.until_ms > 0 for _, lease in resources.lent(waiting, "ada")] == [True, True]
    assert [lease.until_ms for _, lease in resources.lent(stopped, "ada")] == [0, 0]


def test_stop_in_a_backup_spares_the_leases_of_a_later_unconfirmed_offer(bench):
    restored = permitted(bench, permit(), Stop(NAME, time_ms=0))

    assert honoured(restored) == 0
    assert [lease.until_ms > 0 for _, lease in resources.lent(restored, "ada")] == [True, True]


@pytest.mark.parametrize("ending", [Stop(NAME, keeps_results=True), permit(orgs=("dot",))])
def test_leases_outlast_their_offer_by_at_most_its_longest_lease(bench, ending):
    entries = (permit(), replace(ending, time_ms=5))

    assert honoured(permitted(bench, *entries, now_ms=HOUR_MS + 4)) == 2
    assert honoured(permitted(bench, *entries, now_ms=HOUR_MS + 5)) == 0


def test_hours_follow_the_members_own_clock(bench):
    bench.call("ada", "offer", replace(OFFER, until_minute=60))
    own = permit(Bandwidth(), until_minute=60)

    assert resources.offer(permitted(bench, own, now_ms=HOUR_MS - 1), "ada") is not None
    assert resources.offer(permitted(bench, own, now_ms=HOUR_MS), "ada") is None


def test_new_offer_does_not_revive_a_stopped_one():
    journal = Journal([permit(), Stop(NAME)])
    assert why_not_offered(journal, "ada", "bob") is Refusal.STOPPED

    journal.apply(permit(orgs=("cid",)))

    assert [why_not_offered(journal, "ada", org) for org in ("bob", "cid")] == [Refusal.NO_PERMIT, None]
