"""A minute of `scripts/search soak` on four daemons: as many kinds of fault as fit, and every check at its end."""

import pytest
from rich.console import Console

from tests.tools.soak.plan import FaultKind
from tests.tools.soak.run import soak
from tests.tools.soak.screen import Screen

pytestmark = [pytest.mark.tier("release"), pytest.mark.real_exec, pytest.mark.timeout(300)]

SECONDS = 30
KINDS = (FaultKind.DISK_FULL, FaultKind.CUT, FaultKind.MANY, FaultKind.STOP, FaultKind.RESET)


async def test_a_minute_of_faults_loses_and_leaks_nothing(tmp_path):
    with Screen(Console(width=120)) as screen:
        outcome = await soak(
            tmp_path / "net", members=4, seconds=SECONDS, seed=7, rate_per_s=10, kinds=KINDS, screen=screen
        )

    assert outcome.episodes
    assert outcome.acknowledged > 0
    assert {check.name: check.says for check in outcome.checks if not check.holds} == {}
