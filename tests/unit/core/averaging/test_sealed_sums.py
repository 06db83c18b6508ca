"""Sealed sums among members in virtual time: results, recovery, and a last sender that doesn't cooperate."""

from dataclasses import dataclass
from itertools import count

import pytest

from node.base.codec import decode
from node.core.averaging.chained import Advance, Cause, Seal, Send
from node.core.averaging.chained.messages import PIECE_BYTES, Message, Opening
from node.core.averaging.chained.sealed import SealedAttempt
from tests.tools.chained_sums import hostile
from tests.tools.chained_sums.algorithm import Algorithm
from tests.tools.chained_sums.bugs import SEALED_BUGS
from tests.tools.chained_sums.network import Member, Network
from tests.tools.training_search.oracles import Violation

pytestmark = pytest.mark.tier("ci")


def network_with(kind=Member, size=3, **options):
    """The last member is of that kind."""
    network = Network(size, Algorithm(4), is_sealed=True)
    network.members[network.orgs[-1]] = kind(network.orgs[-1], network.orgs[-1], **options)
    return network


def failures(network):
    failed = (member.failure for member in network.members.values() if member.is_honest and member.failure)
    return {(failure.cause, failure.culprit) for failure in failed}


def assert_exact(network):
    assert not failures(network)
    assert network.bases[-1] == network.algorithm.result(network.orgs)


def is_opening(effect):
    return isinstance(effect, Send) and isinstance(decode(Message, effect.message).signed.body, Opening)


@pytest.mark.parametrize("size", [1, 2, 3, 12])
def test_sums_of_any_length_equal_plain_sums(size):
    network = Network(size, Algorithm(6, (0, 1, 5, 7, 64, 1001)), is_sealed=True)
    network.run()
    assert_exact(network)


def test_ranges_of_several_pieces_equal_plain_sums():
    network = Network(2, Algorithm(1, (PIECE_BYTES // 2 + 9,)), is_sealed=True)
    network.run()
    assert_exact(network)


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize(
    "is_due",
    [lambda effect: isinstance(effect, Seal), is_opening, lambda effect: isinstance(effect, Advance)],
    ids=["before the seal", "before the opening", "after reading the total"],
)
def test_an_honest_restart_reaches_the_same_seal(size, is_due):
    network, seen = network_with(size=size), count()
    network.members["m00"].crashes_at = lambda effect: is_due(effect) and next(seen) == 2

    network.run()

    assert_exact(network)
    assert len({tuple(sorted(member.seals.items())) for member in network.members.values()}) == 1


@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("kind", [hostile.ChoosesLast, hostile.ChoosesSeed])
def test_a_last_sender_cannot_change_a_total_that_it_has_read(kind, size):
    network = network_with(kind, size, first=1)
    network.run()
    assert failures(network) == {(Cause.OTHER_STATE, None)}
    assert network.reached["refused another seal"]

    with (
        SEALED_BUGS[
            "a seal omits the commitments" if kind is hostile.ChoosesSeed else "a seal omits the masked total"
        ](),
        pytest.raises(Violation, match="changed after it was read"),
    ):
        network_with(kind, size, first=1).run()


@pytest.mark.parametrize("kind", [hostile.SplitsTotals, hostile.SplitsCommitments, hostile.SplitsCheckpoints])
def test_a_member_that_equivocates_is_named_before_anyone_uses_the_total(kind):
    network = network_with(kind)

    network.run()

    assert failures(network) == {(Cause.EQUIVOCATION, "m02")}
    assert {sums for _, sums in network.oracles.answers} == {0}


def test_a_seed_unmasks_only_one_vector_even_without_the_log(monkeypatch):
    send_parts = SealedAttempt.send_parts

    def first_seed(noise):
        seeds = []

        def with_noise(self, words):
            words += noise
            sends = send_parts(self, words)
            if self._setup.org == "m00":
                seeds.append(self._seed)
            return sends

        monkeypatch.setattr(SealedAttempt, "send_parts", with_noise)
        Network(2, Algorithm(1), is_sealed=True).run()
        return seeds[0]

    assert first_seed(0) == first_seed(0) != first_seed(1)


def test_a_member_that_opens_another_seed_is_named():
    network = network_with(hostile.OpensOtherSeed)
    network.run()
    assert failures(network) == {(Cause.WRONG_SEED, "m02")}


@dataclass(eq=False)
class Impostor(Member):
    """Has a member's node key, as after a forged snapshot, but not its job key."""

    is_honest = False
    has_read = False

    def performs(self, network, effect):
        self.has_read |= isinstance(effect, Advance)


def test_a_node_key_without_the_job_key_neither_reads_nor_completes_a_sum():
    network = network_with(Impostor)
    network.setups["m02"] = {"secrets": {"m00": b"a" * 32, "m01": b"b" * 32}}

    network.run()

    assert failures(network) == {(Cause.WRONG_SEED, "m02")}
    assert not network.members["m02"].has_read


@pytest.mark.parametrize("secret", [None, b"s" * 32], ids=["unsealed peer", "sealed peer"])
def test_sealed_and_unsealed_members_reject_each_others_totals(secret):
    network = Network(2, Algorithm(1), is_sealed=secret is None)
    network.members["m00"].is_honest = network.members["m01"].is_honest = False
    network.setups["m01"] = {"seal_secret": secret}

    network.run(until=lambda: bool(network.members["m00"].faults))

    assert network.members["m00"].faults[0].reason == "a message is for another kind of sum"
