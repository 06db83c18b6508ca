"""This member's input to a round: has the algorithm compute it, then masks, commits to and stores it.

`Trainer.train` runs the work item `Train`. In a secure FedAvg round, it takes these steps:

1. It checks that this member's permit still covers the job, and that the member has its job key.
2. It loads the round's base model. A member that has missed a round downloads the model from a peer, and verifies it
   against the digest on the ledger.
3. The algorithm trains in a worker process, and quantizes the weighted change to integers.
4. `Packer` pads and masks the integers, and builds their Merkle tree, while the update is encrypted and synced to disk.
5. It splits the seeds of the masks into shares, which have a Merkle root of their own.
6. It records the commitment in its journal of permits, and returns both roots for `round_plan` to submit.

With narrow masks, `Train` ends after step 3: it stores the integers and measures them (`measuring`). `Encode` takes the
other steps once the ledger has fixed the round's format.

Invariants:

- A member sends at most one update per round, because a second would reuse masks or spend privacy twice. So the update
  is on disk before its root leaves, and a stored update for the same base and scale is reused instead of retrained. An
  early update for a base that the round did not get was never served, and may be replaced.
- An update is encoded in one format. If the ledger shows another, the member sits the round out.
- A member has on disk every model that it has reported. It may train on the copy in memory while a large model is
  being written, but a commitment also reports its base, so it waits until that file is synced.
- An update is discarded if its round has a finding that stops the job. The engine then leaves the job alone, as if this
  member were offline, until the finding is accepted.
- Errors stay at their member, because they may quote rows. The ledger gets only a fixed reason.

What a failure discards:

- A crash before the update is stored discards the local training. None of it was sent, so the member trains again.
- A later crash loses no training. The file has the update's secret seed, so the member can deal the same shares again.
- If training raises an error, the round goes on without this member, provided that `minimum` members remain. A plain
  job first retries if it needs the member, up to `ATTEMPTS_MAX` attempts in all. If training fails everywhere, a plain
  job fails, and secure, robust and private jobs retry until the proposer stops them.
"""

import asyncio
import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from node.base.ml.ports import LearnerError
from node.base.types import ZERO_DIGEST
from node.core.averaging import Measured, SaltedStatistics, Train, TrainOutcome, inputs_of, statistics_digest
from node.core.averaging.round_plan import CORRUPT_RULE, PERMISSION_RULE
from node.core.averaging.sum import Contribution, Layout, Packer
from node.core.averaging.sum.leaves import SEED_BYTES
from node.core.scheduling import retry_after_ms
from node.engine.training.algorithms.interface import State
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.loading import Loader
from node.engine.training.measuring import OTHER_FORMAT, STEPS_LOST, Measurer, measured_layout
from node.engine.training.models import LeaveError, Model, Models
from node.engine.training.report import Report
from node.engine.training.round_data import OwnInput, RunningRound
from node.engine.training.secure import SecureAggregation
from node.engine.training.secure.holding import format_digest
from node.engine.training.site import DataUnavailable, LocalSite, Rows
from node.engine.training.step import Services, Step, leaves_request
from node.engine.training.stored_steps import StepsLostError
from node.engine.training.updates import OwnUpdate
from node.ledger.contracts.training import JobView, measure_digest, plan_ranges
from node.ledger.contracts.training.types import EXPONENT_MIN
from node.ledger.contracts.training.weights import WEIGHT_SUM_MAX

ATTEMPTS_MAX: Final = 3
"""How often a member tries to train in a round that could fail without it."""


class Trainer:
    """Runs `Train` and `Encode`."""

    def __init__(
        self, services: Services, models: Models, secure: SecureAggregation, rows: Rows, loader: Loader, report: Report
    ) -> None:
        self._services = services
        self._models = models
        self._secure = secure
        self._rows = rows
        self._loader = loader
        self._report = report
        self._measurer = Measurer(services, secure)

    async def train(self, step: Step, previous: RunningRound | None) -> TrainOutcome | Measured:
        """Produce what this member submits in the step's round. Raises `LearnerError`, `RuleError` and `OSError`."""
        job = step.job
        number = step.record.training_round
        releases = self._services.releases
        # The permission may have ended even though the statistics or the update are already on disk.
        if (why := self._rows.why_not(job)) is not None:
            raise LearnerError(why)
        if releases.awaits_approval(job):
            # Its data is unavailable until then, and a round that needs this member waits for that.
            await self._site(step).load(_read_nothing)
        await releases.begin(job, number)
        if number == 0:
            return await self._compute_statistics(step)
        if job.is_measured(number) and isinstance(step.work, Train):
            return await self._measure(step, previous)
        if job.is_evaluating:
            outcome = await self._evaluate(step, previous)
        else:
            outcome = await self._update(step, previous)
        if job.is_pooled:
            base, _ = await self._models.base(step, previous)
            outcome = replace(outcome, selected=self._services.algorithm(job).selected(base.state))
        # The journal's digest covers all that the commitment publishes besides the root and what its base determines.
        published = f"{outcome.peak_exponent} {outcome.clipped} {outcome.selected or outcome.metric}"
        await releases.release_commitment(job, number, outcome.root, published.encode())
        return outcome

    async def _measure(self, step: Step, previous: RunningRound | None) -> Measured:
        job = step.job
        record = step.record
        releases = self._services.releases
        await self._secure.require_key(job)
        if await self._stored_update(step) is not None:
            await self._measurer.delete(step)
            return Measured(None)
        base, _ = await self._models.base(step, previous)
        masked = None
        if (header := await self._measurer.header(step)) is not None:
            masked = await self._measurer.measure_again(step, base.state, header)
        if masked is None:
            if releases.sent_measure(job, record.training_round, record.base) is not None:
                raise self._sit_out(step, STEPS_LOST)
            site = self._site(step)
            contribution = await self._contribution(base.state, site)
            masked = await self._measurer.store(step, base.state, contribution, site.seed)
        await self._until_synced(step, base)
        await self._require_no_hold(job, ())
        measure = measure_digest(masked)
        step.running.data.keep(OwnInput(record.base, measure=measure))
        if job.levels_in(record.training_round) is not None:
            return Measured(None)
        await releases.release_measure(job, record.training_round, record.base, measure)
        return Measured(masked)

    async def _encode_steps(self, step: Step, previous: RunningRound | None) -> OwnUpdate:
        base, _ = await self._models.base(step, previous)
        layout = await measured_layout(self._services, step, base.state)
        header = await self._measurer.header(step)
        if header is None:
            raise self._sit_out(step, STEPS_LOST)
        weight = self._services.algorithm(step.job).weight(self._services.org)

        def encode() -> OwnUpdate:
            return self._store_update(step, layout, self._measurer.steps(step, header), header.seed, weight)

        try:
            async with Heartbeat("storing its update", step.watch, self._services.clock):
                own = await asyncio.to_thread(encode)
        except StepsLostError as error:
            raise self._sit_out(step, STEPS_LOST) from error
        step.running.data.layout = layout
        return own

    def _sit_out(self, step: Step, problem: str) -> LearnerError:
        """Record that this member has no input for the round, and return the error to raise."""
        step.running.data.keep(OwnInput(step.record.base, problem=problem, is_spent=True))
        return LearnerError(problem + ".")

    async def _stored_update(self, step: Step) -> OwnUpdate | None:
        """This member's update for the round's base and scale."""
        job = step.job
        record = step.record
        async with Heartbeat("training", step.watch, self._services.clock):
            own = await asyncio.to_thread(
                self._services.store.update, job.id, record.training_round, job.leaf_values, job.options.leaf_hash
            )
        if own is None or own.base != record.base or own.exponent != record.exponent:
            return None
        return own

    async def _update(self, step: Step, previous: RunningRound | None) -> TrainOutcome:
        job = step.job
        record = step.record
        store = self._services.store
        if job.chained:
            raise LeaveError("The ledger asks for a sum outside the log of chained sums.", CORRUPT_RULE)
        if job.aggregation.secure:
            await self._secure.require_key(job)
        own = await self._stored_update(step)
        if job.is_measured(record.training_round):
            own = own or await self._encode_steps(step, previous)
            await self._measurer.delete(step)
        elif own is None:
            own = await self._contribute(step, previous)
        if own.format != format_digest(job, record):
            raise self._sit_out(step, OTHER_FORMAT)
        encoded = own.encoded
        step.running.data.keep(OwnInput(record.base, encoded.update.root), encoded.update)
        shares = None
        if job.aggregation.secure:
            shares = await self._secure.deal(step, encoded.update.seed)
        self._prefetch_leaves(step)
        base_evaluation = None
        if not job.exact:
            evaluations = await asyncio.to_thread(store.metrics, job.id)
            base_evaluation = evaluations.get(record.training_round - 1)
        metric = self._services.algorithm(job).published_score(base_evaluation, self._services.org)
        if job.aggregation.max_update_billionths:
            # The peak and the clip count describe this one update, which secure and private jobs protect.
            return TrainOutcome(encoded.update.root, EXPONENT_MIN, 0, metric, shares)
        return TrainOutcome(encoded.update.root, encoded.peak_exponent, encoded.clipped, metric)

    def permitted_site(self, step: Step) -> LocalSite:
        """The site for one more contribution. Raises `LeaveError` unless this member may still make one."""
        if (why := self._rows.why_not(step.job)) is not None:
            raise LeaveError(why, PERMISSION_RULE)
        self._services.releases.require(step.job)
        return self._site(step)

    async def evaluate_result(self, step: Step) -> None:
        """Store the metrics of an exact job's last state before the job is done. A failure is only logged."""
        job = step.job
        services = self._services
        model = self._models.latest.get(job.id)
        if job.study is not None or model is None:
            return
        try:
            evaluation = await services.algorithm(job).evaluate(model.state, self._site(step))
            if evaluation is not None:
                await asyncio.to_thread(services.store.write_metrics, job.id, step.record.training_round, evaluation)
        except (LearnerError, OSError) as error:
            services.log(f"{job.name}: cannot evaluate the final model: {error}")

    async def _compute_statistics(self, step: Step) -> TrainOutcome:
        statistics = await asyncio.to_thread(self._services.store.statistics, step.job.id)
        algorithm = self._services.algorithm(step.job)
        if statistics is None:
            site = self._site(step)
            summary = await algorithm.summarize(site)
            statistics = SaltedStatistics(site.seed, summary)
            await asyncio.to_thread(self._services.store.write_statistics, step.job.id, statistics)
        else:
            # A stored file may have whatever the worker returned.
            await asyncio.to_thread(algorithm.check_statistics, statistics.blob)
        if step.job.chained and step.job.study is not None:
            await self._create_sums_log(step.job)
        await self._services.releases.release_statistics(step.job, statistics.blob)
        root = statistics_digest(statistics)
        step.running.data.keep(OwnInput(step.record.base, root))
        return TrainOutcome(root, EXPONENT_MIN, 0)

    async def _create_sums_log(self, query: JobView) -> None:
        """Only before the journal has the query's first input, so that no ledger can have a used log replaced."""
        if self._services.releases.sent_root(query, 0) is None:
            await asyncio.to_thread(self._services.store.sums_log(query.id, 1).create)

    async def _contribute(self, step: Step, previous: RunningRound | None) -> OwnUpdate:
        base, layout = await self._models.base(step, previous)
        site = self._site(step)
        contribution = await self._contribution(base.state, site)
        await self._until_synced(step, base)
        weight = self._services.algorithm(step.job).weight(self._services.org)
        async with Heartbeat("storing its update", step.watch, self._services.clock):
            return await asyncio.to_thread(self._store_update, step, layout, contribution, site.seed, weight)

    async def _contribution(self, base: State, site: LocalSite) -> Contribution:
        step = site.step
        algorithm = self._services.algorithm(step.job)
        _check_weights([algorithm.weight(org) for org in step.record.cohort])
        contribution = await self._loader.overruns.run(
            step.job,
            partial(self._contribute_with_retries, base, site),
            partial(self._services.heartbeat, "training", step, step_ms_max=math.inf),
            partial(self._is_late, step),
        )
        # Before the update is stored, because a restart would send a stored one.
        await self._require_no_hold(step.job, site.warnings)
        return contribution

    def _is_late(self, step: Step) -> bool:
        """Whether the round has dropped this member while it trains. A load goes on by itself."""
        view = step.running.view
        is_dropped = view is not None and self._services.org in view.round.dropped
        return is_dropped and not self._loader.is_loading(step.job.id)

    async def _require_no_hold(self, job: JobView, warnings: Sequence[str]) -> None:
        if (why := await self._services.releases.hold_for(job, warnings)) is not None:
            raise LearnerError(why)

    async def _contribute_with_retries(self, state: State, site: LocalSite) -> Contribution:
        """Try again while the round needs this member. Other jobs wait for it anyway, or have their own retries."""
        job = site.step.job
        record = site.step.record
        attempt = 1
        while True:
            try:
                return await self._services.algorithm(job).contribute(state, record, site)
            except LearnerError as error:
                is_final = job.exact or job.waits or isinstance(error, DataUnavailable)
                if is_final or attempt == ATTEMPTS_MAX or not site.is_needed():
                    raise
                self._services.log_job(
                    job.id,
                    f"Round {record.training_round} failed in attempt {attempt} of {ATTEMPTS_MAX}, and is retried "
                    f"because the job needs this member: {error}",
                )
            async with Heartbeat("retrying", site.step.watch, self._services.clock):
                await asyncio.sleep(retry_after_ms(attempt) / 1000)
            attempt += 1

    def _store_update(
        self, step: Step, layout: Layout, contribution: Contribution, seed: bytes, weight: int
    ) -> OwnUpdate:
        """Mask, encode and store the update. Blocking."""
        record = step.record
        masker = None
        if step.job.aggregation.secure:
            masker = self._secure.masker(step, seed)
        allocator = self._services.store.allocator(layout.length)
        packer = Packer(layout, contribution, seed, masker, weight, allocator)
        format_ = format_digest(step.job, record)
        return self._services.store.write_update(
            step.job.id, record.training_round, record.base, record.exponent, packer, step.watch.progress, format_
        )

    async def _evaluate(self, step: Step, previous: RunningRound | None) -> TrainOutcome:
        """Evaluate the final model. This round has no training, so there is no update to commit to."""
        job = step.job
        site = self._site(step)
        model, _ = await self._models.base(step, previous)
        evaluation = None
        # Pooled scores of that model were in the last sum.
        if not job.is_pooled:
            evaluation = await self._services.algorithm(job).evaluate(model.state, site)
        if evaluation is not None:
            await site.record_metrics(evaluation)
        await self._until_synced(step, model)
        metric = self._services.algorithm(job).published_score(evaluation, self._services.org)
        return TrainOutcome(ZERO_DIGEST, EXPONENT_MIN, 0, metric)

    async def _until_synced(self, step: Step, base: Model) -> None:
        """A commitment names its base, and so reports that this member has that model on disk."""
        if base.write is not None:
            async with Heartbeat("storing the model", step.watch, self._services.clock):
                await base.write.synced()

    def _site(self, step: Step) -> LocalSite:
        seed = self._services.entropy.bytes(SEED_BYTES)
        return LocalSite(self._services, self._secure, self._rows, self._loader, self._report.of(step.job), step, seed)

    def _prefetch_leaves(self, step: Step) -> None:
        """Request this member's ranges early, assuming that everyone commits, so that peers can send them at once."""
        job = step.job
        record = step.record
        candidates = [org for org in record.cohort if org not in record.dropped]
        ranges = plan_ranges(job.leaf_count, candidates, job.aggregation)
        for work in inputs_of(self._services.org, ranges, candidates):
            self._services.fetcher.ask_early(work.owner, leaves_request(step, work))


def _check_weights(weights: list[int]) -> None:
    """Raise `LearnerError` unless the weighted sum is certain to fit 32 bits."""
    are_positive_integers = all(type(weight) is int and weight >= 1 for weight in weights)
    if not are_positive_integers or sum(weights) > WEIGHT_SUM_MAX:
        raise LearnerError(f"weights must be positive integers that sum to at most {WEIGHT_SUM_MAX}, got {weights}")


async def _read_nothing(data: Path) -> None:
    pass
