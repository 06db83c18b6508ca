"""Decides which models a `validate` query may name, and scores this member's held-out rows with them.

Freely chosen weights are a free filter, which could isolate a row. So each site checks on the ledger that the model is
the result of a job that exactly the query's sites trained, from weights that nobody supplied. The ledger may be
forged, so the site's own journal must have the same result.
"""

import asyncio
from collections.abc import Callable, Container, Sequence
from typing import Final

from node.analytics.queries.validate import frame_of
from node.analytics.spec.validation import Validate
from node.analytics.sums.frame import Frame
from node.base.buffers.mapped import read_or_map
from node.base.messages import Message
from node.base.ml.ports import Learner, LearnerError
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.engine.training.consent import Releases
from node.engine.training.result_digest import contributors_of, result_digest, trainers_of
from node.engine.training.results import Results
from node.engine.training.site import Rows
from node.learning.spec.job import JobSpec
from node.learning.spec.target import Target, target_of
from node.ledger.contracts import training
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.training import JobState, JobView

CONTINUATIONS_MAX: Final = 16
_ALTERNATIVE: Final = Message.of("Each member can score the model on its own rows with `{lepton model evaluate}`.")


def validated_job(state: StateReader, query: Validate, sites: Sequence[str], own: Releases | None = None) -> JobView:
    """The query's training job. Raises `LearnerError` unless these sites may validate its result.

    Without `own`, it checks only the ledger, which is not enough to read any rows.
    """
    jobs = view(state, training.CONTRACT)
    job = training.job(jobs, Digest(bytes.fromhex(query.job)))
    if job is None or not (spec := JobSpec.of(job)).is_training or job.exact != spec.family.is_exact:
        raise LearnerError(
            Message.of("There is no training job {job}. To list the jobs, run: {lepton job list}", job=query.job[:16])
        )
    target = target_of(JobSpec.parse(job.terms.recipe).recipe)
    if (why := _why_not(jobs, job, [OrgId(site) for site in sites], own, CONTINUATIONS_MAX)) is not None:
        raise LearnerError(
            Message.of(
                "Cannot validate job {job}: {why}. {alternative}", job=query.job[:16], why=why, alternative=_ALTERNATIVE
            )
        )
    if (target, "held-out rows") != (Target(query.task, query.outcome), query.cohort):
        raise LearnerError(f"The query misstates the rows or the outcome of job {query.job[:16]}. Ask it again.")
    return job


class HeldOutScores:
    """Reads the data that this member approved for the training job, not the study's."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        learner: Learner,
        rows: Rows,
        releases: Releases,
        results: Callable[[], Results],
    ) -> None:
        self._org = org
        self._state = state
        self._learner = learner
        self._rows = rows
        self._releases = releases
        self._results = results
        self._frames: dict[Digest, Frame] = {}
        """By query."""
        self._lock = asyncio.Lock()
        """Two queries about one job would stop each other's process."""

    def why_not(self, query: Validate, sites: Sequence[str]) -> str | None:
        """Why this member may not answer now. The reason follows from the ledger, the journal and the time."""
        try:
            job = validated_job(self._state, query, sites, self._releases)
            why = self._rows.why_not(job)
        except LearnerError as error:
            return str(error)
        if self._releases.is_purged(job.id):
            return f"It has purged job {query.job[:16]}, and no longer has the model."
        return why and f"It may no longer use the data of job {query.job[:16]}: {why}"

    async def verify(self, query: Validate) -> None:
        """Check that the job's data is unchanged and has no privacy budget. Raises `LearnerError`, `OSError`."""
        job = Digest(bytes.fromhex(query.job))
        if self._lock.locked():
            # Waiting would delay other queries, and `frame` checks the same.
            return
        async with self._lock:
            try:
                await self._rows.path(job)
            finally:
                await self._rows.release(job)

    async def frame(self, id_: Digest, query: Validate, sites: Sequence[str]) -> Frame:
        """The labels and predictions, which are kept until `forget`. Raises `LearnerError`, `OSError`."""
        if (why := self.why_not(query, sites)) is not None:
            raise LearnerError(why)
        if id_ not in self._frames:
            async with self._lock:
                frame = await self._score(validated_job(self._state, query, sites, self._releases))
            self._frames[id_] = frame
        return self._frames[id_]

    def forget(self, open_queries: Container[Digest]) -> None:
        """Drop the scores of all other queries."""
        self._frames = {id_: frame for id_, frame in self._frames.items() if id_ in open_queries}

    async def _score(self, job: JobView) -> Frame:
        assert job.result is not None, "the job is done"
        training_rows = next(approval.rows for approval in job.approvals if approval.org == self._org)
        path = await self._results().restore(job, job.result.training_round, job.result.model)
        model = await asyncio.to_thread(read_or_map, path)
        try:
            scores = await self._learner.held_out_scores(job.id, model, await self._rows.path(job.id), training_rows)
        finally:
            await self._learner.close(job.id)
            await self._rows.release(job.id)
        return frame_of(scores.labels, scores.predictions, excluded=training_rows)


def _why_not(jobs: View, job: JobView, sites: Sequence[OrgId], own: Releases | None, continuations: int) -> str | None:
    spec = JobSpec.of(job)
    if spec.is_evaluation:
        return "it is an evaluation, which has no model of its own"
    if job.state is not JobState.DONE or job.result is None:
        return "it has not finished successfully"
    if job.privacy_cost is not None or spec.claims_privacy:
        return "it is differentially private, and exact statistics of its rows would void that guarantee"
    if spec.claims_program:
        return "its model is a program, whose code and initial weights the proposer chose"
    if not spec.holds_out:
        return "it held out no rows; train it with held_out = true"
    if job.result.training_round == 0:
        return "its best model is the initial one, from before any training"
    contributors = contributors_of(jobs, job)
    trainers = trainers_of(job, contributors)
    if not set(trainers) <= set(job.terms.participants):
        return "the ledger names trainers that are not among its participants"
    if trainers != sorted(sites):
        # With a choice of sites, two results would differ by one site's sums.
        return f"it needs a study whose data owners are the members that trained it: {', '.join(trainers)}"
    if len(contributors[-1]) < min(2, len(sites)):
        return "one member alone trained the round that produced its model"
    if own is not None and not own.has_result(job, result_digest(job.result.training_round, job.result.model, sites)):
        return "this member's journal lacks the result that the ledger shows"
    if spec.start is None:
        return None
    earlier = (
        other
        for other in training.jobs_of(jobs, sites[0])
        if other.result is not None and other.result.model.hex() == spec.start.sha256 and other.proposed < job.proposed
    )
    if (origin := min(earlier, key=lambda other: other.proposed, default=None)) is None or not continuations:
        return "it started from weights that its proposer supplied"
    why = _why_not(jobs, origin, sites, own, continuations - 1)
    return why and f"it continues job {origin.id.hex()[:16]}, which cannot be validated: {why}"
