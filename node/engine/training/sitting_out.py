"""Decides whether this member must sit a round out, and explains why.

A member makes one input for a round: its update, or in round 0 its statistics. A second update would have the same
pairwise masks in a secure job, and spend privacy twice in a private one. So if it loses an input that it has
measured or committed to, or its egress policy forbids a stored one, it contributes nothing until the next round.
"""

import asyncio
from collections.abc import Container
from dataclasses import replace
from typing import Final

from node.base.messages import Message, edited
from node.base.ml.ports import LearnerError
from node.base.types import Digest, OrgId
from node.core.averaging import InputStatus, LedgerView, statistics_digest
from node.core.averaging.round_plan import (
    CORRUPT_RULE,
    EGRESS_RULE,
    FAILED_RULE,
    LOST_RULE,
    OBSOLETE_RULE,
    PERMISSION_RULE,
    REPEAT_RULE,
    SUM_RULE,
)
from node.core.averaging.sum import RuleError, Total
from node.engine.exchange import CorruptSources
from node.engine.obsolete import why_obsolete
from node.engine.training.files import input_name
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.measuring import OTHER_FORMAT, STEPS_LOST, Measurer
from node.engine.training.models import Model, Models
from node.engine.training.pieces import StatisticsPiece
from node.engine.training.round_data import OwnInput, RunningRound
from node.engine.training.secure import SecureAggregation
from node.engine.training.secure.holding import format_digest
from node.engine.training.step import Services, Step, root_of
from node.engine.training.updates import OwnUpdate
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobView, Phase, measure_digest

DOWNLOAD_PAUSE_S: Final = 5.0
OFFLINE_CODE: Final = "participants-offline"
_CAUSES: Final = {
    FAILED_RULE: Message.of("it could not read its data or compute its histograms"),
    LOST_RULE: Message.of("it lost its files of this job, as after a restore from a backup"),
    EGRESS_RULE: Message.of("its egress policy no longer allows the job"),
    PERMISSION_RULE: Message.of("it may no longer use its data"),
    SUM_RULE: Message.of(
        "no tree can be grown from the sum, as with one class, too few rows, tiny weights or false histograms"
    ),
    CORRUPT_RULE: Message.of(
        "another member sent it data that does not match the ledger or the other members' messages"
    ),
    REPEAT_RULE: Message.of("a repeated sum had another result, so a participant changed its values"),
}


class InputChecker:
    """Runs `CheckInput`, and recovers lost statistics. Methods raise `OSError`."""

    def __init__(self, services: Services, models: Models, secure: SecureAggregation) -> None:
        self._services = services
        self._models = models
        self._secure = secure
        self._measurer = Measurer(services, secure)

    async def check(self, step: Step, previous: RunningRound | None) -> None:
        """Record in the round's data what this member has stored for it."""
        own, number = await self._stored(step, previous), step.record.training_round
        if number and self._services.releases.sent_root(step.job, number) not in (None, own.root):
            own = replace(own, root=None, is_spent=True)
        step.running.data.keep(own)

    async def recover_statistics(self, step: Step) -> None:
        """Fetch this member's own statistics from a peer that has them. Raises `LearnerError`."""
        services, record = self._services, step.record
        piece = StatisticsPiece(step.job.id, services.org, root_of(record, services.org))
        await services.fetch(step.job, piece, services.others(record.cohort), step.watch)
        assert piece.statistics is not None
        await asyncio.to_thread(services.store.write_statistics, step.job.id, piece.statistics)
        step.running.data.keep(OwnInput(record.base, piece.root))

    async def _stored(self, step: Step, previous: RunningRound | None) -> OwnInput:
        job, record, store = step.job, step.record, self._services.store
        if record.training_round == 0:
            statistics = await asyncio.to_thread(store.statistics, job.id)
            return OwnInput(record.base, None if statistics is None else statistics_digest(statistics))
        async with Heartbeat("checking its stored update", step.watch, self._services.clock):
            own = await asyncio.to_thread(
                store.update, job.id, record.training_round, job.leaf_values, job.options.leaf_hash
            )
        if own is None or (own.base, own.exponent) != (record.base, record.exponent):
            # An early update of another model never counted, so it was never served and may be replaced.
            return await self._stored_steps(step, previous)
        if job.levels_in(record.training_round) is not None and own.format != format_digest(job, record):
            return OwnInput(record.base, problem=OTHER_FORMAT, is_spent=True)
        try:
            if job.aggregation.secure:
                await self._secure.require_key(job)
            violation = await self._violation(step, previous, own)
        except (LearnerError, RuleError) as error:
            return OwnInput(record.base, problem=str(error))
        if violation:
            return OwnInput(record.base, problem=violation, is_withheld=True)
        return OwnInput(record.base, own.encoded.update.root)

    async def _stored_steps(self, step: Step, previous: RunningRound | None) -> OwnInput:
        job, record = step.job, step.record
        if not job.is_measured(record.training_round):
            return OwnInput(record.base)
        sent = self._services.releases.sent_measure(job, record.training_round, record.base)
        masked = None
        try:
            if (header := await self._measurer.header(step)) is not None:
                if violation := self._why_too_large(header.norm):
                    return OwnInput(record.base, problem=violation, is_withheld=True)
                base = await self._base(step, previous)
                masked = await self._measurer.measure_again(step, base.state, header)
        except (LearnerError, RuleError) as error:
            return OwnInput(record.base, problem=str(error), is_spent=sent is not None)
        measure = None if masked is None else measure_digest(masked)
        if sent not in (None, measure):
            return OwnInput(record.base, problem=STEPS_LOST, is_spent=True)
        return OwnInput(record.base, measure=measure)

    async def _base(self, step: Step, previous: RunningRound | None) -> Model:
        """The round's base model. A failed download says nothing about the stored steps, so it is repeated."""
        while True:
            try:
                return (await self._models.base(step, previous))[0]
            except LearnerError as error:
                if not isinstance(error.__cause__, CorruptSources):
                    raise
                self._services.log(f"round {step.record.training_round}: downloading the model again, because {error}")
            await asyncio.sleep(DOWNLOAD_PAUSE_S)

    async def _violation(self, step: Step, previous: RunningRound | None, own: OwnUpdate) -> str:
        """How the update violates `norm_max`, which may have changed since it was stored; empty if it complies."""
        if self._services.egress.norm_max is None or step.job.study is not None:
            return ""
        norm = own.encoded.norm
        if norm is None:
            norm = await self._least_norm(step, previous, own)
        return self._why_too_large(norm)

    def _why_too_large(self, norm: float) -> str:
        norm_max = self._services.egress.norm_max
        if norm_max is None or norm <= norm_max:
            return ""
        return Message.of(
            "Its stored update has a norm of {norm:.3g}, but egress.norm_max is {limit:g}. To send it anyway, "
            "raise the limit in node.toml",
            norm=norm,
            limit=norm_max,
        )

    async def _least_norm(self, step: Step, previous: RunningRound | None, own: OwnUpdate) -> float:
        job, update = step.job, own.encoded.update
        base, layout = await self._models.base(step, previous)
        unmasker = await self._secure.own_unmasker(step, update.seed) if job.aggregation.secure else None
        algorithm = self._services.algorithm(job)
        allocator = self._services.store.allocator(layout.length)
        async with self._services.heartbeat("checking its stored update", step):
            total = await asyncio.to_thread(
                Total.of_one, layout, update, algorithm.weight(self._services.org), unmasker, allocator
            )
            return await asyncio.to_thread(algorithm.least_norm, base.state, step.record, total, self._services.org)


def input_status(org: OrgId, view: LedgerView, own: OwnInput | None) -> InputStatus:
    """Compare what the member `org` has stored for a round with what it has committed to."""
    if view.round.training_round > view.job.summed_rounds:
        # The evaluation round has no input.
        return InputStatus.USABLE
    if own is None or own.base != view.round.base:
        return InputStatus.UNCHECKED
    if own.is_withheld:
        return InputStatus.WITHHELD
    if own.is_spent:
        return InputStatus.LOST
    if own.root is None and view.job.measure_of(view.round, org) not in (None, own.measure):
        return InputStatus.LOST
    return InputStatus.USABLE if _committed_root(org, view) in (None, own.root) else InputStatus.LOST


def why_sitting_out(org: OrgId, view: LedgerView, own: OwnInput | None) -> str:
    """Why this member contributes nothing to an open round, and what its operator can do; empty if it contributes."""
    job, record = view.job, view.round
    is_too_late = record.phase is Phase.CLOSED or (record.phase is Phase.CLOSING and view.own is InputStatus.LOST)
    if own is None or view.own not in (InputStatus.LOST, InputStatus.WITHHELD) or is_too_late:
        return ""
    name = input_name(job.id, record.training_round)
    problem = own.problem
    if not problem and job.is_measured(record.training_round) and _committed_root(org, view) is None:
        problem = STEPS_LOST
    problem = problem or Message.of(
        "The {file} to which it committed is missing or damaged, as after a restore from a backup. If you have a copy, "
        "restore inputs/{name}",
        file=Message.of("update") if record.training_round else Message.of("statistics file"),
        name=name,
    )
    return Message.of(
        "This member sits out round {training_round}, because it may commit only once per round. {problem}. Such "
        "a change takes effect when you restart the daemon. Otherwise it rejoins in the next round; if the job "
        "cannot get there without it, run: {lepton job leave} {job}",
        training_round=record.training_round,
        problem=edited(problem, lambda text: text.rstrip(".")),
        job=job.id.hex()[:16],
    )


def pause_notes(job: JobView, org: OrgId) -> tuple[str, ...]:
    """Explain a round that is paused for members that have committed, from the ledger alone."""
    commitments = () if job.current is None else job.current.commitments
    names = ", ".join(sorted(commitment.org for commitment in commitments if commitment.org in job.waiting_for))
    if not names:
        return ()
    stop = Message.command("job stop" if job.proposer == org else "job stop elsewhere")
    return (
        Message.of(
            "Round {training_round} is paused: {names} committed but did not deliver. A member that is offline "
            "delivers when it returns. One that has lost its update, or whose egress policy forbids it, cannot make "
            "another for this round; `{lepton status elsewhere}` at that member says what to do. To end the job, "
            "{proposer} can run: {stop} {job}",
            stop=stop,
            training_round=job.training_round,
            names=names,
            proposer=job.proposer,
            job=job.id.hex()[:16],
        ),
    )


def leave_notes(job: JobView) -> tuple[str, ...]:
    """Explain why a member's daemon left a job. It publishes only a rule, because an error may quote rows."""
    if any(left.why.endswith(OBSOLETE_RULE) for left in job.left_out) and (why := why_obsolete(job)):
        template = "{why} To go on from the job's model with current terms, run: {lepton job continue} {job}"
        return (Message.of(template, why=why, job=job.id.hex()[:16]),)
    causes = _CAUSES
    if JobSpec.of(job).is_evaluation:
        causes = _CAUSES | {
            FAILED_RULE: Message.of("it could not score the model"),
            SUM_RULE: Message.of("the sum of the scores is invalid"),
        }
    return tuple(
        Message.of(
            "{org} left because {cause}. For details, see `{lepton status elsewhere}` or the daemon's log there.",
            org=left.org,
            cause=causes[left.why],
        )
        for left in job.left_out
        if job.exact and left.why in _CAUSES
    )


def offline_notes(job: JobView, online: Container[OrgId]) -> tuple[str, ...]:
    """Explain that an exact job waits for the participants to which this member has no connection."""
    if not job.exact or not (names := ", ".join(org for org in job.terms.participants if org not in online)):
        return ()
    return (
        Message.note(
            "participants-offline",
            "No connection to {members}. Every sum of {job} needs all participants, so it waits for any that is "
            "offline, and then continues. To end it without a model, run: {lepton job leave} {id}",
            members=names,
            job=job.name,
            id=job.id.hex()[:16],
        ),
    )


def _committed_root(org: OrgId, view: LedgerView) -> Digest | None:
    record = view.round
    roots = [commitment.root for commitment in record.commitments if commitment.org == org]
    if view.closing is not None:
        roots += [
            early.asked.commit.root for early in view.job.early if (early.org, early.asked.base) == (org, record.base)
        ]
    return roots[0] if roots else None
