"""The jobs that a model continues, for format 7. Such a card claims a protection only if all of those jobs had it.

A card's author lists the earlier jobs, and verification checks that each one's result is a later one's starting model.
If a listed job continues one that is missing, the card claims no protection for the model.

The ledger doesn't check a result: a member that runs a job alone can report any digest. So an honest author lists every
job with that result. No proof shows that the list is complete, and a dishonest author could list only such a decoy. So
the card also claims no protection unless most of each job's participants took part in a listed parent.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from node.app.documents.modelcard import terms
from node.app.documents.modelcard.markup import Html, digest, listed, note, quoted, section, table
from node.base.ml.accounting import epsilon_of
from node.base.types import Digest
from node.learning.spec.job import JobSpec
from node.ledger.audit.job_record import JobRecord, read_earlier_job
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView
from node.ledger.errors import Unprovable
from node.ledger.state import Readable

EARLIER_JOBS_MAX: Final = 256
_UNKNOWN: Final = "This card does not show all the jobs that trained the starting model."
_UNWITNESSED: Final = "At most half of a job's participants took part in the job that reported its starting model."
_DECLARED: Final = "That the earlier jobs trained the starting model is only their participants' word."


@dataclass(frozen=True)
class Lineage:
    """A job and those that it continues, the nearest first."""

    jobs: tuple[JobRecord, ...]

    @cached_property
    def doubt(self) -> str:
        """Why other jobs than the listed ones may have trained the model; empty if there is no such reason."""
        for child in self.jobs:
            if not claims_parent(terms.recipe_of(child)):
                continue
            parents = [job for job in self.jobs if _continues(child, job)]
            if not parents:
                return _UNKNOWN
            if not any(_most_took_part(child, parent) for parent in parents):
                return _UNWITNESSED
        return ""

    @property
    def epsilon(self) -> float | None:
        """The ε of all jobs together at the usual δ; None unless all were private for the same unit."""
        if self.doubt or not all(map(self._has_same_privacy, self.jobs)):
            return None
        # Costs are μ², which add up under composition.
        cost = sum((job.protection.privacy_cost or 0) * job.privacy_cost_factor for job in self.jobs)
        return epsilon_of(cost, terms.USUAL_DELTA)

    def protections(self, own: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
        """The newest job's rows on its protections, reduced to what held throughout."""
        texts = dict(own)
        newest = self.jobs[0]
        if newest.protection.aggregation.secure:
            texts["Secure aggregation"] = self._lapse(_is_secure) or self._secure()
        if newest.protection.aggregation.is_robust:
            texts["Robust aggregation"] = self._lapse(_is_robust) or self._robust()
        if _is_private(newest):
            texts["Differential privacy"] = self._lapse(self._has_same_privacy) or self._privacy()
        return list(texts.items())

    def section(self) -> Html:
        """The earlier jobs, each with its members and its own protections."""
        headings = ("Job", "Name", "Approved by", "Secure aggregation", "Robust aggregation", "Differential privacy")
        rows = [
            (
                digest(job.id),
                quoted(job.proposed.terms.name),
                ", ".join(approval.org for approval in job.job.approvals),
                "On" if _is_secure(job) else "Off",
                "On" if _is_robust(job) else "Off",
                _own_epsilon(job),
            )
            for job in self.jobs[1:]
        ]
        return section(
            "Earlier jobs",
            "declared",
            table(headings, rows) if rows else "",
            note(
                "The ledger proves each job's terms, and the digest that its participants reported as its result. It "
                "cannot prove that they trained that model, or that no other job did. Check who approved these jobs."
            ),
            note(self.doubt) if self.doubt else "",
            note("Protections covers these jobs too. All other sections describe only the newest job."),
        )

    def _has_same_privacy(self, job: JobRecord) -> bool:
        return _is_private(job) and (job.privacy_unit or "") == (self.jobs[0].privacy_unit or "")

    def _lapse(self, holds: Callable[[JobRecord], bool]) -> str:
        """Why a protection of the newest job cannot be claimed for the model; empty if it can."""
        if lacking := [job.id.hex()[:16] for job in self.jobs if not holds(job)]:
            return f"Not throughout. This job had it, but these earlier jobs lacked it: {', '.join(lacking)}."
        return f"Not proven throughout. This job had it. {self.doubt}" if self.doubt else ""

    def _secure(self) -> str:
        minimum = min(job.proposed.terms.minimum for job in self.jobs)
        return (
            f"On in all {len(self.jobs)} jobs. Participants saw only sums of at least {minimum} members' inputs, "
            f"unless {minimum - 1} of them colluded. {_DECLARED}"
        )

    def _robust(self) -> str:
        faults = min(job.protection.aggregation.max_byzantine for job in self.jobs)
        return (
            f"On in all {len(self.jobs)} jobs. Each tolerated attacks by up to {faults} of its participants. "
            f"{_DECLARED}"
        )

    def _privacy(self) -> str:
        newest = self.jobs[0]
        sentences = [
            f"On in all {len(self.jobs)} jobs. Together they spent at most ε = {self.epsilon:g} at "
            f"δ = {terms.USUAL_DELTA:g} for each {terms.counted(newest)}.",
            _DECLARED,
            terms.privacy_scope(newest.privacy_unit),
        ]
        if any(_has_program(terms.recipe_of(job)) for job in self.jobs):
            sentences.append("This holds only if the programs are honest and treat examples independently.")
            sentences.append("ε excludes whatever the first job's starting model reveals.")
        return listed(sentences, " ")


def claims_parent(recipe: Mapping[str, Any]) -> bool:
    """Whether a recipe says that it continues a model. Every program has a start file, but no earlier rounds."""
    if recipe.get("start") is None:
        return False
    return not _has_program(recipe) or bool(terms.as_object(recipe["start"]).get("rounds"))


def find_earlier_jobs(ledger: Readable, record: JobRecord) -> tuple[Digest, ...]:
    """The jobs that this one continues, the nearest first. Of several with the same result, all or none are listed."""
    by_model: dict[str, list[JobView]] = {}
    ended = training.jobs_in(view(ledger, training.CONTRACT), JobState.DONE, JobState.FAILED)
    for job in sorted(ended, key=lambda job: job.proposed, reverse=True):
        if job.result is not None and not JobSpec.of(job).is_evaluation:
            by_model.setdefault(job.result.model.hex(), []).append(job)
    earlier: list[Digest] = []
    pending = deque([record])
    while pending:
        child = pending.popleft()
        same_result = by_model.get(_start_digest(child), [])
        parents = [job.id for job in same_result if job.proposed < child.proposed.height and job.id not in earlier]
        if len(earlier) + len(parents) > EARLIER_JOBS_MAX:
            break
        earlier += parents
        pending += [read_earlier_job(ledger, id_) for id_ in parents]
    return tuple(earlier)


def read_lineage(ledger: Readable, record: JobRecord, earlier: Sequence[Digest]) -> Lineage:
    """Raises `Unprovable` unless the result of each `earlier` job is the starting model of one that precedes it."""
    if len(earlier) > EARLIER_JOBS_MAX or len(set(earlier)) < len(earlier):
        raise Unprovable(f"a card has at most {EARLIER_JOBS_MAX} earlier jobs, each only once")
    jobs = [record]
    for id_ in earlier:
        parent = read_earlier_job(ledger, id_)
        if not any(_continues(child, parent) for child in jobs) or JobSpec.of(parent.proposed).is_evaluation:
            raise Unprovable(f"job {record.id.hex()[:16]} does not continue job {id_.hex()[:16]}")
        jobs.append(parent)
    return Lineage(tuple(jobs))


def _continues(child: JobRecord, parent: JobRecord) -> bool:
    return parent.proposed.height < child.proposed.height and parent.result.model.hex() == _start_digest(child)


def _most_took_part(child: JobRecord, parent: JobRecord) -> bool:
    participants = set(child.proposed.terms.participants)
    witnesses = participants & {approval.org for approval in parent.job.approvals}
    return 2 * len(witnesses) > len(participants)


def _start_digest(job: JobRecord) -> str:
    return terms.as_text(terms.as_object(terms.recipe_of(job).get("start")).get("sha256"))


def _has_program(recipe: Mapping[str, Any]) -> bool:
    return terms.as_object(recipe.get("model")).get("kind") == "program"


def _is_secure(job: JobRecord) -> bool:
    return job.protection.aggregation.secure


def _is_robust(job: JobRecord) -> bool:
    return job.protection.aggregation.is_robust


def _is_private(job: JobRecord) -> bool:
    return terms.guarantee(job, terms.recipe_of(job)) is not None


def _own_epsilon(job: JobRecord) -> str:
    if (promised := terms.guarantee(job, terms.recipe_of(job))) is None:
        return "Off"
    epsilon, delta = terms.at_usual_delta(*promised)
    return f"ε = {epsilon:g} at δ = {delta:g} for each {terms.counted(job)}"
