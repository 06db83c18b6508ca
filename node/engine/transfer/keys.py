"""Fetches the encryption keys of data sets that others sealed to this member, as soon as they are on the ledger.

A later fetch then works without the owner, if others keep copies. The keys stay sealed to this member's data key on
disk.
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
"""An owner that did not give a key is asked again after this."""


class Keys:
    """What was sealed to one member."""

    def __init__(self, org: OrgId, state: StateReader, clock: Clock, fetcher: Fetcher, envelopes: Envelopes) -> None:
        self._org = org
        self._state = state
        self._clock = clock
        self._fetcher = fetcher
        self._envelopes = envelopes
        self._here: set[tuple[Digest, int]] = set()
        """Of those that the ledger names; bounded by them, as the next."""
        self._tried: dict[tuple[Digest, int], int] = {}

    def lacking(self) -> list[tuple[tuple[Digest, int], str]]:
        """Bases with versions whose keys are to be got now, and the data set of each."""
        now_ms = self._clock.now().mono_ms
        self._tried = {key: until for key, until in self._tried.items() if until > now_ms}
        named = list(store.unfetched(view(self._state, access.NAME), self._org))
        self._here.intersection_update(named)
        lacking = [key for key in named if key not in self._here and key not in self._tried]
        bases = [access.basis(self._state, basis_id) for basis_id, _ in lacking]
        return [(key, found.data) for key, found in zip(lacking, bases, strict=True) if found is not None]

    async def get(self, basis_id: Digest, number: int) -> None:
        """Get one from its owner, where that gives it now. Raises `OSError`."""
        self._tried[basis_id, number] = self._clock.now().mono_ms + RETRY_MS
        sealed = store.sealed(view(self._state, access.NAME), basis_id, number)
        found = access.basis(self._state, basis_id)
        if sealed is None or found is None or not self._may_have(found, number):
            return
        if await asyncio.to_thread(self.kept, basis_id, number, sealed.envelope) is None:
            raw = await ask_envelope(
                self._fetcher, access.owner_of(found), KeyRequest(basis_id, number), sealed.envelope
            )
            if raw is None:
                return
            await asyncio.to_thread(self._envelopes.keep, basis_id, number, raw)
        self._here.add((basis_id, number))

    def skip(self, basis_id: Digest, number: int) -> None:
        """Stop getting this key in advance; a fetch still asks for it."""
        self._here.add((basis_id, number))

    def kept(self, basis_id: Digest, number: int, envelope: Digest) -> bytes | None:
        """The envelope of this digest, if it is here. Blocking. Raises `OSError`."""
        raw = self._envelopes.get(basis_id, number)
        return raw if raw is not None and is_envelope(raw, envelope) else None

    def forget(self, basis_id: Digest, number: int) -> None:
        """It is not needed any more. Blocking. Raises `OSError`."""
        self._envelopes.forget(basis_id, number)

    def _may_have(self, found: access.Basis, number: int) -> bool:
        """Whether the owner would give it: a basis stands, and who may have the chunks gets the key when it fetches."""
        time_ms = later_ms(self._state, self._clock.now().wall_ms)
        if access.refusal_of_release(self._state, found, time_ms=time_ms) is not None:
            return False
        return not replicas.may_have_chunks(self._state, found.data, number, self._org)


async def ask_envelope(
    fetcher: Fetcher, owner: OrgId, request: EnvelopeRequest | KeyRequest, wanted: Digest
) -> bytes | None:
    """The envelope of this digest, if its owner gives it now. A relay may send false data."""
    async with aclosing(fetcher.answers([owner], request, ENVELOPE_BYTES_MAX)) as answers:
        async for _, answer in answers:
            if is_envelope(answer, wanted):
                return answer
    return None
