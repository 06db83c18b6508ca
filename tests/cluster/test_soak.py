"""A short seed of `scripts/search soak` on four daemons, with all joint work and every check. Needs strace."""

import pytest
from rich.console import Console

from tests.tools.soak.plan import FaultKind
from tests.tools.soak.run import Order, soak
from tests.tools.soak.screen import Screen
from tests.tools.soak.work import KINDS

pytestmark = [pytest.mark.tier("release"), pytest.mark.real_exec, pytest.mark.timeout(1_200)]

FAULTS = (FaultKind.HUNG_DISK, FaultKind.KILL, FaultKind.CLOCK, FaultKind.VISIT, FaultKind.SPLIT, FaultKind.STOP)
SEED = 5
"""Its first three episodes have these six faults, two at a time."""


async def test_faults_are_named_and_all_work_goes_on(tmp_path):
    order = Order(members=4, seconds=1_200, seed=SEED, rate_per_s=5, faults=FAULTS, work=list(KINDS), episodes_max=3)

    with Screen(Console(width=120)) as screen:
        outcome = await soak(tmp_path / "net", order, screen)

    assert {fault.kind for episode, _ in outcome.episodes for fault in episode.faults} == set(FAULTS)
    assert outcome.acknowledged > 0
    assert {check.name: check.says for check in outcome.checks if not check.holds} == {}
