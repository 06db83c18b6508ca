"""`scripts/search consensus`: checks that replicas in virtual time agree, despite faults and Byzantine members.

One seed replays one run. `simulation` contains the members and events, `faults` runs one seed, `campaign` many, and
`checkers` says what must always hold. `drills` are scripted scenarios. `bugs` puts deliberate faults into the product,
which the simulation must find.
"""

from tests.tools.simulation.checkers import Broken
from tests.tools.simulation.disk import Disk
from tests.tools.simulation.faults import run_seed
from tests.tools.simulation.founding import Founded, found
from tests.tools.simulation.plan import Plan, RunOutcome
from tests.tools.simulation.simulation import Simulation

__all__ = ["Broken", "Disk", "Founded", "Plan", "RunOutcome", "Simulation", "found", "run_seed"]
