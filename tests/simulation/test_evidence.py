"""A member that runs twice is named on the ledger and suspended, by one report, and the chain goes on."""

import pytest

from node.base.codec import decode
from node.base.ports import Writes
from node.base.types import (
    MemberSet,
    OrgId,
    Parameters,
    PeerMessage,
    Transaction,
    member_set_digest,
    statement_signing_bytes,
)
from node.ledger.apply import members_at_head
from node.ledger.contracts import evidence
from node.ledger.contracts.contract import view
from node.ledger.contracts.evidence import Fault, faults
from node.ledger.memory import MemoryState
from tests.tools.simulation import Plan, Simulation
from tests.tools.variants import sample

TWIN = OrgId("twin")


def running_twice(seed: int, members: int = 4, suspend: bool = True) -> tuple[Simulation, OrgId]:
    """The last member has two replicas with one key and a vote log each; each half of the others hears one of them."""
    limits = Parameters(
        round_timeout_ms=400, round_timeout_max_ms=3_200, heartbeat_ms=600_000, suspend_equivocators=suspend
    )
    plan = Plan(seed=seed, members=members, parameters=limits)
    # Founded the same way each time, so the name is known before.
    double = OrgId(f"m{members - 1:03}")
    simulation = Simulation(plan, twins=((TWIN, double),))
    others = [org for org in simulation.founded.orgs if org != double]
    half = set(others[: len(others) // 2])

    def apart(sender: OrgId, receiver: OrgId, data: bytes) -> bool:
        slots = {sender, receiver}
        return (TWIN in slots and bool(slots & half)) or (double in slots and not slots & half)

    simulation.drop = apart
    simulation.start()
    simulation.run(100)
    return simulation, double


def reported(simulation: Simulation) -> list[Fault]:
    return list(faults(view(simulation.honest[0].disk.state, evidence.NAME)))


def keep_working(simulation: Simulation, until_ms: int) -> None:
    for turn, at_ms in enumerate(range(0, until_ms, 500)):
        org = simulation.honest[turn % len(simulation.honest)].org
        simulation.at(at_ms, lambda org=org: simulation.submit(org))
        # Both copies make blocks of their own, from what only they know.
        for slot in (TWIN, simulation.members[TWIN].org):
            simulation.at(at_ms + 7, lambda slot=slot: submit_as_double(simulation, slot))


def submit_as_double(simulation: Simulation, slot: OrgId) -> None:
    simulation.submit(slot, simulation.transaction(simulation.members[TWIN].org))


@pytest.mark.parametrize("seed", sample([0, 1], 0))
@pytest.mark.parametrize("members", sample([4, 5, 7], 4, 5))
def test_a_member_that_runs_twice_is_named_and_suspended_and_the_chain_goes_on(members, seed):
    simulation, double = running_twice(seed, members)
    keep_working(simulation, 20_000)

    assert simulation.run(60_000, lambda: bool(reported(simulation))), f"seed {seed}: {simulation.heights()}"
    fault = reported(simulation)[0]
    assert fault.first.org == double
    signed = [statement_signing_bytes(simulation.founded.chain, said) for said in (fault.first, fault.second)]
    assert signed[0] != signed[1]
    simulation.run(10_000)
    height = min(simulation.heights())
    honest = simulation.honest[0].replica
    assert honest is not None
    assert honest.height_status is not None
    assert double not in honest.height_status.members
    for member in simulation.honest:
        simulation.submit(member.org)
    assert simulation.run(30_000, lambda: min(simulation.heights()) > height)


def test_one_report_goes_to_the_ledger_and_not_one_from_everybody():
    simulation, double = running_twice(1, members=7)
    reports: set[bytes] = set()
    apart = simulation.drop

    def count(sender: OrgId, receiver: OrgId, data: bytes) -> bool:
        message = decode(PeerMessage, data)
        if isinstance(message, Transaction) and message.body.contract == evidence.NAME:
            reports.add(message.id)
        return apart(sender, receiver, data)

    simulation.drop = count
    keep_working(simulation, 10_000)
    assert simulation.run(60_000, lambda: bool(reported(simulation)))
    simulation.run(60_000)

    assert {fault.first.org for fault in reported(simulation)} == {double}
    # Several heights may have been contradicted before the suspension was in force.
    assert len(reports) <= 3


@pytest.mark.parametrize("seed", range(4))
def test_honest_members_are_never_accused(seed):
    simulation = Simulation(Plan(seed=seed, members=4, parameters=Parameters(round_timeout_ms=400)))
    simulation.start()
    for at_ms in range(0, 10_000, 300):
        org = simulation.founded.orgs[at_ms // 300 % 4]
        simulation.at(at_ms, lambda org=org: simulation.submit(org))
    for at_ms in range(500, 9_000, 900):
        org = simulation.founded.orgs[at_ms % 4]
        simulation.at(at_ms, lambda org=org: simulation.stop(org))
        simulation.at(at_ms + 200, lambda org=org: simulation.start(org))
    simulation.run(30_000)
    assert reported(simulation) == []
    assert min(simulation.heights()) > 3


def test_by_the_networks_policy_a_named_member_may_stay():
    simulation, double = running_twice(2, suspend=False)
    keep_working(simulation, 20_000)
    assert simulation.run(60_000, lambda: bool(reported(simulation)))
    simulation.run(10_000)

    honest = simulation.honest[0].replica
    assert honest is not None
    assert honest.height_status is not None
    assert double in honest.height_status.members


def test_the_proposers_after_a_change_follow_from_the_state_alone():
    # CometBFT ASA-2024-009: an order that is not in what is hashed differs on who joined by a snapshot.
    simulation, double = running_twice(0)
    keep_working(simulation, 20_000)
    assert simulation.run(60_000, lambda: double not in members_at_head(simulation.honest[0].disk.state).keys)
    simulation.run(30_000)
    member = simulation.honest[1]
    assert member.replica is not None
    assert member.replica.height_status is not None
    snapshot = MemoryState()
    # As a snapshot brings it: keys and values, in whatever order, and nothing of a running member.
    for entry in sorted(member.disk.state.scan(b""), reverse=True):
        snapshot.apply(Writes((entry,), ()))

    found = members_at_head(snapshot)
    last = member.disk.block(member.disk.height())

    assert last is not None
    assert member_set_digest(found) == last.block.header.next_members
    assert found.orgs == member.replica.height_status.members
    shuffled = MemberSet(tuple(reversed(found.members)))
    assert member_set_digest(shuffled) != last.block.header.next_members
