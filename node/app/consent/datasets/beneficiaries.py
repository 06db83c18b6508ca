"""Tells approvers whose work fetched rows may serve, and keeps a model that was trained on them among those members.

The ledger doesn't read recipes, so only the daemons know that a job continues or evaluates an earlier one's model.
"""

from collections.abc import Collection, Iterable, Iterator

from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.learning.spec.job import JobSpec
from node.ledger.contracts import access, agreements, training
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.training import JobView, Used
from node.ledger.state import Readable


def beneficiary_notes(state: Readable, used: Iterable[Used], members: Collection[OrgId]) -> Iterator[str]:
    """A warning for each data set whose agreement doesn't limit its beneficiaries, if some members are not parties."""
    for dataset in used:
        terms = None if dataset.basis is None else access.grant_terms(state, dataset.basis)
        if terms is None or terms.agreement is None or terms.beneficiaries is not None:
            continue
        agreement = agreements.agreement(view(state, agreements.NAME), terms.agreement)
        if agreement is not None and (outsiders := sorted(set(members).difference(agreement.terms.parties))):
            yield Message.finding(
                "outsiders-benefit",
                "{outsiders} would benefit from {data} without being a party to its agreement {id}. That agreement "
                "is too old to name its beneficiaries, so ask {owner} before you approve.",
                outsiders=", ".join(outsiders),
                data=dataset.data,
                id=terms.agreement.hex()[:8],
                owner=data_owner(dataset.data),
            )


def why_model_withheld(state: Readable, job: JobView) -> str | None:
    """Why the job's members may not all get its initial model; None if they may."""
    for dataset in _inherited(state, job):
        if refusal := access.beneficiary_refusal(state, dataset.basis, dataset.data, job.beneficiaries):
            return f"The job's initial model was trained on {dataset.data}. {refusal.reason}"
    return None


def model_notes(state: Readable, job: JobView) -> Iterator[str]:
    """The `beneficiary_notes` for the rows behind a job's initial model."""
    return beneficiary_notes(state, _inherited(state, job), job.beneficiaries)


def _inherited(state: Readable, job: JobView) -> list[Used]:
    """The fetched rows behind the initial model, except the proposer's own, which it may use with anyone."""
    earlier = _ancestors(view(state, training.CONTRACT), job)
    used = (dataset for other in earlier for approval in other.approvals for dataset in approval.used)
    return [each for each in dict.fromkeys(used) if each.basis is not None and data_owner(each.data) != job.proposer]


def _ancestors(jobs: View, job: JobView) -> Iterator[JobView]:
    """The job that trained its initial model, the one that trained that job's, and so on."""
    seen = {job.id}
    waiting = [job]
    while waiting:
        later = waiting.pop()
        if (start := JobSpec.of(later).start) is None:
            continue
        model = Digest(bytes.fromhex(start.sha256))
        for other in training.jobs_of(jobs, later.proposer):
            if other.id not in seen and _may_have_fetched_rows(other) and _has_trained(jobs, other, model):
                seen.add(other.id)
                waiting.append(other)
                yield other


def _may_have_fetched_rows(job: JobView) -> bool:
    """This saves reading the rounds of most jobs."""
    has_grant = any(dataset.basis for approval in job.approvals for dataset in approval.used)
    return has_grant or JobSpec.of(job).claims_start


def _has_trained(jobs: View, job: JobView, model: Digest) -> bool:
    """Any round counts, since a running job can be continued. Round 0 may only repeat the initial model."""
    rounds = training.training_rounds(jobs, job.id)
    return any(record.training_round > 0 and record.model == model for record in rounds)
