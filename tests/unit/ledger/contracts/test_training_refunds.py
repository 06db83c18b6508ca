"""A private job that has ended refunds the rounds in which a participant made no commitment."""

import math
from collections import Counter, defaultdict
from fractions import Fraction

import pytest

from node.base.codec import decode
from node.base.types import ZERO_DIGEST, Digest
from node.ledger.contracts import privacy
from node.ledger.contracts import training as t
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Upgrade
from node.ledger.contracts.sharing import SHARING, Register
from node.testing.contract_bench import ContractBench
from tests.tools.private_jobs import ORGS, RandomPrivateJob
from tests.tools.variants import sample

pytestmark = pytest.mark.tier("ci")

MODEL, OTHER_MODEL = Digest(b"a" * 32), Digest(b"b" * 32)
FOUR = ORGS[:4]


class PrivateJob(ContractBench):
    """A job in round 0 whose rounds cost 100 each. Every participant trains on its own data set, which has a budget."""

    def __init__(self, orgs=FOUR, rounds=3, minimum=2, holds_out=False, **options):
        super().__init__(t.TRAINING, orgs, **options)
        self.orgs = orgs
        terms = t.LeafTerms(t.JobTerms("job", "tests", (), rounds, minimum, b"{}"), 256, None, holds_out)
        proposal = t.AggregationTerms(terms, t.Aggregation(max_update_billionths=10**9), 100 * rounds)
        self.id, _ = self.call(orgs[0], "propose-with-aggregation", proposal)
        for org in orgs:
            self.call(org, "register", Register("rows", ZERO_DIGEST), contract=SHARING)
            self.call(org, "set-budget", privacy.SetBudget(f"{org}/rows", 10**9, "1e-06"), contract=privacy.PRIVACY)
            self.call(org, "approve", t.Approve(self.id, ZERO_DIGEST, 10, (t.Used(f"{org}/rows", 1, None),)))

    @property
    def job(self):
        return t.job(self.view, self.id)

    @property
    def spent(self):
        return [privacy.spent(self.state, f"{org}/rows") for org in self.orgs]

    def commit(self, *orgs, ahead=0, base=MODEL):
        number = self.job.training_round + ahead
        for org in orgs:
            commit = t.Commit(self.id, number, ZERO_DIGEST, -40, 0)
            self.call(org, "commit-from", t.CommitFrom(commit, base if number else ZERO_DIGEST, None))

    def prepare(self):
        self.commit(*t.awaited(self.job.current))
        for org in self.orgs[: t.quorum(len(self.orgs))]:
            self.call(org, "prepared", t.Prepared(self.id, 0, ZERO_DIGEST, MODEL, 8))
        return self

    def reduce(self):
        self.commit(*t.awaited(self.job.current))
        record = self.job.current
        for index, range_ in enumerate(record.ranges):
            self.call(range_.reducer, "reduced", t.Reduced(self.id, record.training_round, 0, index, MODEL))

    def close(self):
        number = self.job.training_round
        while self.job.active and self.job.training_round == number:
            self.call(t.awaited(self.job.current)[0], "have", t.Have(self.id, number, MODEL))

    def stop(self):
        return self.call(self.orgs[0], "stop", t.Stop(self.id))[1]


def test_a_job_that_fails_in_round_0_costs_nothing():
    job = PrivateJob()
    job.commit(*FOUR)

    for org in FOUR[:3]:
        job.call(org, "unable", t.Unable(job.id, 0, "no start file"))

    assert (job.job.state, job.spent) == (t.JobState.FAILED, [0, 0, 0, 0])
    assert privacy.charges(job.state, "ada/rows", 9) == [privacy.Charge("ada/rows", job.id, "ada", 0)]


def test_a_job_that_cannot_open_a_round_is_refunded():
    job = PrivateJob(minimum=4).prepare()
    job.reduce()
    job.members = ContractBench(t.TRAINING, FOUR[:3]).members

    job.close()

    assert (job.job.state, job.spent) == (t.JobState.FAILED, [100] * 4)


def test_a_complete_job_refunds_only_missed_rounds_and_the_evaluation_round_is_free():
    job = PrivateJob(rounds=2, holds_out=True).prepare()
    job.call("dot", "late", t.Late(job.id, 1, t.Phase.COMMITTING, 0, "dot"))
    job.reduce()
    job.call("dot", "present", t.Present(job.id))
    job.close()
    job.reduce()
    job.close()

    job.commit(*FOUR)

    assert (job.job.state, job.spent) == (t.JobState.DONE, [200, 200, 200, 100])


def test_early_commitments_count_once_even_for_another_base_or_a_round_that_never_opens():
    job = PrivateJob().prepare()
    job.reduce()
    job.commit("ada", ahead=1, base=OTHER_MODEL)
    job.commit("ada", "bob", ahead=1)

    job.stop()

    assert job.spent == [200, 200, 100, 100]


def test_a_commitment_that_was_removed_from_the_round_counts():
    job = PrivateJob().prepare()
    job.commit("dot")
    job.call("dot", "leave", t.Leave(job.id, ""))
    assert not job.job.current.commitments

    events = job.stop()

    assert job.spent == [0, 0, 0, 100]
    assert decode(privacy.Settlement, events[-1].body) == privacy.Settlement(
        "dot/rows", job.id, "dot", 200, 100, "1e-06"
    )


@pytest.mark.parametrize(("protocol", "spent"), [(2, 300), (3, 0)])
def test_refunds_need_protocol_version_3(protocol, spent):
    job = PrivateJob(protocol=2)
    job.upgrade(protocol)

    job.prepare().stop()

    assert job.spent == [spent] * 4


def test_rounds_that_opened_before_the_upgrade_and_early_commitments_count():
    job = PrivateJob(protocol=2).prepare()
    job.call("dot", "late", t.Late(job.id, 1, t.Phase.COMMITTING, 0, "dot"))
    job.reduce()
    job.commit("ada", ahead=1, base=OTHER_MODEL)
    job.upgrade(3)
    job.close()

    job.stop()

    assert job.spent == [200, 100, 100, 100]


def test_the_largest_job_is_refunded_without_reading_its_rounds(monkeypatch):
    job = PrivateJob(tuple(f"m{index:02}" for index in range(t.PARTICIPANTS_MAX)), rounds=t.ROUNDS_MAX).prepare()
    job.commit("m00")
    reads, get = [], type(job.state).get
    monkeypatch.setattr(type(job.state), "get", lambda state, key: reads.append(key) or get(state, key))
    monkeypatch.delattr(type(job.state), "scan")

    job.stop()

    assert len(reads) < 10 * t.PARTICIPANTS_MAX
    assert job.spent == [100] + [0] * 63


def committed_rounds(run):
    """Each member's training rounds with an accepted commitment, according to the blocks alone."""
    rounds = defaultdict(set)
    for executed in run.society.executed:
        for transaction, receipt in zip(executed.block.transactions, executed.receipts, strict=True):
            body = transaction.body
            if receipt.accepted and body.method.startswith("commit"):
                call = decode(t.TRAINING.methods[body.method].payload, body.payload)
                while not isinstance(call, t.Commit):
                    call = call.commit
                rounds[body.org] |= {call.training_round} - {0, run.rounds + 1}
    return rounds


def charges_of(run):
    return {(data, org): privacy.charge_of(run.society.state, data, run.id, org).cost for data, org in run.charged}


def cost_of_rounds(run, rounds):
    return math.ceil(Fraction(run.cost * len(rounds), run.rounds))


def assert_totals_match_the_charges_and_stay(run):
    totals = Counter()
    for (data, _), cost in charges_of(run).items():
        totals[data] += cost
    for org in ORGS:
        run.call(org, "stop", t.Stop(run.id))
        run.call(org, "withdraw", t.Withdraw(run.id))
        run.call(org, "refuse", t.Refuse(run.id, ""))
        run.call(org, "leave", t.Leave(run.id, ""))
    assert all(privacy.spent(run.society.state, f"{org}/rows") == totals[f"{org}/rows"] for org in ORGS)


@pytest.mark.parametrize("seed", sample(range(30), *range(8)))
def test_a_random_job_costs_exactly_the_rounds_with_a_commitment(seed):
    run = RandomPrivateJob(seed, protocol=3)

    run.finish()

    rounds = committed_rounds(run)
    assert charges_of(run) == {(data, org): cost_of_rounds(run, rounds[org]) for data, org in run.charged}
    assert_totals_match_the_charges_and_stay(run)


@pytest.mark.parametrize("seed", sample(range(30, 50), *range(30, 36)))
def test_a_random_job_that_spans_the_upgrade_pays_for_every_commitment(seed):
    run = RandomPrivateJob(seed, protocol=2)
    run.run(run.random.randrange(50))
    unknown = min(run.job.training_round, run.rounds) if run.job.active else run.rounds
    run.society.pass_motion(Upgrade(3))
    assert view(run.society.state, t.CONTRACT).protocol == 3

    run.finish()

    rounds = committed_rounds(run)
    expected = {org: cost_of_rounds(run, rounds[org] | set(range(1, unknown + 1))) for org in ORGS}
    assert charges_of(run) == {(data, org): expected[org] for data, org in run.charged}
    assert_totals_match_the_charges_and_stay(run)
