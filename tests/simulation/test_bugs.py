"""Seeded bugs: every guard that is removed must be missed by somebody."""

import pytest

from tests.tools.simulation.bugs import BUGS, CAUGHT_SHARE_MIN, hunt_all
from tests.tools.simulation.bugs.hunt import hunt, occurrences

SEEDS = 8
"""Per bug, after the drills; `scripts/search consensus --bugs` takes more."""
JOBS = 1
SAMPLE = BUGS[:: len(BUGS) // 6]
"""Enough to show that the search works. `scripts/search consensus --bugs` hunts all of them, which takes minutes."""


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_the_text_of_every_seeded_bug_stands_exactly_once_in_the_source(bug):
    assert occurrences(bug) == 1
    assert bug.instead != bug.text


def test_the_list_is_long_and_names_each_bug_once():
    assert len(BUGS) >= 40
    assert len({bug.name for bug in BUGS}) == len({(bug.path, bug.text) for bug in BUGS}) == len(BUGS)


def test_the_drills_catch_consensus_that_continues_below_a_fetched_block():
    (bug,) = (bug for bug in BUGS if bug.name == "agreement goes on below a fetched block")

    assert "still runs a round at height" in hunt(bug, seeds=0).reason


@pytest.mark.tier("release")
@pytest.mark.timeout(900)
def test_the_simulator_catches_the_seeded_bugs():
    results = hunt_all(SEEDS, JOBS, bugs=SAMPLE)

    for caught in results:
        print("caught    " if caught.reason else "NOT CAUGHT", caught.bug.name, "|", caught.reason or "")
    missed = [caught.bug.name for caught in results if caught.reason is None]
    assert len(results) - len(missed) >= CAUGHT_SHARE_MIN * len(results), f"not caught: {missed}"
