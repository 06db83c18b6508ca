"""A private job on a chain in memory, whose members make random calls, valid or not, that follow from a seed.

It uses only what release cf12a14 has, so that the release can compute the chains that `test_protocol.py` expects.
"""

import random

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.base.codec import encode
from node.base.types import ZERO_DIGEST, Digest
from node.ledger.apply import check_transaction
from node.ledger.contracts import membership, privacy, sharing
from node.ledger.contracts import training as t
from node.ledger.contracts.contract import view
from node.ledger.errors import Unacceptable
from node.testing.signing import verify_hash
from tests.tools.society import Society

ORGS = ("ada", "bob", "cid", "dot", "eve")
SHARED = "ada/rows"
"""Bob trains on it too, besides his own data set."""
LIMIT = 10**9
MODELS = (Digest(b"a" * 32), Digest(b"b" * 32))
STEPS_MAX = 400
_JOB_KEY = X25519PrivateKey.from_private_bytes(bytes(32)).public_key().public_bytes_raw()
_KINDS = ({}, {"secure": True}, {"rule": t.Rule.MEDIAN, "max_byzantine": 1})


class RandomPrivateJob:
    """Every member has the data set `rows`. All but eve's have a budget when the job is approved."""

    def __init__(self, seed, protocol):
        self.random = random.Random(seed)
        self.society = Society(ORGS, protocol=protocol)
        self.cost = self.random.choice((1, 7, 1_000_003))
        self.rounds = self.random.randint(1, 5)
        self.charged = []
        """The data set and the participant of each charge."""
        for org in ORGS:
            self.call(org, "register", sharing.Register("rows", ZERO_DIGEST), sharing.NAME)
        for org in ORGS[:-1]:
            self._set_budget(org)
        self._basis = self.call("ada", "authorize", sharing.Authorize(SHARED, "bob"), sharing.NAME).transaction
        self.call("ada", "release-key", privacy.KeyRelease(SHARED, "bob"), privacy.NAME)
        self._start()

    @property
    def job(self):
        return t.job(view(self.society.state, t.CONTRACT), self.id)

    def call(self, org, method, payload, contract=t.CONTRACT):
        """Returns the receipt, or None if the organisation may no longer sign."""
        receipts = self.society.extend(self.society.sign(org, method, payload, contract=contract)).receipts
        assert all(receipt.code != "contract-failed" for receipt in receipts), f"{method} failed: {payload}"
        return receipts[0] if receipts else None

    def run(self, steps=STEPS_MAX):
        """Make this many calls, or fewer if the job ends."""
        for _ in range(steps):
            if self.job.active:
                self.step()

    def finish(self):
        self.run()
        self.call("ada", "stop", t.Stop(self.id))

    def step(self):
        job, org = self.job, self.random.choice(ORGS)
        record = job.current
        roll = self.random.random()
        if roll < 0.7:
            self._advance(job, self.random.choice(t.awaited(record) or ORGS))
        elif roll < 0.8:
            self._commit(job, org, record.training_round + self.random.randint(0, 1), self.random.choice(MODELS))
        elif roll < 0.87:
            self.call(org, "late", t.Late(self.id, record.training_round, record.phase, record.attempt, org))
        elif roll < 0.96:
            self.call(self.random.choice(job.absent or ORGS), "present", t.Present(self.id))
        else:
            self._disrupt(record, org)

    def _start(self):
        kind = self.random.choice(_KINDS)
        aggregation = t.Aggregation(max_update_billionths=10**9, **kind)
        minimum = 3 if kind else self.random.randint(1, 4)
        terms = t.JobTerms("job", "tests", ORGS, self.rounds, minimum, b"{}")
        proposal = t.AggregationTerms(t.LeafTerms(terms, 256, None, self.random.random() < 0.5), aggregation, self.cost)
        receipt = self.call("ada", "propose-with-early-start", t.EarlyStartTerms(proposal, 4))
        self.id = receipt.transaction
        if not receipt.accepted:
            # Protocol version 1 has no private jobs.
            self.id = self.call("ada", "propose", terms).transaction
        for org in self.random.sample(ORGS, self.random.choice((4, 5, 5))):
            used = (t.Used(SHARED, 1, self._basis),) * (org == "bob") + (t.Used(f"{org}/rows", 1, None),)
            approval = t.Approve(self.id, ZERO_DIGEST, 10, used)
            if self.job.aggregation.secure:
                self.call(org, "approve-secure", t.ApproveSecure(approval, _JOB_KEY))
            else:
                self.call(org, "approve", approval)
            self.charged += [(use.data, org) for use in used if org != "eve"]
        self.call("ada", "start", t.Start(self.id))

    def _advance(self, job, org):
        record = job.current
        number = record.training_round
        if record.phase is t.Phase.COMMITTING:
            self._commit(job, org, number, record.base)
        elif record.phase is t.Phase.PREPARING:
            self.call(org, "prepared", t.Prepared(self.id, record.attempt, ZERO_DIGEST, MODELS[0], 8))
        elif record.phase is t.Phase.REDUCING:
            for index in range(len(record.ranges)):
                span = (record.ranges[index].start, record.ranges[index].stop)
                if record.ranges[index].reducer == org and record.ranges[index].root is None:
                    at = list(t.by_span(record.ranges)).index(span) if job.aggregation.is_robust else index
                    self.call(org, "reduced", t.Reduced(self.id, number, record.attempt, at, MODELS[0]))
        elif self.random.random() < 0.5:
            self._commit(job, org, number + 1, MODELS[self.random.random() < 0.15])
        else:
            self.call(org, "have", t.Have(self.id, number, MODELS[0]))

    def _commit(self, job, org, number, base):
        commit = t.Commit(self.id, number, Digest(self.random.randbytes(32)), -40, 0)
        if job.aggregation.secure and 1 <= number <= self.rounds:
            self.call(org, "commit-masked", t.CommitMasked(t.CommitFrom(commit, base, None), ZERO_DIGEST))
        elif number == job.training_round and self.random.random() < 0.5:
            self.call(org, "commit", commit)
        else:
            self.call(org, "commit-from", t.CommitFrom(commit, base, None))

    def _disrupt(self, record, org):
        match self.random.randrange(8):
            case 0:
                self.call("ada", "stop", t.Stop(self.id))
            case 1 | 2:
                self.call(org, "leave", t.Leave(self.id, ""))
            case 3:
                self.call(org, "remove-budget", privacy.RemoveBudget(f"{org}/rows"), privacy.NAME)
            case 4:
                self._set_budget(org)
            case 5:
                self.call("dot", "leave", membership.Leave(), membership.NAME)
                self.society.blocks(1)
                self.call(org, "late", t.Late(self.id, record.training_round, record.phase, record.attempt, "dot"))
            case 6:
                for reporter in ORGS:
                    self.call(reporter, "missing", t.Missing(self.id, record.training_round, record.attempt, org))
            case _:
                for reporter in ORGS:
                    self.call(reporter, "unable", t.Unable(self.id, record.attempt, ""))
                    self.call(reporter, "unable-to-unmask", t.UnableToUnmask(self.id, record.training_round, ""))

    def _set_budget(self, org):
        self.call(org, "set-budget", privacy.SetBudget(f"{org}/rows", LIMIT, "1e-05"), privacy.NAME)


def history_with_future_calls(seed, protocol):
    """A random job with calls of `propose-job` in between. Returns the last block's digest and the mempool's answer."""
    run = RandomPrivateJob(seed, protocol)
    society = run.society
    # A `ProposeJob` without named terms.
    payload = encode(t.JobTerms("job", "tests", (), 1, 1, b"{}")) + bytes(4)
    run.run(20)
    run.call("ada", "propose-job", payload)
    run.call("ada", "propose-job", b"malformed")
    run.finish()
    transaction, answer = society.sign("ada", "propose-job", payload, contract=t.CONTRACT), None
    try:
        check_transaction(
            society.state, society.founding.chain, society.time_ms, society.members, transaction, verify_hash
        )
    except Unacceptable as error:
        answer = (error.code, error.reason)
    return society.certified[-1].block.digest.hex()[:16], answer
