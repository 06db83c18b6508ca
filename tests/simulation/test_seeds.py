"""Many seeds: no disagreement, nothing signed twice, progress after healing, exact replay."""

import pytest

from tests.tools.simulation import Plan, RunOutcome, coverage, run_seed
from tests.tools.simulation.campaign import Campaign, run_campaign
from tests.tools.simulation.labels import ROW_CRASH, name_pair
from tests.tools.simulation.rows import run_rows
from tests.tools.simulation.twins import run_twins
from tests.tools.variants import in_release, sample

KEPT = [
    # A member that was a round ahead of the others stayed so for ever, once time-outs were at the cap.
    Plan(seed=290, byzantine=1),
    # A halted member's last block came by catch-up; late commits decided it again, and the daemon died.
    Plan(seed=155, byzantine=0),
    # What a member keeps was asked for before its first height: it had been started halted.
    Plan(seed=1_073, byzantine=1),
    # A halt ended beside a row of fetched blocks: a vote was signed before the row was safe.
    Plan(seed=5_985, members=4, byzantine=None),
    # The simulator itself: the end of a crashed member's old link came after its new one was up, and cut that off.
    Plan(seed=45_061, members=6, transactions=6, byzantine=None),
    Plan(seed=46_842, members=9, transactions=6, byzantine=None),
    # Who had been removed held what the voters had lost; Byzantine blocks came so fast that it never said it again.
    Plan(seed=61_935, members=10, transactions=6, byzantine=None),
]
"""Seeds that found something, with what it was."""


@pytest.mark.parametrize("first", sample(range(0, 160, 40), 0))
def test_four_members_agree_under_faults(first):
    report = run_campaign(Campaign(first, 40, byzantine=0), jobs=1)

    assert report.failures == ()
    # The faults must bite: a run that meets none of them checks nothing.
    assert report.crashes > 20
    assert report.rounds_max >= 2
    assert report.blocks >= 80


@pytest.mark.parametrize("first", sample(range(1_000, 1_100, 10), 1_000))
def test_four_members_agree_with_one_byzantine_member(first):
    report = run_campaign(Campaign(first, 10, byzantine=1), jobs=1)

    assert report.failures == ()
    assert report.with_byzantine == 10


@pytest.mark.tier("release")
@pytest.mark.parametrize("members", sample([1, 2, 3, 5, 6, 7, 10], 1, 2, 3, 5, 7))
@pytest.mark.parametrize(("first", "seeds"), [(2_000, 1), in_release(2_001, 4)])
def test_any_number_of_members_agrees_under_faults(members, first, seeds):
    report = run_campaign(Campaign(first, seeds, (members, members)), jobs=1)

    assert report.failures == ()


@pytest.mark.parametrize("members", [4, 5, 6, 7])
@pytest.mark.parametrize(("first", "seeds"), [(3_000, 2), in_release(3_002, 23)])
def test_twins_cause_no_fork(members, first, seeds):
    report = run_campaign(Campaign(first, seeds, (members, members), twins=True), jobs=1)

    assert report.failures == ()
    assert report.with_byzantine == seeds


@pytest.mark.parametrize("plan", KEPT, ids=lambda plan: f"{plan.seed}")
def test_seeds_that_found_something(plan):
    run_seed(plan)


@pytest.mark.parametrize("seeds", sample([2, 10], 2))
def test_every_seed_replays_to_the_same_head_and_trace(seeds):
    def run(seed: int) -> list[RunOutcome]:
        return [run_seed(Plan(seed=seed, byzantine=None)), run_twins(Plan(seed=seed))]

    outcomes = [run(seed) for seed in range(seeds)]

    assert [run(seed) for seed in range(seeds)] == outcomes
    assert len({outcome.trace for pair in outcomes for outcome in pair}) == 2 * seeds


@pytest.mark.tier("release")
def test_real_signatures_decide_as_the_hashes_do():
    for seed in range(3):
        run_seed(Plan(seed=seed, byzantine=1, real_signatures=True))


def test_a_member_behind_loses_what_it_took_over_unsynced_and_comes_to_the_head():
    met = [run_rows(seed).counts for seed in range(24)]

    for name in (coverage.LOST, name_pair(ROW_CRASH)):
        assert any(name in counts for counts in met), f"no seed came to {name}"
