"""Chained sums among members in virtual time: results, checkpoints, recovery, and peers that don't cooperate."""

from dataclasses import dataclass, field, replace
from itertools import count

import numpy as np
import pytest

from node.base.codec import decode
from node.core.averaging.chained import (
    Advance,
    Cause,
    CheckpointWanted,
    Contribute,
    Finished,
    Send,
    Store,
    WriteLog,
)
from node.core.averaging.chained.attempt import pairwise_seeds
from node.core.averaging.chained.messages import PIECE_BYTES, Confirmation, Message, Part, Total, hash_of
from node.core.averaging.sum.masks import Masker
from tests.tools.chained_sums import hostile
from tests.tools.chained_sums.algorithm import Algorithm
from tests.tools.chained_sums.bugs import BUGS
from tests.tools.chained_sums.network import Member, Network
from tests.tools.training_search.oracles import Violation

pytestmark = pytest.mark.tier("ci")


@dataclass(eq=False)
class Recorded(Member):
    effects: list = field(default_factory=list)

    def performs(self, network, effect):
        self.effects.append(effect)

    def messages(self, kind, step):
        sent = ((send.peer, decode(Message, send.message)) for send in self.effects if isinstance(send, Send))
        return {peer: one for peer, one in sent if isinstance(one.signed.body, kind) and one.signed.step == step}


def network_with(kind, size=4, sums=8, **options):
    """The last member is of that kind."""
    network = Network(size, Algorithm(sums))
    network.members.update({org: Recorded(org, org) for org in network.orgs})
    network.members[network.orgs[-1]] = kind(network.orgs[-1], network.orgs[-1], **options)
    return network


def failures(network):
    failed = (member.failure for member in network.members.values() if member.is_honest and member.failure)
    return {(failure.cause, failure.culprit) for failure in failed}


def assert_exact(network):
    assert not failures(network)
    assert network.bases[-1] == network.algorithm.result(network.orgs)


def crash_once(member, is_due):
    seen = count()
    member.crashes_at = lambda effect: is_due(effect) and next(seen) == 0


@pytest.mark.parametrize(("size", "is_masked"), [(1, True), (2, False), (2, True), (3, True), (12, True)])
def test_sums_of_any_length_equal_plain_sums(size, is_masked):
    network = Network(size, Algorithm(6, (0, 1, 5, 7, 64, 1001)), is_masked=is_masked)
    network.run()
    assert_exact(network)


@pytest.mark.tier("release")
def test_64_members_get_the_plain_sums():
    network = Network(64, Algorithm(2, (1000,)))
    network.run()
    assert_exact(network)


def test_long_ranges_travel_in_pieces():
    piece = PIECE_BYTES // 4
    network = Network(3, Algorithm(2, (3 * piece, 6 * piece + 1)))
    network.run()
    assert_exact(network)


def test_a_round_has_at_most_32_sums():
    network = Network(3, Algorithm(70), delay_ms=1)
    network.run()
    assert [checkpoint.sums for checkpoint in network.checkpoints] == [32, 32, 6]
    assert_exact(network)


def test_slow_sums_reach_a_checkpoint_every_few_seconds():
    network = Network(3, Algorithm(20), delay_ms=500)
    network.run()
    assert max(checkpoint.sums for checkpoint in network.checkpoints) <= 4
    assert_exact(network)


def test_one_member_gets_a_checkpoint_after_the_current_sum():
    network = network_with(Member)
    network.run(until=lambda: ("m01", 2) in network.oracles.answers)
    network.feed("m01", CheckpointWanted())
    network.run()
    assert [checkpoint.sums for checkpoint in network.checkpoints] == [3, 5]


def test_the_transcript_depends_on_the_salt_but_not_on_the_attempt():
    plain, interrupted, salted = (Network(3, Algorithm(4), seed=seed, delay_ms=1) for seed in range(3))
    crash_once(interrupted.members["m01"], lambda effect: isinstance(effect, Store))
    salted.setups = {org: {"salt": b"other"} for org in salted.orgs}
    for network in (plain, interrupted, salted):
        network.run()
    assert plain.checkpoints == interrupted.checkpoints
    assert plain.checkpoints[0].state == salted.checkpoints[0].state
    assert plain.checkpoints[0].transcript != salted.checkpoints[0].transcript


@pytest.mark.parametrize("serves_after_reporting", [True, False])
def test_a_crash_before_any_effect_changes_no_result(serves_after_reporting):
    for position in count():
        network = Network(3, Algorithm(3), seed=position, sums_max=2, serves_after_reporting=serves_after_reporting)
        effects = count()
        network.members["m01"].crashes_at = lambda effect, effects=effects, at=position: next(effects) == at
        network.run()
        assert_exact(network)
        if next(effects) <= position:
            break
    assert position > 30


def test_a_member_that_restarts_after_its_peers_have_finished_repeats_nothing():
    network = network_with(Recorded, sums=3)
    member = network.members["m03"]
    crash_once(member, lambda effect: isinstance(effect, Finished))
    network.run()
    assert_exact(network)
    assert network.reached["crashed before Finished"] == 1
    assert sum(isinstance(effect, Contribute) for effect in member.effects) == 3


def test_a_record_is_written_before_each_contribution_and_confirmation():
    network = network_with(Recorded, size=2, sums=2)
    network.run()
    effects = network.members["m01"].effects
    kinds = [type(decode(Message, one.message).signed.body if isinstance(one, Send) else one) for one in effects]
    assert kinds[1:] == [*[Contribute, WriteLog, Part, Total, Advance] * 2, Store, WriteLog, Confirmation, Finished]


def test_a_member_with_a_damaged_log_contributes_nothing():
    network = network_with(Member)
    member = network.members["m00"]
    crash_once(member, lambda effect: isinstance(effect, Store))
    network.run(until=lambda: not member.is_up)
    member.logs[0] = b"\xff" + member.logs[0][1:]
    member.effects.clear()
    network.run()
    assert failures(network) == {(Cause.DAMAGED_LOG, None)}
    assert member.effects == [member.failure]


def test_a_member_whose_rows_changed_does_not_repeat_a_sum():
    network = network_with(Member)
    member = network.members["m00"]
    crash_once(member, lambda effect: isinstance(effect, Store))
    network.run(until=lambda: not member.is_up)
    member.rows = "one more row"
    member.effects.clear()
    network.run()
    assert failures(network) == {(Cause.OTHER_WORDS, None)}
    assert not member.messages(Part, 0)


def test_forced_repeats_with_a_replayed_nonce_get_fresh_masks():
    network = network_with(hostile.Repeats, first=3, budget=3)
    network.run()
    assert_exact(network)
    sent = (decode(Message, send.message) for send in network.members["m00"].effects if isinstance(send, Send))
    parts = [one.piece for one in sent if isinstance(one.signed.body, Part) and one.signed.step == 0]
    assert len(set(parts)) == len(parts) >= 3 * 4


def test_a_peer_that_copies_a_job_key_does_not_cancel_a_members_masks():
    network = network_with(Member, size=3)
    secrets = network.setup("m01").secrets
    network.setups = {"m01": {"secrets": {"m00": secrets["m00"], "m02": secrets["m00"]}}}
    network.run(1000)
    part = network.members["m01"].messages(Part, 0)["m02"].piece
    assert part not in network.oracles.answers["m01", 0][1]


def test_a_repeat_that_is_steered_to_another_state_is_refused():
    network = network_with(hostile.Steers, first=4)
    network.run()
    assert failures(network) == {(Cause.OTHER_STATE, None)}
    assert all(member.failure for member in network.members.values() if member.is_honest)


def test_a_repeat_is_not_cut_short_by_a_checkpoint():
    network = network_with(hostile.CutsShort, first=5)
    network.run()
    # The peer restarted after five sums, when the others had contributed to a sixth.
    assert [checkpoint.sums for checkpoint in network.checkpoints] == [6, 2]


@pytest.mark.parametrize(
    ("kind", "bug"),
    [
        (hostile.Steers, "a sum is repeated from another state"),
        (hostile.CutsShort, "a checkpoint precedes logged sums"),
    ],
)
def test_both_attacks_work_without_their_defence(kind, bug):
    with BUGS[bug](), pytest.raises(Violation, match="from two states"):
        network_with(kind, first=5).run()


@pytest.mark.parametrize("kind", [hostile.SplitsTotals, hostile.SplitsCheckpoints])
@pytest.mark.parametrize("step", [0, 2, 7])
@pytest.mark.parametrize("seed", range(3))
def test_every_member_names_a_peer_that_signs_two_totals(kind, step, seed):
    network = network_with(kind, first=step)
    network.rng.seed(seed)
    network.run()
    if kind is hostile.SplitsCheckpoints and step == 7:
        assert_exact(network)
    else:
        assert failures(network) == {(Cause.EQUIVOCATION, "m03")}
        assert all(member.failure for member in network.members.values() if member.is_honest)


@pytest.mark.parametrize("budget", [0, 1])
def test_masks_cancel_only_without_an_equivocation(budget):
    network = network_with(hostile.SplitsTotals, size=3, sums=2, budget=budget)
    network.run()

    seen = []
    for org in ("m00", "m01"):
        part = network.members[org].messages(Part, 1)["m02"]
        masked, words = np.frombuffer(part.piece, "<i4"), np.frombuffer(network.oracles.answers[org, 1][1], "<i4")
        start = words.size - masked.size
        # The reducer can remove the mask that it shares with the sender.
        known = np.zeros_like(masked)
        Masker(org, pairwise_seeds(org, {"m02": network.setup(org).secrets["m02"]}, part.signed.body.head)).mask(
            known, start
        )
        seen.append(masked - known - words[start:])

    assert all(mask.all() for mask in seen)
    assert np.count_nonzero(seen[0] + seen[1]) == (seen[0].size if budget else 0)


def test_forged_receipts_blame_nobody():
    network = network_with(hostile.Frames, budget=3)
    network.run()
    assert failures(network) == {(Cause.FORK, None)}


def test_a_peer_that_sends_two_nonces_only_causes_a_new_attempt():
    network = network_with(hostile.SplitsHellos, budget=2)
    network.run()
    assert_exact(network)
    assert network.reached["new attempt: a peer has other nonces"]


@pytest.mark.parametrize("kind", [Part, Total])
def test_a_peer_that_signs_a_short_range_is_named(kind):
    class Shortens(hostile.Hostile):
        def sends(self, network, send):
            message = decode(Message, send.message)
            if not isinstance(message.signed.body, kind):
                return [send.message]
            piece = message.piece[:-1]
            body = replace(message.signed.body, pieces=(hash_of(piece),))
            return self.signed(network, send.peer, message, body, piece)

    network = network_with(Shortens)
    network.run()
    assert failures(network) == {(Cause.WRONG_SIZE, "m03")}
