"""The limit on a block's date, and a second daemon with a member's key."""

import copy

import pytest

from node.app.text.timestamps import DAY_MS
from node.core.consensus import DateConfirmed
from node.engine.replica import EndSilence, TwinStopped
from tests.tools.simulation import Plan, Simulation


def started(members=4):
    simulation = Simulation(Plan(seed=7, members=members))
    simulation.start()
    simulation.run(100)
    grow(simulation, 4, *simulation.founded.orgs)
    return simulation


def grow(simulation, blocks, *orgs):
    for turn in range(blocks):
        height = max(simulation.heights()) + 1
        simulation.submit(orgs[turn % len(orgs)])
        simulation.must_reach(height, *orgs)


def shift_clocks(simulation, days):
    for member in simulation.members.values():
        member.skew_ms = days * DAY_MS


def pass_heartbeat(simulation):
    simulation.run(simulation.plan.parameters.heartbeat_ms + 30_000)


@pytest.mark.parametrize(("days", "height"), [(399, 5), (401, 4)])
@pytest.mark.parametrize("members", [1, 4])
def test_no_block_is_signed_more_than_400_days_after_its_parent(members, days, height):
    simulation = started(members)

    shift_clocks(simulation, days)
    pass_heartbeat(simulation)

    assert set(simulation.heights()) == {height}


def test_corrected_clocks_need_no_confirmation():
    simulation = started()
    replica = simulation.honest[0].replica
    before_ms = replica.head_time_ms
    shift_clocks(simulation, 4_000)
    pass_heartbeat(simulation)
    assert "recover --date" in replica.why_silent

    shift_clocks(simulation, 0)
    simulation.must_reach(5)

    assert replica.why_silent is None
    assert replica.head_time_ms < before_ms + DAY_MS


def test_date_takes_a_quorum_of_confirmations_and_covers_no_later_jump():
    simulation = started()
    first, second, third, unconfirmed = simulation.honest
    shift_clocks(simulation, 500)
    for member in (first, second):
        member.feed(DateConfirmed(member.wall_ms))
    pass_heartbeat(simulation)
    assert set(simulation.heights()) == {4}

    third.feed(DateConfirmed(third.wall_ms))
    simulation.must_reach(5)

    assert unconfirmed.org not in {each.org for each in first.disk.block(5).certificate.signatures}
    assert unconfirmed.replica.why_silent is None
    shift_clocks(simulation, 1_000)
    pass_heartbeat(simulation)
    assert set(simulation.heights()) == {5}


def test_peer_that_proposes_a_far_date_silences_nobody():
    simulation = started()
    *others, hostile = simulation.honest
    simulation.checkers.byzantine |= {hostile.org}
    hostile.skew_ms = 4_000 * DAY_MS
    hostile.feed(DateConfirmed(hostile.wall_ms))

    grow(simulation, 8, *(member.org for member in others))

    assert [member.replica.why_silent for member in others] == [None] * 3


def test_member_that_sees_a_twin_is_silent_until_its_operator_decides():
    org = "m000"
    simulation = Simulation(Plan(seed=7), twins=(("copy", org),))
    others = simulation.founded.orgs[1:]
    # Only a member that counts as correct when it starts runs the unmodified replica.
    simulation.checkers.byzantine = frozenset()
    simulation.start(*simulation.founded.orgs)
    simulation.checkers.byzantine = frozenset({org})
    grow(simulation, 2, org, *others)
    member = simulation.members[org]
    simulation.members["copy"].disk = copy.deepcopy(member.disk)
    simulation.drop = lambda sender, receiver, _: org in (sender, receiver)
    simulation.start("copy")
    grow(simulation, 4, *others)

    simulation.drop = lambda *_: False
    simulation.must_reach(6, org)
    simulation.stop("copy")
    simulation.run(1_000)
    for other in others:
        simulation.reconnect(org, other)
    member.feed(EndSilence())
    grow(simulation, 6, *others)

    assert "--twin-stopped" in member.replica.why_silent
    assert not member.disk.votes
    member.feed(TwinStopped())
    assert simulation.run(20_000, lambda: member.replica.silent_until == max(simulation.heights()) + 3)
    grow(simulation, 3, *others)
    simulation.stop(others[0])
    grow(simulation, 2, org, *others[1:])


def test_peer_that_delays_old_signatures_cannot_fake_a_twin():
    simulation = started()
    org, hostile, *others = simulation.founded.orgs
    member = simulation.members[org]
    backup = copy.deepcopy(member.disk)
    grow(simulation, 8, *simulation.founded.orgs)
    simulation.stop(org)
    member.disk = backup
    # By this member's clock, its old votes are all after its start.
    member.skew_ms = -DAY_MS
    simulation.drop = lambda sender, receiver, _: org in (sender, receiver)
    simulation.start(org)
    simulation.run(30_000)

    simulation.drop = lambda sender, receiver, _: receiver == org and sender != hostile
    simulation.must_reach(12, org)
    member.skew_ms = 0
    simulation.drop = lambda *_: False
    simulation.run(5_000)
    grow(simulation, 8, org, hostile, *others)

    assert member.replica.why_silent is None
