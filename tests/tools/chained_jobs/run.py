"""Plays one scenario: taps the effects of every member's chained sums, injects the faults, and checks the outcome."""

import asyncio
import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from structlog.testing import capture_logs

from node.analytics.errors import Blocked, Rule
from node.app.consent.lifecycle.store import journal_of
from node.app.daemon.studies.data import StudyData
from node.base.codec import decode
from node.core.averaging import chained
from node.core.averaging.chained.messages import Message, Wire
from node.core.permits.slots import SealSlot
from node.engine.training.chained import ChainedSums
from node.engine.training.step import Step
from node.ledger.contracts.training import JobState, JobView
from tests.tools.chained_jobs.last_sender import LastSender
from tests.tools.chained_jobs.oracle import Oracle
from tests.tools.chained_jobs.outages import CRASHES, Outages
from tests.tools.chained_jobs.scenario import RESTARTS, START, Fault, Scenario
from tests.tools.chained_jobs.workloads import WORKLOADS
from tests.tools.chained_jobs.world import World, WorldLoop
from tests.tools.inline_workers import inline_workers
from tests.tools.study_cluster import ANALYST
from tests.tools.training_search.oracles import Violation, require

RESUME_S = 120
"""The job must end this soon after the last fault has, which is long before the ledger ends a query that waits."""
VETO = Rule.WEIGHTS


def run(scenario: Scenario, scratch: Path) -> Counter[str]:
    """Returns the situations that the run reached. Raises `Violation`, with the members' log as a note."""
    with capture_logs() as log, inline_workers(), asyncio.Runner(loop_factory=WorldLoop) as runner:
        try:
            reached = runner.run(_play(scenario, scratch))
            errors = [entry["exc_info"] for entry in log if "exc_info" in entry]
            require(not errors, f"a member had an unexpected error: {errors}")
        except Violation as violation:
            violation.add_note("\n".join(str(entry) for entry in log if entry["log_level"] != "debug"))
            raise
    return reached


async def _play(scenario: Scenario, scratch: Path) -> Counter[str]:
    return await _Run(scenario, scratch).play()


class _Run:
    def __init__(self, scenario: Scenario, scratch: Path) -> None:
        rng = random.Random(scenario.seed)
        orgs = [*scenario.owners, *[ANALYST] * scenario.is_sealed]
        self._scenario = scenario
        self._world = World(orgs, lambda: rng.uniform(0, scenario.latency_s))
        self._scratch = scratch
        self._outages = Outages(self._world, scenario.relayed)
        self._oracle = Oracle(scenario)
        self._sender = scenario.cheat and LastSender(scenario.cheat)
        self._pending: list[Fault] = []
        self._sums: dict[str, int] = defaultdict(int)
        """The number of sums before the one for which each member last computed its words."""
        self._words = {}
        self._reached: Counter[str] = Counter()

    async def play(self) -> Counter[str]:
        with self._tapped():
            async with self._world:
                self._workload = WORKLOADS[self._scenario.kind](self._world, self._scratch)
                self._outages.update_links()
                self._pending = list(self._scenario.faults)
                try:
                    await self._check(await self._run_job())
                finally:
                    await self._outages.close()
        return self._reached

    async def _run_job(self) -> JobView:
        """Return once the faults are over, and the job has ended everywhere or has had `RESUME_S` to do so."""
        world, net = self._world, self._workload.net
        id_ = await self._workload.start()
        for org in self._scenario.owners:
            self._inject(org, START)

        def has_ended() -> bool:
            jobs = (net.job(id_, org) for org in world.members)
            return all(job is not None and job.state in (JobState.DONE, JobState.FAILED) for job in jobs)

        while True:
            with suppress(TimeoutError):
                await world.until(lambda: not self._outages.are_over or has_ended(), RESUME_S)
            if self._outages.are_over:
                return net.job(id_)
            await world.until(lambda: self._outages.are_over, None)

    async def _check(self, job: JobView) -> None:
        scenario = self._scenario
        if self._oracle.violations:
            raise Violation(self._oracle.violations[0])
        has_cheated = bool(self._sender and self._sender.has_struck)
        if job.state is JobState.DONE:
            is_steered = has_cheated and not scenario.is_sealed and scenario.cheat.action in RESTARTS
            await self._workload.check(job, is_steered=is_steered)
            outcome = "done"
        else:
            require(job.state is JobState.FAILED, f"the job did not resume: {job.state.name}, {job.current}")
            left = [(entry.org, entry.why) for entry in job.left_out]
            is_vetoed = scenario.late_veto and left == [(scenario.late_veto[0], VETO.value)]
            is_lost = left and left[0][0] in self._outages.losers
            require(has_cheated or is_vetoed or is_lost, f"the job failed: {job.reason}")
            outcome = f"left: {left[0][1]}"
        self._reached[f"{scenario.kind} {outcome}"] += 1
        if has_cheated:
            self._reached[f"{'query' if scenario.is_sealed else 'trees'} {scenario.cheat.action}, {outcome}"] += 1
        elif outcome == "done":
            self._reached[f"done with {scenario.count} owners"] += 1
            self._reached["done through a relay"] += scenario.relayed is not None
        await self._check_cleanup()

    async def _check_cleanup(self) -> None:
        """Keys, noise, states and logs are deleted after the job."""

        def left_over() -> list[str]:
            paths = (path for member in self._world.running for path in member.folder.inputs.glob("*.*"))
            return [f"{path.parts[-3]}: {path.name}" for path in paths]

        with suppress(TimeoutError):
            await self._world.until(lambda: not left_over(), RESUME_S)
        require(not left_over(), f"files outlive the job: {left_over()}")

    @contextmanager
    def _tapped(self) -> Iterator[None]:
        perform, send, contribute, chain = ChainedSums._perform, Wire.send, StudyData.contribute, chained.Chain

        async def tapped_perform(sums, step, links, effect):
            org = sums.services.org
            await self._before(org, step, effect)
            if self._sender and org == self._sender.cheat.org and isinstance(effect, chained.Seal):
                return None
            outcome = await perform(sums, step, links, effect)
            if isinstance(outcome, chained.Contributed):
                if self._is_cheating(org):
                    outcome = chained.Contributed(self._sender.words(outcome.words))
                self._words[org] = outcome.words
            return outcome

        def tapped_send(wire, peer, session, step, body, pieces=(b"",)):
            message = self._sender.sends(peer, body, pieces) if self._is_cheating(wire._org) else (body, pieces)
            return [] if message is None else send(wire, peer, session, step, *message)

        async def vetoing(data, *arguments, **options):
            if (data._org, self._sums[data._org]) == self._scenario.late_veto:
                raise Blocked(VETO, "This site vetoes the round.")
            return await contribute(data, *arguments, **options)

        def hurried(setup, *arguments):
            return chain(replace(setup, checkpoint_after_ms=0), *arguments)

        with (
            patch.object(ChainedSums, "_perform", tapped_perform),
            patch.object(Wire, "send", tapped_send),
            patch.object(StudyData, "contribute", vetoing),
            patch.object(chained, "Chain", hurried if self._scenario.has_short_rounds else chain),
        ):
            yield

    async def _before(self, org: str, step: Step, effect: chained.Effect) -> None:
        """Crash the member before an effect, or show the effect to the oracle."""
        if isinstance(effect, chained.Contribute):
            self._sums[org] = step.job.sums + effect.sums
        name = type(effect).__name__
        if isinstance(effect, chained.Send):
            name = decode(Message, effect.message).signed.body.PHASE.name.title()
        is_crashing = self._inject(org, name)
        if name == "Advance" and self._is_cheating(org) and self._sender.restarts_after(effect.total):
            self._outages.begin(Fault("empty-log", org, name, delay_s=2 * self._scenario.latency_s))
            is_crashing = True
        if is_crashing:
            await asyncio.Event().wait()
        sums = self._sums[org]
        if name == "Part":
            self._oracle.sent(org, sums, self._words[org])
        elif name == "Opening":
            slot = SealSlot(step.job.id, sums + 1).key
            self._oracle.opened(org, sums, is_recorded=self._journal(org).release(slot) is not None)
        elif name == "Advance":
            self._oracle.read(org, sums, effect.total)
        elif name == "Failed":
            self._oracle.blamed(org, effect.culprit)

    def _journal(self, org: str):
        return journal_of(self._world[org].folder).read()

    def _inject(self, org: str, step: str) -> bool:
        """Begin the faults that are due. Returns whether the member crashes before the step."""
        due = [fault for fault in self._pending if (fault.org, fault.step) == (org, step)]
        is_crashing = False
        for fault in due:
            if fault.sums <= self._sums[org]:
                self._pending.remove(fault)
                self._outages.begin(fault)
                self._reached[f"{fault.action} at {step}"] += 1
                is_crashing |= fault.action in CRASHES and not fault.delay_s
        return is_crashing

    def _is_cheating(self, org: str) -> bool:
        cheat = self._scenario.cheat
        return cheat is not None and (org, self._sums[org]) == (cheat.org, cheat.sums)
