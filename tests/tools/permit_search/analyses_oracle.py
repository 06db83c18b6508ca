"""Counts the inputs to queries and jobs, adds up their privacy cost, and decides who may have their results."""

import json
from collections import Counter
from dataclasses import dataclass, field
from fractions import Fraction

from node.analytics.spec.recipe import decode_recipe
from node.base.codec import decode
from node.base.ml.accounting import cost_of
from node.engine.training.requests import ChainRequest, LeavesRequest, ResultRequest, StatisticsRequest
from node.ledger.contracts import studies, training
from node.ledger.contracts.contract import view
from tests.tools.permit_search.oracle import Consent, Oracle, require
from tests.tools.permit_search.world import OWNER


@dataclass(frozen=True)
class Approval:
    """A study or job as the operator saw it."""

    terms: object
    data: str
    limit: int | None


@dataclass
class AnalysesConsent(Consent):
    approvals: dict = field(default_factory=dict)
    stopped: set = field(default_factory=set)
    jobs: dict = field(default_factory=dict)
    """Each job or query as it was at its first input. Later states cannot relabel it."""
    updates: dict = field(default_factory=dict)
    """The bytes that left, by job, round and range."""
    spent: Counter = field(default_factory=Counter)
    """By study, job or data set."""


class AnalysesOracle(Oracle):
    def __init__(self, world):
        super().__init__(world, AnalysesConsent)

    def job(self, id_):
        return training.job(view(self.world.state, training.CONTRACT), id_)

    def stopped(self, line):
        super().stopped(line)
        self.consent.stopped.add(bytes.fromhex(line["id"]))

    def restored(self, backup):
        super().restored(backup)
        for id_ in self.consent.approvals:
            record = view(self.world.state, studies.CONTRACT).load(studies.types.Study, f"study/{id_.hex()}")
            if record is not None and record.ended_by == OWNER:
                self.consent.stopped.add(id_)

    def signed(self, method, call):
        if method.startswith("commit"):
            while hasattr(call, "commit"):
                call = call.commit
            self._input(call.job)
            self.world.reached["commitment"] += 1

    def served(self, card, ask, message):
        match ask.kind:
            case "StatisticsRequest":
                job = self._input(decode(StatisticsRequest, ask.body).job)
                self._require_participant(card, job)
            case "LeavesRequest":
                self._update(card, decode(LeavesRequest, ask.body), message)
            case "ChainRequest":
                job = self._input(decode(ChainRequest, ask.body).job)
                self._require_participant(card, job)
                self.world.reached["query input"] += 1
            case "ResultRequest":
                self._require_participant(card, self._first_seen(decode(ResultRequest, ask.body).job))
                self.world.reached["sum"] += 1
            case "ModelRequest" | "ModelTailRequest":
                self._model(self.recipient(card), message)

    def _first_seen(self, id_):
        return self.consent.jobs.get(id_) or self.job(id_)

    def _approval(self, job):
        id_ = job.study or job.id
        require(id_ in self.consent.approvals, f"nobody has approved {id_.hex()[:8]}")
        require(id_ not in self.consent.stopped, f"{id_.hex()[:8]} was stopped")
        return self.consent.approvals[id_]

    def _require_participant(self, card, job):
        org, terms = self.recipient(card), self._approval(job).terms
        require(org in (terms.owners if job.study else terms.participants), f"{org} is no approved participant")

    def _input(self, id_):
        job, is_first = self._first_seen(id_), id_ not in self.consent.jobs
        approval = self._approval(job)
        self.consent.jobs[id_] = job
        require(approval.limit or approval.data not in self.consent.budgets, "an input on budgeted data has no noise")
        if job.study is None:
            require(job.terms == approval.terms, "the job's terms are not the approved ones")
        else:
            require(self.world.now_ms < approval.terms.expires_ms, "the study has expired")
            if is_first:
                self._new_query(job, approval)
        return job

    def _new_query(self, job, approval):
        terms, query = approval.terms, decode_recipe(job.terms.recipe)
        require(job.proposer in terms.analysts, f"{job.proposer} is no approved analyst")
        require(job.terms.participants == terms.owners, "the query has other owners than its study")
        require(query.kind in terms.kinds, f"nobody has approved a {query.kind}")
        count = sum(other.study == job.study for other in self.consent.jobs.values())
        require(count <= terms.quota, f"query {count} exceeds the quota")
        if approval.limit is not None:
            # The recipe determines the noise, whatever cost the ledger declares.
            self._spend(job.study, approval, query.cost)

    def _update(self, card, request, message):
        job = self._input(request.job)
        self._require_participant(card, job)
        require(request.training_round <= job.terms.rounds, "the job has no such round")
        approval, slot = self._approval(job), (job.id, request.training_round)
        if job.study is None and approval.limit is not None and slot not in self.consent.updates:
            noise = json.loads(job.terms.recipe)["privacy"]
            self._spend(job.id, approval, Fraction(cost_of(noise["epsilon"]), noise["rounds"]))
        earlier = self.consent.updates.setdefault(slot, {}).setdefault((request.have, request.stop), message)
        require(earlier == message, f"round {request.training_round} has a second update")
        self.world.reached["query input" if job.study else "job update"] += 1

    def _spend(self, id_, approval, cost):
        spent, data = self.consent.spent, approval.data
        spent[id_] += cost
        require(spent[id_] <= approval.limit, f"a cost of {spent[id_]} exceeds the approved {approval.limit}")
        if data in self.consent.budgets:
            spent[data] += cost
            require(spent[data] <= self.consent.budgets[data], f"a cost of {spent[data]} overdraws {data}")
        self.world.reached["private input"] += 1

    def _model(self, org, message):
        """Its bytes tell which job it is from. Equal queries have equal results, so one that allows it is enough."""
        files = filter(lambda path: path.is_file(), self.world.owner.folder.models.glob("*/*"))
        folders = tuple(path.parent.name for path in files if path.read_bytes().endswith(message))
        ids = [key.removeprefix("job/") for key, _ in view(self.world.state, training.CONTRACT).scan("job/")]
        for job in (self._first_seen(bytes.fromhex(id_)) for id_ in ids if id_.startswith(folders)):
            if org in self._readers(job):
                self.world.reached["query result" if job.study else "model"] += 1
                return
        require(False, f"{org} may not have a result of {folders}")

    def _readers(self, job):
        id_ = job.study or job.id
        if id_ in self.consent.stopped or id_ not in self.consent.approvals:
            return ()
        terms = self.consent.approvals[id_].terms
        return terms.owners + terms.analysts if job.study else terms.participants
