"""A few seeds of `scripts/search training --only chained` and `sealed`, and proof that they notice broken rules."""

from collections import Counter

import pytest

from tests.tools.chained_sums.bugs import BUGS, SEALED_BUGS
from tests.tools.chained_sums.search import run, run_sealed
from tests.tools.training_search.oracles import Violation

FOUND_BY = {
    "a nonce is not fresh": 23,
    "masks ignore the transcript": 0,
    "a sum is repeated from another state": 0,
    "a sum is repeated with other words": 8,
    "parts leave before the log is synced": 25,
    "hellos don't delay the checkpoint": 13,
    "a repeat passes a stored checkpoint": 136,
    "a checkpoint is logged before its state is stored": 57,
    "one confirmation finishes a round": 5,
    "a finished member is silent": 31,
    "a broken stream begins no attempt": 11,
    "other nonces count as a fork": 21,
    "parts of another transcript are added": 35,
    "an old attempt's work is used": 13,
    "receipts are not verified": 16,
    "signatures are not verified": 50,
    "a checkpoint precedes logged sums": 1,
    "a member carries on without its log": 3,
}
SEALED_FOUND_BY = {
    "a seal is not recorded": 0,
    "openings leave before the seal is synced": 0,
    "a seal omits the commitments": 51,
    "a seal omits the masked total": 90,
    "a seed depends on the nonces": 5,
    "an opened seed is not verified": 1,
    "openings of other totals are used": 0,
    "totals have no self masks": 0,
}


@pytest.mark.tier("release")
def test_chained_sums_survive_random_faults():
    reached = sum(map(run, range(40)), Counter())
    assert reached.keys() >= {
        "done",
        "crashed before Store",
        "crashed before WriteLog",
        "failed: equivocation",
        "failed: other-state",
        "failed: other-words",
        "new attempt: a peer has other nonces",
    }


@pytest.mark.tier("release")
@pytest.mark.parametrize("bug", BUGS)
def test_the_search_notices_a_broken_rule(bug):
    """After a change to the search, `--bugs` prints new seeds."""
    run(FOUND_BY[bug])
    with BUGS[bug](), pytest.raises(Violation):
        run(FOUND_BY[bug])


def test_sealed_sums_survive_random_faults():
    reached = sum(map(run_sealed, range(40)), Counter())
    assert reached.keys() >= {
        "done",
        "crashed before Seal",
        "failed: equivocation",
        "failed: wrong-seed",
        "refused another seal",
    }


@pytest.mark.tier("release")
@pytest.mark.parametrize("bug", SEALED_BUGS)
def test_the_search_notices_a_broken_rule_of_sealing(bug):
    run_sealed(SEALED_FOUND_BY[bug])
    with SEALED_BUGS[bug](), pytest.raises(Violation):
        run_sealed(SEALED_FOUND_BY[bug])
