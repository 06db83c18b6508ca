"""Runs a script's sums in round 0, as sealed chained sums over all participants.

The ledger has no phase for them. They are part of preparing, whose report names the model that holds their totals.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.base.ports import Signer
from node.base.types import ZERO_DIGEST, OrgId, PublicKey
from node.core.averaging import chained
from node.core.averaging.sum import Int32s
from node.engine.training.algorithms.interface import State
from node.engine.training.algorithms.script_sums import FIRST_STATE, ScriptSums
from node.engine.training.chain_links import ChainLinks
from node.engine.training.chained import ChainedSums, digest_of
from node.engine.training.files import file_digest
from node.engine.training.step import Step

POLL_S: Final = 0.2
NEVER_MS: Final = 1 << 62
"""There is no later round in which the sums could go on, so no honest member asks for an early checkpoint."""


@dataclass(frozen=True, slots=True)
class InitialSums(ChainedSums):
    """The sums of one round 0. Methods may raise `LearnerError` and `OSError`."""

    script: ScriptSums = field(kw_only=True)

    @staticmethod
    def of(sums: ChainedSums, script: ScriptSums) -> InitialSums:
        """With the services of `sums`, which serves the messages."""
        return InitialSums(*(getattr(sums, name) for name in ChainedSums.__match_args__), script=script)

    async def totals_file(self, step: Step) -> bytes:
        """The last state, once every participant has stored it."""
        job, store = step.job, self.services.store
        await self.services.releases.begin(job, 0)
        if keyless := sorted(set(job.terms.participants) - {entry.org for entry in job.keys}):
            raise LearnerError(f"{keyless[0]} approved the job without the key for its sums. Propose the job again.")
        try:
            await self._until_stored(step)
        finally:
            step.running.data.note = None
            step.running.data.awaited = ()
        stored = chained.Log(await self._log(step)).checkpoint
        file = await asyncio.to_thread(store.state, job.id, 0)
        if stored is None or file is None or file_digest(file) != stored.state:
            raise LearnerError("Another member has reported sums that this member never confirmed, or has lost.")
        return file

    async def _until_stored(self, step: Step) -> None:
        """A member that has reported its result answers no new attempt, so the ledger is watched meanwhile."""
        if self._is_reported(step):
            return
        agreeing = asyncio.create_task(self._agree(step))
        try:
            while not agreeing.done() and not self._is_reported(step):
                await asyncio.wait([agreeing], timeout=POLL_S)
            if agreeing.done():
                agreeing.result()
        finally:
            agreeing.cancel()
            await asyncio.gather(agreeing, return_exceptions=True)

    def _is_reported(self, step: Step) -> bool:
        """Whether a participant has finished the sums. Raises `LearnerError` if none can."""
        view = step.running.view
        job, record = (step.job, step.record) if view is None else (view.job, view.round)
        if any(report.model != ZERO_DIGEST for report in record.prepared):
            return True
        members = self.node_keys()
        gone = [org for org in job.terms.participants if job.is_left_out(org) or org not in members]
        if failed := [*gone, *(report.org for report in record.prepared)]:
            raise LearnerError(
                f"The script's sums need every participant, but {failed[0]} has left or could not compute its value. "
                "Propose the job again."
            )
        return False

    async def _agree(self, step: Step) -> None:
        while True:
            keys, signer = await self._signer(step)
            if await self._run_chain(step, await self._chain(step, keys, signer), keys) is not None:
                return

    async def _chain(self, step: Step, keys: Mapping[OrgId, PublicKey], signer: Signer) -> chained.Chain[State]:
        log = await self._log(step)
        setup = await self._setup(step, keys, FIRST_STATE)
        setup = replace(
            setup,
            sums_max=len(self.script.sums),
            checkpoint_after_ms=NEVER_MS,
            seal_secret=step.running.data.secret,
        )
        return chained.Chain(setup, FIRST_STATE, log, signer, self.services.entropy)

    def _words_max(self, step: Step) -> int:
        return self.script.words_max

    async def _perform(
        self, step: Step, links: ChainLinks, effect: chained.Effect[State]
    ) -> chained.Input[State] | None:
        match effect:
            case chained.Advance(state, total):
                after = await asyncio.to_thread(self.script.after_sum, state, total)
                return chained.Advanced(after, digest_of(after), after.ending is not None)
            case chained.Store(state):
                await asyncio.to_thread(self.services.store.write_state, step.job.id, 0, [state.header, state.body])
                return None
        return await ChainedSums._perform(self, step, links, effect)

    async def _words(self, step: Step, state: State, sums: int) -> Int32s:
        """They are stored, because a script may compute other values in a second run, such as from a random sample."""
        store, site = self.services.store, self.trainer.permitted_site(step)
        if (stored := await asyncio.to_thread(store.noisy_words, step.job.id, 0, sums)) is not None:
            return np.frombuffer(stored, "<i4")
        words = await self.script.words(state, site)
        await asyncio.to_thread(store.write_noisy_words, step.job.id, 0, sums, words.tobytes())
        return words
