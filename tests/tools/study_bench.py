"""A study and its queries on the contract bench."""

from dataclasses import replace

import pytest

from node.base.types import Digest, OrgId, PublicKey, Signature
from node.ledger.contracts import studies
from node.ledger.contracts import training as t
from node.ledger.contracts.contract import Rejected
from node.ledger.protocol import LATEST
from node.testing.contract_bench import ContractBench

ANALYST = OrgId("analyst")
DAY_MS = 86_400_000
KEY = PublicKey(bytes([9]) + bytes(31))
SIGNATURE = Signature(bytes(64))


def digest_of(number):
    return Digest(number.to_bytes(32, "big"))


class StudyBench:
    """A proposed study with `count` data owners and an analyst without data."""

    def __init__(self, count=3, protocol=LATEST, **changes):
        self.owners = tuple(sorted(OrgId(f"m{at}") for at in range(count)))
        self.bench = ContractBench(studies.STUDIES, [*self.owners, ANALYST, "outsider"], protocol=protocol)
        terms = studies.StudyTerms("heart", "tests", self.owners, (ANALYST,), ("count",), 100, DAY_MS, b"plan")
        self.terms = replace(terms, **changes)
        self.id = self.bench.call(ANALYST, "propose", self.terms)[0]
        self.query = None

    @property
    def study(self):
        return studies.study(self.bench.view, self.id)

    @property
    def jobs(self):
        return self.bench.view.other(t.CONTRACT)

    @property
    def job(self):
        return t.job(self.jobs, self.query)

    @property
    def orgs(self):
        return self.job.terms.participants

    def call(self, org, method, payload):
        """Call the training contract."""
        return self.bench.call(org, method, payload, contract=t.TRAINING)

    def refused(self, org, method, payload):
        """The code with which the training contract rejects a call."""
        with pytest.raises(Rejected) as caught:
            self.call(org, method, payload)
        return caught.value.code

    def activate(self, id_=None):
        id_ = id_ or self.id
        for at, org in enumerate(studies.study(self.bench.view, id_).terms.owners):
            self.bench.call(org, "approve", studies.Approve(id_, digest_of(at + 1), 100 * (at + 1)))
        return self

    def amend(self, amends=None, by=ANALYST, **changes):
        return self.bench.call(by, "propose", replace(self.terms, amends=amends or self.id, **changes))[0]

    def question(self, rounds=3):
        return studies.Ask(self.id, "count", rounds, b"{}")

    def ask(self, org=ANALYST, rounds=3):
        self.query = self.bench.call(org, "ask", self.question(rounds))[0]
        return self

    def approval(self, org, **changes):
        approval = replace(self.job.approval_for(org), **changes)
        if self.job.options.signed_keys:
            return "approve-signed", t.ApproveSigned(approval, KEY, SIGNATURE)
        is_secure = self.job.aggregation.secure
        return ("approve-secure", t.ApproveSecure(approval, KEY)) if is_secure else ("approve", approval)

    def commitment(self, number=None, base=None):
        number = self.job.training_round if number is None else number
        commit = t.Commit(self.query, number, digest_of(5), -40, 0)
        if number == 0:
            return "commit", commit
        commit_from = t.CommitFrom(commit, base or self.job.model, None)
        is_secure = self.job.aggregation.secure
        return (
            ("commit-masked", t.CommitMasked(commit_from, digest_of(6))) if is_secure else ("commit-from", commit_from)
        )

    def prepared(self, model=9):
        return "prepared", t.Prepared(self.query, 0, digest_of(8), digest_of(model), 20)

    def checkpoint(self, model, *, is_final):
        job = self.job
        return t.Checkpoint(self.query, job.training_round, digest_of(model), job.sums + 1, digest_of(7), is_final)

    def have(self, model=99):
        if self.job.chained:
            return "checkpoint", self.checkpoint(model, is_final=self.job.sums + 1 == self.job.terms.rounds)
        return "have", t.Have(self.query, self.job.training_round, digest_of(model))

    def finish(self, ending=t.Ending.FINAL, model=99):
        if self.job.chained:
            method = "checkpoint" if ending is t.Ending.FINAL else "checkpoint-withheld"
            return method, self.checkpoint(model, is_final=True)
        return "finish", t.Finish(self.query, self.job.training_round, digest_of(model), ending)

    def by_all(self, call, orgs=None):
        for org in self.orgs if orgs is None else orgs:
            self.call(org, *call)
        return self

    def to(self, stage):
        """Bring a new query to one of `STAGES`. For chained sums, the last three are the same."""
        steps = [
            self.ask,
            lambda: [self.call(org, *self.approval(org)) for org in self.orgs],
            lambda: self.by_all(self.commitment()),
            lambda: self.by_all(self.prepared()),
            lambda: self.job.chained or self.by_all(self.commitment()),
            self.reduce,
        ]
        for step in steps[: STAGES.index(stage) + 1]:
            step()
        return self

    def reduce(self):
        for at, range_ in enumerate(self.job.current.ranges):
            self.call(range_.reducer, "reduced", t.Reduced(self.query, self.job.training_round, 0, at, digest_of(at)))
        return self


STAGES = ("proposed", "started", "preparing", "committing", "reducing", "closing")
