"""Runs a round of chained sums: performs the effects of `core.averaging.chained`, up to the round's checkpoint."""

import asyncio
import hashlib
import hmac
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, assert_never

import numpy as np

from node.base.crypto import digest, shared_secret
from node.base.ml.ports import LearnerError
from node.base.ports import BulkRefused, Keyring, Signer
from node.base.types import Digest, OrgId, PublicKey, Tick
from node.core.averaging import chained
from node.core.averaging.round_plan import CORRUPT_RULE, FAILED_RULE, LOST_RULE, REPEAT_RULE, SUM_RULE
from node.core.averaging.sum import Int32s, Integers, RuleError
from node.core.averaging.types import WithheldCheckpoint
from node.engine.exchange import Chunks, Served
from node.engine.training.access import why_no_access
from node.engine.training.algorithms.chainable import Chainable, Sealable
from node.engine.training.algorithms.interface import State
from node.engine.training.chain_links import ChainLinks
from node.engine.training.heartbeat import without_repeats
from node.engine.training.job_cache import cached_query
from node.engine.training.models import LeaveError, Models
from node.engine.training.requests import ChainRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.secure import JobKeyStore
from node.engine.training.step import Services, Step
from node.engine.training.threads import to_thread_if_large
from node.engine.training.trainer import Trainer
from node.ledger.contracts import training
from node.ledger.contracts.training import CHAINED_SUMS_MAX, Checkpoint, Ending, JobView

KEY_POLL_S = 1.0
QUERY_CHECKPOINT_AFTER_MS = 60_000
"""Nobody watches a query's intermediate states, but it must close a round well within the ledger's ten minutes."""
LOG_LOST = (
    "This member was restored from a backup, or has lost its log of the job's sums. Without the current log, repeated "
    "sums could reveal more about its rows, so it leaves the job. Propose the job again."
)
_RULES = {
    chained.Cause.OTHER_STATE: REPEAT_RULE,
    chained.Cause.OTHER_WORDS: FAILED_RULE,
    chained.Cause.EQUIVOCATION: CORRUPT_RULE,
    chained.Cause.WRONG_SIZE: CORRUPT_RULE,
    chained.Cause.WRONG_SEED: CORRUPT_RULE,
    chained.Cause.FORK: CORRUPT_RULE,
    chained.Cause.DAMAGED_LOG: LOST_RULE,
}


@dataclass(frozen=True, slots=True)
class ChainedSums:
    """Runs `RunSums`, and serves its messages. Methods may raise `LearnerError`, `RuleError` and `OSError`."""

    services: Services
    models: Models
    trainer: Trainer
    job_keys: JobKeyStore
    chain_id: Digest
    keyring: Keyring | None
    node_keys: Callable[[], Mapping[OrgId, PublicKey]]
    running: Mapping[tuple[Digest, int], RunningRound]
    on_serving: Callable[[], None]

    def served(self) -> tuple[Served[Any], ...]:
        """The messages go to the job's participants, each getting only its own."""
        read_job = cached_query(self.services.state, training.job)

        def why_not(peer: OrgId, request: ChainRequest) -> str | None:
            job = read_job(request.job)
            why = why_no_access(job, None, self.services.org, peer)
            is_chained = job is not None and job.active and (job.chained or request.training_round == 0)
            return why or (None if is_chained else "the job runs no chained sums")

        return (Served(ChainRequest, why_not, self._messages),)

    def _messages(self, peer: OrgId, request: ChainRequest) -> Chunks:
        running = self.running.get((request.job, request.training_round))
        if running is None or running.data.links is None:
            raise BulkRefused(f"this member is not running the sums of round {request.training_round}")
        return running.data.links.serve(peer, request)

    async def run(self, step: Step, reported: Checkpoint | None) -> Checkpoint | WithheldCheckpoint:
        """Return the round's checkpoint once every member has stored its state. `reported` is a peer's report."""
        while True:
            keys, signer = await self._signer(step)
            chain = await self._chain(step, keys, signer)
            if reported is not None:
                # An honest member reports only after this member's confirmation, and answers no new attempt.
                if chain.stored is None or await self._checkpoint(step, chain.stored) != reported:
                    raise LeaveError("Another member has reported sums that this member never confirmed.", CORRUPT_RULE)
                return await self._outcome(step, reported)
            if (result := await self._run_chain(step, chain, keys)) is not None:
                step.running.data.note = None
                return await self._outcome(step, await self._checkpoint(step, result))

    async def _signer(self, step: Step) -> tuple[dict[OrgId, PublicKey], Signer]:
        """The participants' node keys, once this member can sign with its own."""
        while True:
            keys = self._keys_of(step.job)
            if self.keyring is not None and (signer := self.keyring.signer(keys[self.services.org])) is not None:
                return keys, signer
            step.running.data.note = f"{step.job.name} waits, because this member does not have its current node key."
            await asyncio.sleep(KEY_POLL_S)

    async def _run_chain(
        self, step: Step, chain: chained.Chain[State], keys: Mapping[OrgId, PublicKey]
    ) -> chained.Checkpoint | None:
        """Like `_drive`, on new links."""
        job, number, services = step.job, step.record.training_round, self.services
        peers = services.others(job.terms.participants)
        # Each report wakes the engine, which then checks its consent to every job.
        step = replace(step, watch=without_repeats(step.watch, services.clock))
        range_bytes = 4 * self._words_max(step) // len(keys)
        async with ChainLinks(job.id, number, peers, range_bytes, services.fetcher, services.entropy) as links:
            step.running.data.links = links
            self.on_serving()
            return await self._drive(step, chain, links, keys)

    def _words_max(self, step: Step) -> int:
        return step.job.length

    def _keys_of(self, job: JobView) -> dict[OrgId, PublicKey]:
        keys = self.node_keys()
        # A participant that has left the network has no key. The round reports it, which ends the job.
        return {org: keys.get(org, PublicKey(bytes(32))) for org in job.terms.participants}

    async def _chain(self, step: Step, keys: Mapping[OrgId, PublicKey], signer: Signer) -> chained.Chain[State]:
        job, record, services = step.job, step.record, self.services
        # Both read a query's study from the ledger, so nothing may be awaited between them.
        algorithm = services.algorithm(job)
        await services.releases.begin(job, record.training_round)
        assert isinstance(algorithm, Chainable), "`algorithm_of` rejects other chained jobs"
        step.running.data.algorithm = algorithm
        log = await self._log(step)
        base, _ = await self.models.base(step, None)
        setup = await self._setup(step, keys, base.state)
        if job.study is not None:
            assert job.has_keys, "`begin` has compared the query's terms with its study"
            assert isinstance(algorithm, Sealable), "a query runs `Statistics`"
            step.running.data.earlier_sums = algorithm.sums_in(base.state)
            setup = replace(setup, seal_secret=step.running.data.secret, checkpoint_after_ms=QUERY_CHECKPOINT_AFTER_MS)
        return chained.Chain(setup, base.state, log, signer, services.entropy)

    async def _log(self, step: Step) -> bytes:
        log = self.services.store.sums_log(step.job.id, step.record.training_round)
        if (records := await asyncio.to_thread(log.read)) is None:
            raise LeaveError(LOG_LOST, LOST_RULE)
        return records

    async def _setup(self, step: Step, keys: Mapping[OrgId, PublicKey], base: State) -> chained.Setup:
        """That of unsealed sums."""
        job, record, services = step.job, step.record, self.services
        secrets = {}
        if job.has_keys:
            key = await asyncio.to_thread(self.job_keys.private_key, job.id, job.key_of(services.org))
            step.running.data.secret = hmac.digest(key, b"lepton/chained/own secret", "sha256")
            secrets = {entry.org: shared_secret(key, entry.key) for entry in job.keys if entry.org != services.org}
        return chained.Setup(
            org=services.org,
            chain_id=self.chain_id,
            job=job.id,
            training_round=record.training_round,
            base=record.base,
            salt=digest("lepton/chained/salt", base.header),
            keys=keys,
            secrets=secrets,
            words_max=self._words_max(step),
            sums_max=min(CHAINED_SUMS_MAX, job.terms.rounds - job.sums),
        )

    async def _drive(
        self, step: Step, chain: chained.Chain[State], links: ChainLinks, keys: Mapping[OrgId, PublicKey]
    ) -> chained.Checkpoint | None:
        """Run until the round's result is confirmed. Returns None if a node key has changed."""
        outcomes, data, is_stopping = deque[chained.Input[State]]([Tick()]), step.running.data, False
        while True:
            if not is_stopping and _is_stopped_later(step):
                is_stopping = True
                outcomes.appendleft(chained.CheckpointWanted())
            data.awaited = () if outcomes else tuple(chain.waiting_for)
            input_ = outcomes.popleft() if outcomes else await links.receive()
            data.awaited = ()
            if isinstance(input_, chained.Connected | chained.Contributed) and self._keys_of(step.job) != keys:
                return None
            size = input_.words.nbytes * len(keys) if isinstance(input_, chained.Contributed) else 0
            effects = await to_thread_if_large(size, self._step, chain, input_)
            # The peers need not wait for this member's computation to get its messages.
            for effect in sorted(effects, key=lambda effect: isinstance(effect, chained.Contribute | chained.Advance)):
                if isinstance(effect, chained.Finished):
                    return effect.checkpoint
                if (outcome := await self._perform(step, links, effect)) is not None:
                    outcomes.append(outcome)

    def _step(self, chain: chained.Chain[State], input_: chained.Input[State]) -> list[chained.Effect[State]]:
        return chain.step(input_, now=self.services.clock.now())

    async def _perform(
        self, step: Step, links: ChainLinks, effect: chained.Effect[State]
    ) -> chained.Input[State] | None:
        job, number, services = step.job, step.record.training_round, self.services
        match effect:
            case chained.Send(peer, message):
                links.send(peer, message)
            case chained.Contribute(state, sums):
                words = await self._words(step, state, sums)
                return chained.Contributed(Integers(words).values(0, len(words)))
            case chained.Advance(state, total):
                return await asyncio.to_thread(_advance, step, state, total)
            case chained.WriteLog(offset, record):
                await asyncio.to_thread(services.store.sums_log(job.id, number).write, offset, record)
            case chained.Seal(sums, sealed):
                await services.releases.release_seal(job, step.running.data.earlier_sums + sums, sealed)
            case chained.Store(state):
                if state.ending is None:
                    await asyncio.to_thread(services.store.sums_log(job.id, number + 1).create)
                self.models.latest[job.id] = await asyncio.to_thread(self.models.write, job, number, state)
                if state.ending is not None:
                    await self.trainer.evaluate_result(step)
            case chained.Restarted():
                # Peers ignore the old attempt's messages. Dropping them would look like a relay's doing.
                pass
            case chained.PeerFault(peer, reason):
                links.reset(peer)
                note = f"{job.name} repeats its latest sums, because a message from {peer} was invalid: {reason}."
                if note != step.running.data.note:
                    services.log(note)
                step.running.data.note = note
            case chained.Failed(cause, reason):
                raise LeaveError(reason, _RULES[cause])
            case chained.Finished():
                raise AssertionError("`_drive` returns it")
            case _:
                assert_never(effect)
        return None

    async def _words(self, step: Step, state: State, sums: int) -> Int32s:
        """This member's words, which are the same in every attempt."""
        job, store = step.job, self.services.store
        place = job.id, step.record.training_round, sums
        is_private = job.privacy_cost is not None
        stored = await asyncio.to_thread(store.noisy_words, *place) if is_private else None
        site = self.trainer.permitted_site(step)
        if stored is not None:
            return np.frombuffer(stored, "<i4")
        if job.study is not None:
            label = b"lepton/chained/words" + digest_of(state)
            site = replace(site, seed=hmac.digest(step.running.data.secret, label, "sha256"))
        words = await _algorithm_of(step).words(state, site)
        if is_private:
            await asyncio.to_thread(store.write_noisy_words, *place, words.astype("<i4").tobytes())
        return words

    async def _checkpoint(self, step: Step, result: chained.Checkpoint) -> Checkpoint:
        job, number, model = step.job, step.record.training_round, result.state
        # Only the last state is a model file.
        is_final = await asyncio.to_thread(self.services.store.find_model, job.id, number, model) is not None
        if is_final:
            await self.services.releases.record_result(job, number, model)
        return Checkpoint(job.id, number, model, job.sums + result.sums, result.transcript, is_final)

    async def _outcome(self, step: Step, checkpoint: Checkpoint) -> Checkpoint | WithheldCheckpoint:
        job = step.job
        if job.study is None or not checkpoint.is_final:
            return checkpoint
        file = await asyncio.to_thread(self.services.store.model, job.id, checkpoint.training_round, checkpoint.model)
        if file is None:
            raise LeaveError("This member's result of the query is missing from its disk.", LOST_RULE)
        if _algorithm_of(step).open(file).ending is Ending.WITHHELD:
            return WithheldCheckpoint(checkpoint)
        return checkpoint


def _algorithm_of(step: Step) -> Chainable:
    assert step.running.data.algorithm is not None, "`_chain` sets it"
    return step.running.data.algorithm


def _advance(step: Step, state: State, total: Int32s) -> chained.Advanced[State]:
    """Blocking."""
    try:
        after = _algorithm_of(step).after_sum(state, step.record, total)
    except (LearnerError, RuleError) as error:
        raise LeaveError(str(error), SUM_RULE) from error
    return chained.Advanced(after, digest_of(after), after.ending is not None)


def digest_of(state: State) -> Digest:
    """The SHA-256 of a state's file."""
    hashed = hashlib.sha256(state.header)
    hashed.update(state.body)
    return Digest(hashed.digest())


def _is_stopped_later(step: Step) -> bool:
    """Whether the job was stopped during this round. Members learn that at different sums, so the next one ends it."""
    stops_after = (step.job if step.running.view is None else step.running.view.job).stops_after
    return stops_after is not None and stops_after > step.record.training_round
