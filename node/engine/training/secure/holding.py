"""The shares that this member deals and holds in a round. They are always checked against the ledger's roots."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from node.base.codec import DecodeError, decode, encode
from node.base.crypto import digest
from node.base.ml.ports import LearnerError
from node.base.ports import BadChunk
from node.base.shielding import shielded
from node.base.types import OrgId
from node.core.averaging.sum.shares import (
    Dealing,
    DealtShares,
    RevealedShares,
    SecureRound,
    Seeds,
    derive_seeds,
    reveal,
    share_table,
    verify_dealt,
)
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.round_data import HeldShares, RevealResponse, RoundData
from node.engine.training.secure.keys import JobKeyStore
from node.engine.training.secure.pieces import Revealed
from node.ledger.contracts.training import JobView, TrainingRound


def round_without_format(job: JobView, record: TrainingRound) -> SecureRound:
    """For the secrets that precede the format. With a minimum of m contributors, m - 1 shares reconstruct a seed."""
    return SecureRound(job.id, record.training_round, record.base, job.terms.participants, job.terms.minimum - 1)


def secure_round(job: JobView, record: TrainingRound) -> SecureRound:
    """The public parameters that bind the seeds and shares of the round's updates. Raises `LearnerError`."""
    return replace(round_without_format(job, record), format=format_digest(job, record))


def format_digest(job: JobView, record: TrainingRound) -> bytes:
    """With the base model, this fixes each leaf's width and gain. Empty without measures. Raises `LearnerError`."""
    if not job.is_measured(record.training_round):
        return b""
    levels = job.levels_in(record.training_round)
    if levels is None:
        raise LearnerError(f"The ledger has no format for round {record.training_round}.")
    return digest("lepton/rotated leaves/1", encode(job.aggregation.bits), encode(job.leaf_values), levels)


class Holdings:
    """One member's shares, in memory while their round runs and on disk until it closes."""

    def __init__(self, org: OrgId, keys: JobKeyStore, store: TrainingFiles) -> None:
        self._org = org
        self._keys = keys
        self._store = store

    def own_seeds(self, job: JobView, record: TrainingRound, seed: bytes) -> Seeds:
        """This member's seeds for the update with the secret `seed`. Blocking. Raises `LearnerError`, `OSError`."""
        private_key = self._keys.private_key(job.id, job.key_of(self._org))
        public_keys = {entry.org: entry.key for entry in job.keys}
        return derive_seeds(secure_round(job, record), self._org, seed, private_key, public_keys)

    def deal(self, job: JobView, record: TrainingRound, seed: bytes) -> Dealing:
        """Split this member's seeds. Blocking. Raises `LearnerError`, `OSError`."""
        round_ = secure_round(job, record)
        return Dealing(round_, self._org, share_table(round_, self.own_seeds(job, record, seed), seed))

    async def committed(self, job: JobView, record: TrainingRound, data: RoundData) -> Dealing | None:
        """The dealing to which this member committed, derived again after a restart; None if it is lost."""
        if data.dealing is None and (own := await data.own()) is not None:
            with suppress(LearnerError, OSError):
                data.dealing = await asyncio.to_thread(self.deal, job, record, own.seed)
        is_committed = data.dealing is not None and data.dealing.root == job.share_root(data.training_round, self._org)
        return data.dealing if is_committed else None

    async def keep(self, job: JobView, data: RoundData, dealer: OrgId, dealt: DealtShares) -> None:
        """Store verified shares durably. Raises `OSError`."""
        await asyncio.to_thread(self._store.write_sealed, _file_name(job, data.training_round, dealer), encode(dealt))
        data.shares[dealer] = dealt

    async def held(self, job: JobView, record: TrainingRound, data: RoundData, dealer: OrgId) -> DealtShares | None:
        """This member's shares of a dealer's seeds; None if it has none. Raises `OSError`."""
        if dealer == self._org:
            dealing = await self.committed(job, record, data)
            return None if dealing is None else dealing.shares_for(self._org)
        if dealer not in data.shares and (dealt := await asyncio.to_thread(self._read, job, record, dealer)):
            data.shares[dealer] = dealt
        return data.shares.get(dealer)

    async def revealed(self, job: JobView, record: TrainingRound, data: RoundData) -> tuple[RevealedShares, ...]:
        """The shares that this member reveals. The contributors in `record` must be final. Raises `OSError`."""
        return (await self.response(job, record, data)).dealers

    async def response(self, job: JobView, record: TrainingRound, data: RoundData) -> RevealResponse:
        """Like `revealed`, with the encoding. It takes 2n² hashes, so it is computed once, on a worker thread."""
        if self._org in record.candidates and (data.own_input is None or data.own_input.is_withheld):
            # The sum contains an update that this member's egress policy forbids, or may forbid.
            return RevealResponse()
        dealt = {}
        for dealer in record.candidates:
            if (shares := await self.held(job, record, data, dealer)) is not None:
                dealt[dealer] = shares
        held = HeldShares(secure_round(job, record), record.candidates, dealt)
        if data.reveal is None or data.reveal[0] != held:
            data.reveal = held, asyncio.get_running_loop().run_in_executor(None, _respond, held)
        _, response = data.reveal
        # A peer cancels its request once it has enough shares, but the others still wait for this one.
        return await shielded(response)

    def _read(self, job: JobView, record: TrainingRound, dealer: OrgId) -> DealtShares | None:
        content = self._store.read_sealed(_file_name(job, record.training_round, dealer))
        root = job.share_root(record.training_round, dealer)
        if content is None or root is None:
            return None
        try:
            dealt = decode(DealtShares, content)
            verify_dealt(secure_round(job, record), dealer, self._org, root, dealt)
        except DecodeError, BadChunk:
            return None
        return dealt


def _respond(held: HeldShares) -> RevealResponse:
    dealers = tuple(reveal(held.round, held.contributors, dealer, dealt) for dealer, dealt in held.dealt.items())
    return RevealResponse(dealers, encode(Revealed(dealers)))


def _file_name(job: JobView, training_round: int, dealer: OrgId) -> str:
    return input_name(job.id, training_round, f"shares-{job.terms.participants.index(dealer)}")
