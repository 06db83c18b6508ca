"""One member behind takes over rows of blocks and loses its power on the way, again and again.

The blocks of a row share one disk sync, so here a crash takes blocks that were committed. Chance alone seldom brings a
member so far behind while faults go on. Peers lose and delay what they serve, one may lie; the others go on making
blocks, so that the member is asked for votes, too. What must hold is what always must: the checkers watch.
"""

from random import Random

from node.base.types import OrgId
from tests.tools.simulation.byzantine.adversary import Adversary, make_kit
from tests.tools.simulation.byzantine.syncing import FalseRowsServed
from tests.tools.simulation.coverage import Coverage
from tests.tools.simulation.labels import ROW_CRASH
from tests.tools.simulation.member import Crashes, SimulatedMember
from tests.tools.simulation.network import CALM, Weather
from tests.tools.simulation.plan import Plan
from tests.tools.simulation.simulation import Simulation

BEHIND = (3, 12)
"""How many blocks the member lacks when it starts again."""
BLOCK_MS_MAX = 10_000
STARTS = 6
UP_MS = (100, 1_500)
"""How long it runs at most after each start; then its power goes, if it has not gone already."""
WORK_MS = 1_000
"""How often the one behind has a transaction, once all is healed."""


def run_rows(seed: int) -> Coverage:
    """What the run came to. Raises `Broken` with what does not hold."""
    rng = Random(f"rows {seed}")
    simulation = Simulation(Plan(seed=seed))
    simulation.start()
    simulation.run(100)
    behind = simulation.members[rng.choice(simulation.founded.orgs)]
    others = [org for org in simulation.founded.orgs if org != behind.org]
    _fall_behind(simulation, behind.org, others, rng)
    _begin_faults(simulation, others, rng)
    for _ in range(STARTS):
        between = rng.choice((None, ROW_CRASH, ROW_CRASH))
        behind.crashes = Crashes(rng.choice((0.0, 0.05)), between=between, after_times=rng.choice((0, 0, 1, 3)))
        behind.disk_ms = rng.choice((0, 0, 5, 40))
        simulation.start(behind.slot)
        simulation.at(rng.randint(0, UP_MS[1]), lambda: simulation.submit_if_up(rng.choice(others)))
        simulation.run(rng.randint(*UP_MS))
        simulation.stop(behind.slot)
    _heal(simulation, behind)
    return simulation.checkers.coverage


def _fall_behind(simulation: Simulation, behind: OrgId, others: list[OrgId], rng: Random) -> None:
    simulation.stop(behind)
    for height in range(1, 1 + rng.randint(*BEHIND)):
        simulation.submit(rng.choice(others))
        simulation.must_reach(height, *others, within_ms=BLOCK_MS_MAX)


def _begin_faults(simulation: Simulation, others: list[OrgId], rng: Random) -> None:
    simulation.network.weather = Weather(loss=rng.choice((0.0, 0.05, 0.3)), delay_ms_max=rng.choice((5, 50, 400)))
    if rng.random() < 0.5:
        adversary = rng.choice(others)
        simulation.make_byzantine(adversary, Adversary(make_kit(adversary, simulation), (FalseRowsServed,)))


def _heal(simulation: Simulation, behind: SimulatedMember) -> None:
    """End all faults except the adversary. The lagging member must then catch up and reach the same state."""
    simulation.network.weather = CALM
    behind.crashes, behind.disk_ms = Crashes(), 0
    simulation.start()
    _work_on(simulation, behind.slot)
    simulation.must_reach(max(simulation.heights()) + 1)
    for member in simulation.honest:
        simulation.checkers.check_state(member.disk)


def _work_on(simulation: Simulation, author: OrgId) -> None:
    simulation.submit_if_up(author)
    simulation.at(WORK_MS, lambda: _work_on(simulation, author))
