"""Prefetches the dataset keys that owners have encrypted for this member, as soon as the ledger lists them.

A later download then works without the owner, provided that other members store copies. On disk, the keys stay
encrypted to this member's data key.
"""

import asyncio
from contextlib import aclosing

from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId
from node.base.types.envelopes import ENVELOPE_BYTES_MAX
from node.edge.vault import Envelopes
from node.engine.exchange import Fetcher
from node.engine.transfer.requests import EnvelopeRequest, KeyRequest
from node.engine.transfer.sealing import is_envelope
from node.ledger.contracts import access, replicas
from node.ledger.contracts.access import store
from node.ledger.contracts.contract import view
from node.ledger.system import later_ms

RETRY_MS = 10_000
"""The delay before retrying an owner that did not deliver a key."""


class Keys:
    """The keys sealed to one member."""

    def __init__(self, org: OrgId, state: StateReader, clock: Clock, fetcher: Fetcher, envelopes: Envelopes) -> None:
        self._org = org
        self._state = state
        self._clock = clock
        self._fetcher = fetcher
        self._envelopes = envelopes
        self._done: set[tuple[Digest, int]] = set()
        """Keys that need no further request. Like `_retry_at_ms`, bounded by the keys listed on the ledger."""
        self._retry_at_ms: dict[tuple[Digest, int], int] = {}

    def missing(self) -> list[tuple[tuple[Digest, int], str]]:
        """The (basis, version) pairs whose keys should be fetched now, each with its dataset."""
        now_ms = self._clock.now().mono_ms
        self._retry_at_ms = {key: until for key, until in self._retry_at_ms.items() if until > now_ms}
        listed = list(store.unfetched(view(self._state, access.NAME), self._org))
        self._done.intersection_update(listed)
        missing = [key for key in listed if key not in self._done and key not in self._retry_at_ms]
        bases = [access.basis(self._state, basis_id) for basis_id, _ in missing]
        return [(key, basis.data) for key, basis in zip(missing, bases, strict=True) if basis is not None]

    async def get(self, basis_id: Digest, number: int) -> None:
        """Try once to fetch a key from its owner. Raises `OSError`."""
        self._retry_at_ms[basis_id, number] = self._clock.now().mono_ms + RETRY_MS
        sealed = store.sealed(view(self._state, access.NAME), basis_id, number)
        basis = access.basis(self._state, basis_id)
        if sealed is None or basis is None or not self._is_authorized(basis, number):
            return
        if await asyncio.to_thread(self.find, basis_id, number, sealed.envelope) is None:
            raw = await ask_envelope(
                self._fetcher, access.owner_of(basis), KeyRequest(basis_id, number), sealed.envelope
            )
            if raw is None:
                return
            await asyncio.to_thread(self._envelopes.keep, basis_id, number, raw)
        self._done.add((basis_id, number))

    def skip(self, basis_id: Digest, number: int) -> None:
        """Stop prefetching this key. A download still requests it."""
        self._done.add((basis_id, number))

    def find(self, basis_id: Digest, number: int, envelope: Digest) -> bytes | None:
        """The stored envelope with this digest, or None. Blocking. Raises `OSError`."""
        raw = self._envelopes.get(basis_id, number)
        return raw if raw is not None and is_envelope(raw, envelope) else None

    def forget(self, basis_id: Digest, number: int) -> None:
        """Delete a stored envelope. Blocking. Raises `OSError`."""
        self._envelopes.forget(basis_id, number)

    def _is_authorized(self, basis: access.Basis, number: int) -> bool:
        """Whether the owner would serve the key now. A holder of the chunks gets it only with a fetch on the ledger."""
        time_ms = later_ms(self._state, self._clock.now().wall_ms)
        if access.download_refusal(self._state, basis, time_ms=time_ms) is not None:
            return False
        return not replicas.may_have_chunks(self._state, basis.data, number, self._org)


async def ask_envelope(
    fetcher: Fetcher, owner: OrgId, request: EnvelopeRequest | KeyRequest, wanted: Digest
) -> bytes | None:
    """Fetch the envelope with this digest from its owner, or return None. Relayed responses may be corrupt."""
    async with aclosing(fetcher.answers([owner], request, ENVELOPE_BYTES_MAX)) as responses:
        async for _, response in responses:
            if is_envelope(response, wanted):
                return response
    return None
