"""What the drills share: a running network, an adversary that the drill controls, calls and blocks."""

from node.base.codec import encode
from node.base.types import Digest, OrgId, Parameters, PeerMessage
from node.engine.replica import PeerSent
from tests.tools.simulation.byzantine.adversary import make_kit
from tests.tools.simulation.byzantine.kit import Kit, to_bytes
from tests.tools.simulation.checkers import require
from tests.tools.simulation.plan import Plan
from tests.tools.simulation.simulation import Simulation


def stage(members: int = 4, seed: int = 7) -> Simulation:
    """A calm network, up and linked."""
    parameters = Parameters(round_timeout_ms=1_000, round_timeout_max_ms=8_000, heartbeat_ms=600_000)
    simulation = Simulation(Plan(seed=seed, members=members, parameters=parameters))
    simulation.start()
    simulation.run(100)
    return simulation


def adversary_kit(simulation: Simulation, org: OrgId) -> Kit:
    """From now on the member may say anything; the drill says it."""
    simulation.checkers.byzantine |= {org}
    return make_kit(org, simulation)


def say(simulation: Simulation, kit: Kit, to: OrgId, message: PeerMessage | bytes) -> None:
    """The adversary's message arrives, and is seen by the checkers."""
    simulation.checkers.posted(to_bytes(message))
    simulation.feed(to, PeerSent(kit.org, to_bytes(message)))


def must_accuse(simulation: Simulation, kit: Kit, verifier: OrgId, what: str, lie: PeerMessage | bytes) -> None:
    """The lie makes the verifier name the adversary, and nobody else."""
    before = len(simulation.members[verifier].faults_seen)
    say(simulation, kit, verifier, lie)
    accused = {fault.peer for fault in simulation.members[verifier].faults_seen[before:]}
    require(accused == {kit.org}, f"{verifier} names {sorted(accused)} and not {kit.org}, who {what}")


def call(simulation: Simulation, org: OrgId, contract: str, method: str, payload: object) -> Digest:
    """The organisation's own transaction, handed in at its member; returns its id."""
    transaction = simulation.transaction(org, contract, method, encode(payload))
    simulation.submit(org, transaction)
    return transaction.id


def more_blocks(simulation: Simulation, count: int, author: OrgId) -> None:
    """So many blocks, one after the other, of transactions of this member."""
    for _ in range(count):
        height = simulation.members[author].disk.height()
        simulation.submit(author)
        simulation.must_reach(height + 1, author)
