"""Training jobs on a chain in memory, whose members report what a test tells them to, for tests of model cards."""

import hashlib
import json
from dataclasses import replace

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.documents.modelcard import OwnResults, write_card
from node.base.ml.accounting import cost_of
from node.base.types import CertifiedHeader, Digest
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.statistics import Scaling
from node.ledger.contracts import access, agreements, privacy, sharing
from node.ledger.contracts import training as t
from node.ledger.contracts.contract import view
from node.ledger.protocol import LATEST
from node.testing.signing import verify_hash
from tests.tools.society import Society

ORGS = ("east", "north", "south", "west")
PURPOSE = "Readmission risk research"
RECIPE = {
    "label": "readmitted",
    "columns": [{"kind": "numeric", "name": "age", "range": [0, 120]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 1,
    "held_out": True,
}
OWN = OwnResults(
    org="north",
    rows=400,
    is_validation=True,
    metrics={"local_only": {"auc": (0.78, 0.02)}, "federated": {"auc": (0.84, 0.02), "f1": (0.61, None)}},
    verdicts=(("federated", "local_only", "better"),),
    roc=((0, 0), (0.1, 0.55), (0.3, 0.82), (1, 1)),
    calibration=((0.1, 0.08), (0.5, 0.56), (0.9, 0.85)),
)


def sha256(data):
    return Digest(hashlib.sha256(data).digest())


def model_file(number, recipe=RECIPE, mean=50.0):
    """The preprocessing, and a model file whose parameters depend on `number`."""
    prepared = prepare(JobSpec.parse(json.dumps(recipe).encode()).recipe, Scaling({"age": (mean, 10.0)}, {}))
    preprocessing = write_preprocessing(prepared)
    return preprocessing, write_model(preprocessing, number.to_bytes(4, "little") * prepared.length)


class Story:
    """A network of four that runs one job. Like a pruned ledger, it offers a card's author only its newest header."""

    def __init__(self, orgs=ORGS, protocol=LATEST):
        self.society = Society(orgs, protocol=protocol)
        self.genesis = self.society.founding.genesis
        self.orgs = orgs

    def height(self):
        return self.society.height

    def certified_header(self, height):
        last = self.society.certified[-1]
        return CertifiedHeader(last.block.header, last.certificate) if height == self.height() else None

    def card(self, own=None, model=None):
        return write_card(self.genesis, self.society.state, self, self.id, own, verify_hash, model)

    @property
    def job(self):
        return t.job(view(self.society.state, t.CONTRACT), self.id)

    def call(self, org, method, payload, contract=t.CONTRACT):
        receipt = self.society.call(org, method, payload, contract=contract)
        assert receipt.accepted, receipt.reason
        return receipt.transaction

    def start(
        self,
        recipe=RECIPE,
        *,
        aggregation=None,
        cost=None,
        used=None,
        patience=None,
        without=(),
        exact=None,
        unit=None,
        optimizer=None,
        **changes,
    ):
        """Propose and approve the job, and close round 0. It starts early if `without` names participants.

        With `exact`, it is an exact job with that preprocessing.
        """
        encoded = recipe if isinstance(recipe, bytes) else json.dumps(recipe).encode()
        terms = replace(t.JobTerms("30-day readmission", PURPOSE, self.orgs, 3, 3, encoded), **changes)
        proposal = t.AggregationTerms(t.LeafTerms(terms, 256, patience), aggregation or t.Aggregation(), cost)
        if without:
            self.orgs = tuple(org for org in self.orgs if org not in without)
        if view(self.society.state, t.CONTRACT).protocol >= t.PROPOSE_JOB_SINCE:
            start_with = len(self.orgs) if without else None
            options = t.JobOptions(proposal.aggregation, patience=patience, privacy_cost=cost, start_with=start_with)
            options = replace(options, exact=exact is not None, privacy_unit=unit, server_optimizer=optimizer)
            options = replace(options, rotates=proposal.aggregation.has_scales)
            self.id = self.call(self.orgs[0], "propose-job", t.ProposeJob(terms, t.named_terms(options)))
        elif without:
            self.id = self.call(self.orgs[0], "propose-with-early-start", t.EarlyStartTerms(proposal, len(self.orgs)))
        else:
            self.id = self.call(self.orgs[0], "propose-with-aggregation", proposal)
        for index, org in enumerate(self.orgs):
            approval = t.Approve(self.id, sha256(org.encode()), 1000 + 400 * index, (used or {}).get(org, ()))
            if proposal.aggregation.secure:
                key = X25519PrivateKey.from_private_bytes(sha256(org.encode())).public_key().public_bytes_raw()
                self.call(org, "approve-secure", t.ApproveSecure(approval, key))
            else:
                self.call(org, "approve", approval)
        if without:
            self.call(self.orgs[0], "start", t.Start(self.id))
        self.commit()
        preprocessing, file = model_file(0)
        for org in self.orgs:
            if not self.job.training_round:
                self.call(org, "prepared", t.Prepared(self.id, 0, sha256(exact or preprocessing), sha256(file), 3))
        return self

    def commit(self, steps=None, *, late=None, clipped=0, discarded=0):
        """Everyone commits, with a metric that differs a little by member. The others report `late`."""
        job = self.job
        present = [org for org in t.awaited(job.current) if org != late]
        for index, org in enumerate(present):
            commit = t.Commit(
                self.id, job.training_round, sha256(b"root"), -40, discarded if index else clipped or discarded
            )
            call = t.CommitFrom(commit, job.current.base, None if steps is None else steps + index)
            if job.aggregation.secure and job.training_round:
                self.call(org, "commit-masked", t.CommitMasked(call, sha256(b"shares")))
            else:
                self.call(org, "commit-from", call)
        for org in present if late in job.current.cohort else ():
            if late not in self.job.current.dropped:
                self.call(org, "late", t.Late(self.id, job.training_round, t.Phase.COMMITTING, 0, late))

    def train(self, steps=None, *, false_sum=None, two_models=None, file=None, finish=False, **commit):
        """Run a round. `steps` is the metric of the model that it starts from."""
        number = self.job.training_round
        self.commit(steps, **commit)
        while (record := self.job.current).phase is t.Phase.REDUCING:
            index, range_ = next((index, each) for index, each in enumerate(record.ranges) if each.root is None)
            if self.job.aggregation.is_robust:
                index = list(t.by_span(record.ranges)).index((range_.start, range_.stop))
            root = sha256(b"false" if range_.reducer == false_sum else b"sum")
            self.call(range_.reducer, "reduced", t.Reduced(self.id, number, record.attempt, index, root))
        for claimed in (b"one", b"another") if two_models else ():
            self.call(two_models, "have", t.Have(self.id, number, sha256(claimed)))
        for org in record.cohort:
            if org != two_models and self.job.active and self.job.training_round == number:
                have = (self.id, number, sha256(file or model_file(number)[1]))
                self.call(org, *(("finish", t.Finish(*have, t.Ending.FINAL)) if finish else ("have", t.Have(*have))))

    def register(self, org):
        self.call(org, "register", sharing.Register("patients", sha256(org.encode())), sharing.NAME)
        return t.Used(f"{org}/patients", 1, None)


def eventful_job():
    """A robust job with grants, an outage and misbehaviour. Its best model is that of round 5, of 6."""
    story = Story()
    owned = story.register("east")
    ask = access.Ask(owned.data, PURPOSE, agreements.Operation.TRAIN, None, "")
    request = story.call("north", "request", ask, access.NAME)
    story.call("east", "grant", access.Grant(request), access.NAME)
    authorization = story.call("east", "authorize", sharing.Authorize(owned.data, "south"), sharing.NAME)
    used = {
        "east": (owned,),
        "north": (replace(owned, basis=request),),
        "south": (replace(owned, basis=authorization),),
    }
    story.start(aggregation=t.Aggregation(rule=t.Rule.TRIMMED_MEAN, max_byzantine=1), used=used, rounds=6, patience=3)
    story.train(24, clipped=1)
    story.train(31, late="south")
    story.train(36)
    story.call("south", "present", t.Present(story.id))
    story.train(38)
    story.train(39, two_models="west")
    story.train(41, false_sum="west")
    story.commit(39)
    story.call("east", "unauthorize", sharing.Unauthorize(owned.data, "south"), sharing.NAME)
    return story


def tree_job(file, sums=2, orgs=ORGS, *, finish=True):
    """An exact job with the recipe of this model file, which is the result of its last sum."""
    preprocessing = open_model(file)[0]
    recipe, aggregation = JobSpec.within(preprocessing).encoded, t.exact_options(len(orgs)).aggregation
    story = Story(orgs).start(recipe, aggregation=aggregation, exact=preprocessing, rounds=500, minimum=len(orgs))
    for number in range(1, sums + 1):
        story.train(file=file if number == sums else b"a state", finish=finish and number == sums)
    return story


def private_job(protocol=LATEST):
    """A secure and private job with a program and a budget, which fails in round 2 of 3."""
    story = Story(protocol=protocol)
    owned = story.register("east")
    story.call("east", "set-budget", privacy.SetBudget(owned.data, cost_of(8), "1e-05"), privacy.NAME)
    recipe = RECIPE | {
        "label": {"kind": "categorical", "name": "ward", "categories": ["a", "b", "c"]},
        "model": {"kind": "program", "source": "# model", "config": {"width": 8}, "files": {"base.bin": "ab" * 32}},
        "start": {"sha256": "cd" * 32, "values": 3},
        "held_out": "patient",
        "privacy": {"epsilon": 3, "delta": 1e-4, "rounds": 3},
    }
    secure = t.Aggregation(secure=True, max_update_billionths=10**9, momentum_millionths=900_000)
    story.start(recipe, aggregation=secure, cost=cost_of(3, 1e-4), used={"east": (owned,)})
    story.train()
    for org in ("south", "west"):
        story.call(org, "leave", t.Leave(story.id, "maintenance"))
    return story
