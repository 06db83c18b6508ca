"""The counts of `scripts/bench consortium`, at small sizes. Work takes no virtual time, so load cannot change them."""

import math
from functools import partial

import pytest

from node.ledger.contracts.training import CHAINED_SUMS_MAX
from tests.tools import consortium
from tests.tools.virtual_cores import run_on_virtual_cores

pytestmark = pytest.mark.tier("release")

FRAMES_PER_PEER_MAX = 900 / 19


@pytest.mark.parametrize("members", [4, 6])
def test_a_regression_has_bounded_blocks_and_syncs_and_linear_frames(members):
    spent = run_on_virtual_cores(members, consortium.regression, math.inf)

    assert spent["sums"] == 8
    assert spent["blocks"] <= 7
    assert 0 < spent["syncs"] <= 70
    assert 0 < spent["frames"] <= FRAMES_PER_PEER_MAX * (members - 1)


def test_further_sums_add_one_block_for_each_checkpoint():
    spent = run_on_virtual_cores(3, partial(consortium.long_query, sums=CHAINED_SUMS_MAX), math.inf)

    assert spent["sums"] == 8 + CHAINED_SUMS_MAX
    assert spent["blocks"] <= 7 + 1


def test_a_secure_job_drops_only_the_absent_member():
    spent = run_on_virtual_cores(5, partial(consortium.secure_job, rounds=3, absent=1), math.inf)

    assert (spent["others_dropped"], spent["last_contributors"]) == (0, 4)
    assert spent["auc"] > 0.7
