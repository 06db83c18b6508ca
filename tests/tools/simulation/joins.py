"""Adds to some runs: an organisation that joins after the founding, and halts at a height.

Draws come from their own random generator, so that the other runs of a seed stay what they were.
"""

from random import Random

from node.base.codec import encode
from node.base.types import Height, OrgId
from node.engine.duties import candidate_since
from node.engine.replica import HaltAt
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership.types import Admit, Ready, State, Support
from tests.tools.simulation import coverage
from tests.tools.simulation.member import SimulatedMember
from tests.tools.simulation.simulation import Simulation

ADMISSIONS = 0.25
"""Of runs, as a share."""
HALTS = 0.2
LOOK_MS = 300
"""How often the applicant's daemon looks where it stands, as the product's does after each block."""
HALT_BLOCKS_MAX = 1
HALT_MS = (4_000, 10_000)
REPEAT_BLOCKS = 16
"""A `ready` that is in no block is submitted again after so many."""
WORK_MS = 700
"""Between transactions that make the blocks up to the halt."""


def plan_joins(simulation: Simulation) -> None:
    """Draw both."""
    rng = Random(f"arrivals {simulation.plan.seed}")
    if rng.random() < ADMISSIONS:
        _plan_admission(simulation, rng)
    if rng.random() < HALTS:
        _plan_halt(simulation, rng)


def end_halts(simulation: Simulation) -> None:
    """The operators end every halt."""
    for member in simulation.members.values():
        if member.halt_at is None:
            continue
        if member.disk.height() == member.halt_at:
            simulation.checkers.coverage.note(coverage.HALT)
        member.halt_at = None
        simulation.feed(member.slot, HaltAt(None))


# Admission


def _plan_admission(simulation: Simulation, rng: Random) -> None:
    """All operators are for it, and say so again later: what was said to a member that was down is lost."""
    motion = encode(Support(Admit(simulation.founded.applicant)))
    first_ms = rng.randint(200, simulation.plan.faulty_ms // 3)
    for again_ms in (0, simulation.plan.faulty_ms // 4, simulation.plan.faulty_ms // 2):
        for org in simulation.founded.orgs:
            at_ms = first_ms + again_ms + rng.randint(0, 500)
            simulation.at(at_ms, lambda org=org: simulation.submit_if_up(org, membership.NAME, "support", motion))  # type: ignore[misc]
    simulation.at(first_ms, lambda: _wait_for_admission(simulation))


def _wait_for_admission(simulation: Simulation) -> None:
    """The applicant's operator starts the daemon when any member's ledger has admitted it."""
    org = simulation.founded.applicant.body.org
    if any(_is_candidate(member, org) for member in simulation.honest):
        _look(simulation, simulation.join(), None, frozenset())
    else:
        simulation.at(LOOK_MS, lambda: _wait_for_admission(simulation))


def _is_candidate(member: SimulatedMember, org: OrgId) -> bool:
    status = membership.status_of(view(member.disk.state, membership.NAME), org)
    return status is not None and status.state is State.CANDIDATE


def _look(simulation: Simulation, member: SimulatedMember, said: Height | None, linked: frozenset[OrgId]) -> None:
    """What `engine.duties` does; and links come up where a ledger admits it at last."""
    knowing = frozenset(other.slot for other in simulation.honest if _is_candidate(other, member.org))
    for slot in sorted(knowing - linked):
        simulation.reconnect(slot, member.slot)
    replica = member.replica
    if replica is not None:
        behind = not replica.tips or any(tip.height > replica.height for tip in replica.tips.values())
        since = candidate_since(member.disk.state, member.org)
        # What was said before the block of this admission was for an earlier one, which ended.
        is_new = since is not None and (said is None or said + 1 < since or replica.height - said >= REPEAT_BLOCKS)
        if is_new and not behind:
            ready = Ready(replica.height, replica.state_root)
            simulation.submit_if_up(member.org, membership.NAME, "ready", encode(ready))
            said = ready.height
    simulation.at(LOOK_MS, lambda: _look(simulation, member, said, linked | knowing))


# Halts


def _plan_halt(simulation: Simulation, rng: Random) -> None:
    """All members, or some, halt a little above the highest block; a while later their operators end it."""
    begins_ms = rng.randint(200, simulation.plan.faulty_ms // 2)
    share, above = rng.choice((0.3, 1.0)), rng.randint(0, HALT_BLOCKS_MAX)

    def halt() -> None:
        # The highest may have one block more than its disk, and no member halts below where it stands.
        height = Height(max(simulation.heights()) + 2 + above)
        for member in simulation.honest:
            if rng.random() < share:
                member.halt_at = height
                simulation.feed(member.slot, HaltAt(height))

    simulation.at(begins_ms, halt)
    for number in range(1, above + 4):
        org = rng.choice(simulation.founded.orgs)
        simulation.at(begins_ms + number * WORK_MS, lambda org=org: simulation.submit_if_up(org))  # type: ignore[misc]
    simulation.at(begins_ms + rng.randint(*HALT_MS), lambda: end_halts(simulation))
