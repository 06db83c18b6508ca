"""Offers, leases and accounts, rule by rule."""

import pytest

from node.base.types import Digest, OrgId
from node.ledger.contracts.resources import (
    RESOURCES,
    Amount,
    Apply,
    ApplyBandwidth,
    Bandwidth,
    Lend,
    Offer,
    OfferBandwidth,
    Release,
    Renew,
    account,
    free,
    free_bandwidth,
    lease,
    lent,
    offer,
    waiting,
    why_never_lent,
    why_not_lent,
)
from node.ledger.contracts.resources.accounts import HOUR_MS
from node.ledger.protocol import LATEST
from node.testing.contract_bench import ContractBench

ADA, BOB, CID = OrgId("ada"), OrgId("bob"), OrgId("cid")
HALF, WHOLE = Amount(4, 8_000), Amount(8, 16_000)
OFFER = Offer(WHOLE, HALF, HOUR_MS)
APPLY = Apply(HALF, HOUR_MS, HOUR_MS)


def lending(protocol: int = LATEST) -> ContractBench:
    """ada lends eight cores, four at most for one lease."""
    made = ContractBench(RESOURCES, ("ada", "bob", "cid"), protocol=protocol)
    made.call("ada", "offer", OFFER)
    return made


def leased(made: ContractBench, holder: str) -> Digest:
    """The holder applies, and ada lends."""
    id_, _ = made.call(holder, "apply", APPLY)
    made.call("ada", "lend", Lend((id_,)))
    return id_


def test_a_lease_reserves_a_part_until_the_provider_has_released_it():
    made = lending()

    id_ = leased(made, "bob")

    found = lease(made.view, id_)
    assert found is not None
    assert (found.holder, found.provider, found.until_ms) == (BOB, ADA, made.time_ms + HOUR_MS)
    assert free(made.view, ADA) == HALF
    made.call("bob", "release", Release(id_, ""))
    assert free(made.view, ADA) == HALF
    made.call("ada", "release", Release(id_, "its holder ended it"))
    assert free(made.view, ADA) == WHOLE
    assert list(lent(made.view, ADA)) == []


def test_a_lease_of_protocol_5_is_paid_for_by_the_time_that_it_was_held():
    made = lending(protocol=5)
    id_ = leased(made, "bob")
    made.upgrade()

    made.time_ms += 59_000
    made.call("bob", "release", Release(id_, ""))
    made.time_ms += HOUR_MS // 2
    made.call("ada", "release", Release(id_, ""))

    gave, used = (account(made.view, org, made.time_ms) for org in (ADA, BOB))
    assert (gave.gave, used.used) == (4 * 60_000, 4 * 60_000)
    assert gave.balance == -used.balance == 4 * 60_000


def test_who_gave_more_is_served_first_and_the_longest_waiting_in_every_fourth_turn():
    made = lending()
    for _ in range(2):
        id_ = leased(made, "bob")
        made.time_ms += 60_000
        made.call("ada", "release", Release(id_, ""))
    served = []

    for _ in range(2):
        ids = [made.call(org, "apply", APPLY)[0] for org in ("bob", "cid")]
        made.call("ada", "lend", Lend(tuple(ids)))
        ((lent_id, found),) = lent(made.view, ADA)
        served.append(found.holder)
        made.call("ada", "release", Release(lent_id, ""))
        (left,) = waiting(made.view)
        made.call(left[1].holder, "release", Release(left[0], ""))

    assert served == [CID, BOB]


def test_balances_move_towards_zero_by_a_256th_an_hour_and_one_at_least():
    made = lending()
    id_ = leased(made, "bob")
    made.call("ada", "release", Release(id_, ""))
    before = account(made.view, ADA, made.time_ms).balance

    after = account(made.view, ADA, made.time_ms + HOUR_MS).balance

    assert (before, after) == (4_000, 4_000 - 4_000 // 256)
    assert account(made.view, ADA, made.time_ms + 24 * 366 * HOUR_MS).balance == 0


def test_a_lease_is_renewed_as_long_as_the_offer_allows():
    made = lending()
    id_ = leased(made, "bob")

    made.call("bob", "renew", Renew(id_, HOUR_MS))

    found = lease(made.view, id_)
    assert found is not None
    assert found.until_ms == made.time_ms + HOUR_MS
    assert made.refused("bob", "renew", Renew(id_, HOUR_MS + 1)) == "bad-length"
    assert made.refused("cid", "renew", Renew(id_, 1)) == "not-holder"
    made.time_ms += HOUR_MS
    assert made.refused("bob", "renew", Renew(id_, 1)) == "wrong-state"


@pytest.mark.parametrize(
    ("standing", "wanted", "why"),
    [
        (OFFER, Apply(WHOLE, 1, 1), "allows at most 4 cores and 8000 MB of memory per lease"),
        (OFFER, Apply(HALF, HOUR_MS + 1, 1), "allows leases of at most 60 minutes"),
        (Offer(WHOLE, HALF, HOUR_MS, (CID,)), APPLY, "does not offer resources to your organisation"),
        (Offer(WHOLE, HALF, HOUR_MS, (), 18 * 60, 6 * 60), APPLY, "is only available from 18:00 to 06:00 UTC"),
        (Offer(Amount(), HALF, HOUR_MS), APPLY, "offers nothing"),
        (OFFER, APPLY, None),
    ],
)
def test_who_applies_can_compute_why_nothing_fits(standing: Offer, wanted: Apply, why: str | None):
    made = lending()
    made.time_ms = 12 * HOUR_MS
    made.call("ada", "offer", standing)
    id_, _ = made.call("bob", "apply", wanted)
    found = lease(made.view, id_)
    assert found is not None

    assert why_not_lent(made.view, ADA, found, made.time_ms) == why
    if why is not None:
        assert made.refused("ada", "lend", Lend((id_,))) == "nothing-fits"


def test_when_something_fits_again():
    made = lending()
    for holder in ("bob", "cid"):
        leased(made, holder)
    id_, _ = made.call("bob", "apply", APPLY)
    found = lease(made.view, id_)
    assert found is not None

    why = why_not_lent(made.view, ADA, found, made.time_ms)

    assert why == "lacks free capacity; the next lease ends in 59 minutes"


@pytest.mark.parametrize(
    ("org", "method", "payload", "code"),
    [
        ("eve", "offer", OFFER, "not-member"),
        ("ada", "offer", Offer(HALF, WHOLE, HOUR_MS), "bad-offer"),
        ("ada", "offer", Offer(WHOLE, HALF, 0), "bad-offer"),
        ("ada", "offer", Offer(WHOLE, HALF, 1, (), 1440), "bad-offer"),
        ("ada", "offer", Offer(WHOLE, HALF, 1, (CID, BOB)), "bad-offer"),
        ("bob", "apply", Apply(Amount(), 1, 1), "bad-amount"),
        ("bob", "apply", Apply(Amount(-1, 5), 1, 1), "bad-amount"),
        ("bob", "apply", Apply(HALF, 0, 1), "bad-length"),
        ("ada", "lend", Lend(()), "too-many"),
        ("ada", "lend", Lend((Digest(bytes(32)),)), "nothing-fits"),
        ("bob", "release", Release(Digest(bytes(32)), ""), "unknown-lease"),
    ],
)
def test_refusals(org: str, method: str, payload: object, code: str):
    assert lending().refused(org, method, payload) == code


def test_applications_are_bounded_and_only_parties_end_a_lease():
    made = lending()
    ids = [made.call("bob", "apply", APPLY)[0] for _ in range(16)]

    assert made.refused("bob", "apply", APPLY) == "too-many"
    assert made.refused("cid", "release", Release(ids[0], "")) == "not-party"
    made.call("bob", "release", Release(ids[0], ""))
    made.call("bob", "apply", APPLY)


def test_an_offer_of_nothing_ends_it():
    made = lending()
    made.call("ada", "offer", Offer(Amount(), Amount(), 0))
    assert offer(made.view, ADA) is None


def test_bandwidth_is_reserved_until_its_lease_is_released():
    made = lending()
    first, _ = made.call("bob", "apply-with-bandwidth", ApplyBandwidth(APPLY, 60))
    second, _ = made.call("cid", "apply-with-bandwidth", ApplyBandwidth(APPLY, 60))
    assert why_never_lent(made.view, ADA, lease(made.view, first), 60) == "offers no bandwidth to reserve"
    assert made.refused("ada", "lend", Lend((first,))) == "nothing-fits"

    made.call("ada", "offer-with-bandwidth", OfferBandwidth(OFFER, Bandwidth(100, 80)))
    made.call("ada", "lend", Lend((first,)))

    assert free_bandwidth(made.view, ADA) == 40
    assert made.refused("ada", "lend", Lend((second,))) == "nothing-fits"
    assert why_never_lent(made.view, ADA, lease(made.view, second), 60) is None
    assert why_never_lent(made.view, ADA, lease(made.view, second), 81) == "allows at most 80 Mbit/s per lease"
    made.call("ada", "release", Release(first, ""))
    assert free_bandwidth(made.view, ADA) == 100
    made.call("cid", "release", Release(second, ""))
    made.call("ada", "offer", OFFER)
    assert not list(made.view.scan("bandwidth/"))


def test_bandwidth_must_be_in_range_and_needs_protocol_2():
    made, old = lending(), ContractBench(RESOURCES, ("ada",), protocol=1)

    for bandwidth in (Bandwidth(4, 4), Bandwidth(10, 20), Bandwidth(1 << 50, 10)):
        assert made.refused("ada", "offer-with-bandwidth", OfferBandwidth(OFFER, bandwidth)) == "bad-bandwidth"
    assert made.refused("bob", "apply-with-bandwidth", ApplyBandwidth(APPLY, -5)) == "bad-bandwidth"
    assert old.refused("ada", "apply-with-bandwidth", ApplyBandwidth(APPLY, 10)) == "unknown-method"
