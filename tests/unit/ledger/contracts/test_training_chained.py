"""The checkpoints of exact jobs that chain their sums."""

from dataclasses import replace

import pytest

from node.base.types import Digest, OrgId
from node.ledger.contracts import training as t
from node.ledger.contracts.training.types import EXPONENT_MIN
from node.ledger.protocol import LATEST
from node.testing.contract_bench import ContractBench

ORGS = (OrgId("ada"), OrgId("bob"))
A, B = Digest(b"a" * 32), Digest(b"b" * 32)
CHAINED = replace(t.exact_options(2), chained=True)


def proposal(options=CHAINED):
    return t.ProposeJob(t.JobTerms("trees", "tests", ORGS, 40, 2, b"{}"), t.named_terms(options))


class World:
    """A job whose round 1 is open."""

    def __init__(self, options=CHAINED, protocol=LATEST):
        self.bench = ContractBench(t.TRAINING, [*ORGS, "outsider"], protocol=protocol)
        self.id, _ = self.bench.call("ada", "propose-job", proposal(options))
        self.agree("approve", t.Approve(self.id, A, 10))
        self.agree("commit", t.Commit(self.id, 0, A, EXPONENT_MIN, 0))
        self.agree("prepared", t.Prepared(self.id, 0, A, A, 2))

    def agree(self, method, payload):
        for org in ORGS:
            self.bench.call(org, method, payload)

    def checkpoint(self, sums, *, is_final=False):
        return t.Checkpoint(self.id, self.job.training_round, B, sums, A, is_final)

    @property
    def job(self):
        return t.job(self.bench.view, self.id)


def test_the_term_needs_protocol_4_and_an_exact_job():
    assert ContractBench(t.TRAINING, ORGS, protocol=3).refused("ada", "propose-job", proposal()) == "unknown-term"
    inexact = proposal(t.JobOptions(chained=True))
    assert ContractBench(t.TRAINING, ORGS).refused("ada", "propose-job", inexact) == "bad-terms"


def test_rounds_close_unanimously_and_count_the_sums():
    world = World()
    first = world.checkpoint(32)
    world.bench.call("ada", "checkpoint", first)
    assert (world.job.checkpoint, world.job.shown_round, world.job.shortfall) == (first, 1, 0)
    assert t.awaited(world.job.current) == ("bob",)
    assert t.TRAINING.methods["checkpoint"].companions(world.bench.view, first) == {"bob"}
    assert world.bench.refused("ada", "checkpoint", first) == "already"
    assert world.bench.refused("outsider", "checkpoint", first) == "not-in-cohort"

    world.bench.call("bob", "checkpoint", first)
    assert (world.job.training_round, world.job.checkpoint, world.job.shown_round) == (2, None, 33)
    assert t.TRAINING.methods["checkpoint"].companions(world.bench.view, first) == set()

    world.agree("checkpoint", world.checkpoint(40, is_final=True))
    assert (world.job.state, world.job.result, world.job.shown_round) == (t.JobState.DONE, t.Version(2, B), 40)


@pytest.mark.parametrize("change", [{"model": A}, {"sums": 6}, {"transcript": B}, {"is_final": True}])
def test_any_disagreement_fails_the_job(change):
    world = World()
    world.bench.call("ada", "checkpoint", world.checkpoint(5))
    world.bench.call("bob", "checkpoint", replace(world.checkpoint(5), **change))

    assert (world.job.state, world.job.reason) == (t.JobState.FAILED, "the members report different checkpoints")


def test_the_terms_bound_the_sums():
    world = World()
    assert {world.bench.refused("ada", "checkpoint", world.checkpoint(sums)) for sums in (-1, 0, 33)} == {"bad-sums"}

    world.agree("checkpoint", world.checkpoint(30))

    for call in (world.checkpoint(30), world.checkpoint(40), world.checkpoint(41, is_final=True)):
        assert world.bench.refused("ada", "checkpoint", call) == "bad-sums"


def test_nothing_else_moves_a_chained_round():
    world = World()
    commits = [t.Commit(world.id, number, A, EXPONENT_MIN, 0) for number in (1, 2)]
    calls = [
        ("commit", commits[0]),
        *(("commit-from", t.CommitFrom(commit, A, None)) for commit in commits),
        ("reduced", t.Reduced(world.id, 1, 0, 0, A)),
        ("have", t.Have(world.id, 1, B)),
        ("finish", t.Finish(world.id, 1, B, t.Ending.FINAL)),
        ("late", t.Late(world.id, 1, t.Phase.REDUCING, 0, ORGS[1])),
        ("missing", t.Missing(world.id, 1, 0, ORGS[1])),
        ("pass-on", t.PassOn(world.id, 1, 0)),
    ]

    assert {world.bench.refused("ada", *call) for call in calls} == {"wrong-phase", "wrong-round", "exact-job"}


def test_an_unchained_job_has_no_checkpoints():
    world = World(t.exact_options(2))
    world.agree("commit", t.Commit(world.id, 1, A, EXPONENT_MIN, 0))

    assert world.bench.refused("ada", "checkpoint", world.checkpoint(1)) == "not-chained"


def test_a_stop_in_the_first_round_keeps_its_trees():
    world = World()
    world.bench.call("ada", "stop", t.Stop(world.id))
    world.agree("checkpoint", world.checkpoint(20))
    world.agree("checkpoint", world.checkpoint(21, is_final=True))

    assert (world.job.state, world.job.reason) == (t.JobState.DONE, "stopped by its proposer")


def test_a_second_stop_keeps_the_trees():
    world = World()
    world.bench.call("ada", "stop", t.Stop(world.id))
    world.agree("checkpoint", world.checkpoint(20))
    stopping = world.job

    world.bench.call("ada", "stop", t.Stop(world.id))

    assert world.job == stopping
    world.agree("checkpoint", world.checkpoint(21, is_final=True))
    assert (world.job.state, world.job.result) == (t.JobState.DONE, t.Version(2, B))


@pytest.mark.parametrize(("protocol", "method"), [(7, "stop"), (8, "abandon")])
def test_the_proposer_gives_up_the_trees_of_a_stopping_job(protocol, method):
    world = World(protocol=protocol)
    world.bench.call("ada", "stop", t.Stop(world.id))
    assert world.bench.refused("bob", method, t.Stop(world.id)) == "not-proposer"

    world.bench.call("ada", method, t.Stop(world.id))

    assert world.job.state is t.JobState.FAILED
    assert world.job.reason == "stopped by its proposer, who did not wait for a model"


def test_a_job_that_is_not_stopping_cannot_be_abandoned():
    world = World()

    assert world.bench.refused("ada", "abandon", t.Stop(world.id)) == "not-stopping"
