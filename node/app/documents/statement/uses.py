"""Reads the jobs, studies, queries and tasks that use an agreement's data, and who got their models.

An approval of a join declares its fetched sources, so such a use reads like any other.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from node.app.documents.statement.grants import Entry
from node.base.documents import read_object
from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import access, agreements, studies, tasks, training
from node.ledger.contracts.contract import View
from node.ledger.contracts.studies import store as study_store
from node.ledger.contracts.studies.types import Approval as StudyApproval
from node.ledger.contracts.studies.types import Study
from node.ledger.contracts.training import JobState, JobView, Phase, TrainingRound
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class Uses:
    """Work concerns an agreement if a party brings its data under a grant, or the owner does with another party."""

    ledger: Readable
    agreement: Digest
    terms: agreements.Terms

    def jobs(self, ids: Sequence[Digest]) -> dict[Digest, Entry]:
        """Those of these jobs and queries that use the data, or continue, evaluate or validate a model that does."""
        pending = deque[JobView]()
        dependants = defaultdict[str, list[JobView]](list)
        for id_ in sorted(set(ids)):
            job = training.job(View(self.ledger, training.CONTRACT), id_)
            if job is None:
                continue
            dependants[_origin(job)].append(job)
            if self._inputs_of(job):
                pending.append(job)
        entries: dict[Digest, Entry] = {}
        origins: dict[Digest, str] = {}
        while pending:
            job = pending.popleft()
            if job.id in entries:
                continue
            rounds = self._rounds(job)
            entries[job.id] = self._job(job, rounds)
            # The model of round 0 is the job's starting point, which its rows have not changed.
            models = [record.model for record in rounds if record.model and record.training_round]
            for digest in (job.id, *models):
                for dependant in dependants.pop(digest.hex(), ()):
                    origins[dependant.id] = job.id.hex()
                    pending.append(dependant)
        return {id_: {**entry, "model_from": origins.get(id_, "")} for id_, entry in entries.items()}

    def study(self, id_: Digest) -> Entry | None:
        """None unless the study was approved with the data."""
        view = View(self.ledger, studies.CONTRACT)
        record = view.load(Study, study_store.study_key(id_))
        if record is None:
            return None
        members = {*record.terms.owners, *record.terms.analysts}
        inputs = list(self._inputs(study_store.approvals(view, id_, record), members))
        if not inputs:
            return None
        return {
            "kind": "study",
            "id": id_.hex(),
            "name": record.terms.name,
            "purpose": record.terms.purpose,
            "proposer": record.proposer,
            "proposed_ms": record.time_ms,
            "state": record.state.name.lower(),
            "inputs": inputs,
            **self._audience(members),
        }

    def task(self, id_: Digest) -> Entry | None:
        """None unless the task names the data. The ledger doesn't say which version it read."""
        view = View(self.ledger, tasks.NAME)
        task = tasks.task(view, id_)
        if task is None:
            return None
        inputs = []
        for source in task.terms.sources:
            owner = data_owner(source.data)
            if owner is not None and (entry := self._input(task.owner, source.data, source.basis, {task.owner})):
                inputs.append({**entry, "version": None, "has_started": bool(tasks.runner(view, id_, owner).taken)})
        if not inputs:
            return None
        return {
            "kind": "task",
            "id": id_.hex(),
            "name": task.terms.name,
            "purpose": task.terms.purpose,
            "proposer": task.owner,
            "proposed_ms": task.proposed_ms,
            "state": tasks.progress(view, id_).state.name.lower(),
            "inputs": inputs,
            **self._audience({task.owner}),
        }

    def _job(self, job: JobView, rounds: Sequence[TrainingRound]) -> Entry:
        kind = _kind(job)
        # A member that never approved is sent nothing. A job's proposer only has the model that it starts from.
        members = {approval.org for approval in job.approvals}
        if kind != "job" or _origin(job):
            members.add(job.proposer)
        entry = {
            "kind": kind,
            "id": job.id.hex(),
            "name": job.name,
            "purpose": job.terms.purpose,
            "proposer": job.proposer,
            "proposed_ms": job.proposed_ms,
            "state": job.state.name.lower(),
            "study": (job.study or b"").hex(),
            "inputs": self._inputs_of(job),
            **self._audience(members),
        }
        if kind != "job" or job.current is None:
            return entry
        result = job.result
        return {
            **entry,
            "model": "" if result is None else result.model.hex(),
            "row_unit": "row" if job.privacy_unit is None else "person",
            "round_unit": "sum" if job.exact else "round",
            "participants": [_participant(job, rounds, approval) for approval in job.approvals],
        }

    def _rounds(self, job: JobView) -> list[TrainingRound]:
        """Every round of an exact job has all participants, and only its last has a model."""
        if _kind(job) != "job" or job.current is None:
            return []
        if job.exact:
            return [job.current]
        view = View(self.ledger, training.CONTRACT)
        opened = (training.training_round(view, job.id, number) for number in range(job.training_round + 2))
        return [record for record in opened if record is not None]

    def _inputs_of(self, job: JobView) -> list[Entry]:
        return list(self._inputs(job.approvals, {job.proposer, *job.terms.participants}))

    def _inputs(self, approvals: Iterable[training.Approval | StudyApproval], members: set[OrgId]) -> Iterator[Entry]:
        for approval in approvals:
            for used in approval.used:
                if entry := self._input(approval.org, used.data, used.basis, members):
                    yield {**entry, "version": used.version}

    def _input(self, org: OrgId, data: str, basis: Digest | None, members: set[OrgId]) -> Entry | None:
        if data not in self.terms.data or org not in self.terms.parties:
            return None
        if basis is None:
            if members.isdisjoint(set(self.terms.parties) - {org}):
                return None
            return {"org": org, "data": data, "grant": "", "is_under_agreement": False}
        granted = access.grant_terms(self.ledger, basis)
        is_bound = granted is not None and granted.agreement == self.agreement
        return {"org": org, "data": data, "grant": basis.hex(), "is_under_agreement": is_bound}

    def _audience(self, members: set[OrgId]) -> Entry:
        named = self.terms.beneficiaries or self.terms.parties
        return {"members": sorted(members), "outsiders": sorted(members.difference(named))}


def _participant(job: JobView, rounds: Sequence[TrainingRound], approval: training.Approval) -> Entry:
    """What a member gave, and whether it got the job's result."""
    org = approval.org
    if job.chained:
        contributed = job.sums
    elif job.exact:
        contributed = max(0, job.training_round - (job.state is not JobState.DONE))
    else:
        trained = (record for record in rounds[1 : job.terms.rounds + 1] if record.phase is Phase.CLOSED)
        contributed = sum(org in record.candidates for record in trained)
    return {
        "org": org,
        "rows": approval.rows,
        "rounds": contributed,
        "has_left": job.is_left_out(org),
        "model": _model_access(job, rounds, org),
    }


def _model_access(job: JobView, rounds: Sequence[TrainingRound], org: OrgId) -> str:
    """A round closes with a quorum, so a member may have its model without having reported the digest."""
    result = job.result
    record = next((each for each in rounds if result and each.training_round == result.training_round), None)
    if result is None or record is None:
        return "none"
    if any((report.org, report.model) == (org, result.model) for report in record.haves or record.prepared):
        return "confirmed"
    if not job.is_left_out(org):
        return "entitled"
    # Until it left, it could fetch the model of any round, even one that it had missed.
    later = (each for each in rounds if each.training_round >= record.training_round)
    return "entitled" if any(org in (*each.cohort, *each.candidates) for each in later) else "left"


def _recipe(job: JobView) -> Entry:
    """Plain JSON, so that a statement doesn't depend on which recipes a release accepts."""
    with suppress(ValueError):
        return read_object(job.terms.recipe)
    return {}


def _kind(job: JobView) -> str:
    if job.study is not None:
        return "query"
    return "job" if _recipe(job).get("evaluation") is None else "evaluation"


def _origin(job: JobView) -> str:
    """The digest of the model that a job starts from, or the id of the job that a query validates; else empty."""
    section, field = ("start", "sha256") if job.study is None else ("query", "job")
    value = _recipe(job).get(section)
    return str(value.get(field, "")) if isinstance(value, dict) else ""
