"""Which members get data sets, keys and copies from this one, by the ledger.

The rule holds for every chunk, so that a revocation or expiry ends an answer at once, also at members that keep copies.
Everything is encrypted: members that keep data learn only its size.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any, assert_never

from node.base.codec import encode
from node.base.crypto import seal
from node.base.ports import BulkRefused, Clock, StateReader
from node.base.types import Digest, OrgId, PublicKey, data_owner
from node.core.transfer import RUN_CHUNKS_MAX
from node.edge.vault import Copies, sealed_bytes_max
from node.edge.vault.records import to_bytes
from node.engine.exchange import Chunks, Served
from node.engine.transfer.library import Library, StoredVersion
from node.engine.transfer.requests import (
    ChunksRequest,
    Claim,
    DigestsRequest,
    EnvelopeRequest,
    Fetching,
    Keeping,
    KeyRequest,
    RecordRequest,
)
from node.engine.transfer.sealing import DataKeyOf, Sealing
from node.ledger.contracts import access, membership, replicas, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.contract import view
from node.ledger.contracts.sharing import DataSet
from node.ledger.system import head, later_ms, parameters

RECORDS_MAX = 16
"""Limit of this member's sealed records in memory."""
OWN_RECORD_LABEL = b"lepton/record of a copy\x00"


class Server:
    """Answers requests of other members."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        clock: Clock,
        library: Library,
        copies: Copies,
        sealing: Sealing,
        data_key_of: DataKeyOf,
        is_behind: Callable[[], bool],
    ) -> None:
        """`is_behind()` tells whether this member's chain is known to be behind."""
        self._org = org
        self._state = state
        self._clock = clock
        self._library = library
        self._copies = copies
        self._sealing = sealing
        self._data_key_of = data_key_of
        self._is_behind = is_behind
        self._records: dict[tuple[PublicKey, bytes, bytes], bytes] = {}
        """This member's records, sealed."""

    def served(self) -> Iterable[Served[Any]]:
        """What peers may ask for."""
        return (
            Served(EnvelopeRequest, lambda asker, asked: self._why_not(asker, Fetching(asked.fetch)), self._envelope),
            Served(KeyRequest, self._why_no_key, self._key),
            Served(
                RecordRequest,
                lambda asker, asked: self._why_not(asker, Keeping(asked.data, asked.version)),
                self._record,
            ),
            Served(DigestsRequest, lambda asker, asked: self._why_not(asker, asked.claim), self._digests),
            Served(ChunksRequest, lambda asker, asked: self._why_not(asker, asked.claim), self._chunks),
        )

    # The rules

    def _why_not(self, asker: OrgId, claim: Claim) -> str | None:
        """Why the ledger does not allow the asker to have this version now."""
        if (why := self._why_no_member(asker)) is not None:
            return why
        match claim:
            case Fetching(fetch):
                found = store.fetch(view(self._state, access.NAME), fetch)
                why = access.why_not_served(self._state, fetch, asker, time_ms=self._time_ms())
                if why is not None or found is None:
                    return why or "there is no such fetch"
                owner = data_owner(found.data)
                if owner is None or not self._is_member(owner):
                    # The owner can no longer revoke anything, so its data is not served.
                    return f"{owner}, whose data it is, is no member of this network now"
                return None
            case Keeping(data, version):
                return replicas.why_not_copied(self._state, data, version, asker)
            case _:
                assert_never(claim)

    def _why_no_key(self, asker: OrgId, asked: KeyRequest) -> str | None:
        if (why := self._why_no_member(asker)) is not None:
            return why
        found = access.basis(self._state, asked.basis)
        if found is None or found.recipient != asker or data_owner(found.data) != self._org:
            return f"{self._org} has sealed nothing to {asker} on such a basis"
        if (refusal := access.refusal_of_release(self._state, found, time_ms=self._time_ms())) is not None:
            return refusal.reason
        if replicas.may_have_chunks(self._state, found.data, asked.version, asker):
            # With the key it would have the data without a fetch on the ledger.
            return "who keeps a copy, or did, gets the key when it fetches, not before"
        return None

    def _why_no_member(self, asker: OrgId) -> str | None:
        """No link lets another one in, but a relay may ask for it: its grants stand until somebody revokes them.

        Of who was removed or revoked while this member was away, its ledger does not know before it has caught up.
        """
        if self._is_behind() and self._was_away():
            return "this member was away and does not know yet what was revoked meanwhile: ask again"
        return None if self._is_member(asker) else f"{asker} is no member of this network"

    def _was_away(self) -> bool:
        """Whether the last block is so old that a healthy network must have made newer ones."""
        age_ms = self._clock.now().wall_ms - head(self._state).time_ms
        return age_ms > 2 * parameters(self._state).heartbeat_ms

    def _is_member(self, org: OrgId) -> bool:
        return membership.may_connect(view(self._state, membership.NAME), org)

    def _time_ms(self) -> int:
        return later_ms(self._state, self._clock.now().wall_ms)

    # The answers

    async def _envelope(self, asker: OrgId, asked: EnvelopeRequest) -> Chunks:
        found = store.fetch(view(self._state, access.NAME), asked.fetch)
        assert found is not None, "what is allowed is on the ledger"
        if data_owner(found.data) != self._org:
            raise BulkRefused(f"only {data_owner(found.data)} has the envelope")
        yield await self._sealed(found.basis, found.version)

    async def _key(self, asker: OrgId, asked: KeyRequest) -> Chunks:
        yield await self._sealed(asked.basis, asked.version)

    async def _sealed(self, basis: Digest, version: int) -> bytes:
        envelope = await self._sealing.envelope(basis, version)
        if envelope is None:
            raise BulkRefused("the key is not sealed yet")
        return envelope

    async def _record(self, asker: OrgId, asked: RecordRequest) -> Chunks:
        if data_owner(asked.data) != self._org:
            copy = await asyncio.to_thread(self._copies.get, asked.data, asked.version)
            if copy is None:
                raise BulkRefused("this member has no such copy")
            yield copy.record
            return
        version = await asyncio.to_thread(self._library.own, asked.data, self._registered(asked.data, asked.version))
        key = self._data_key_of(self._org)
        if version is None or key is None:
            raise BulkRefused("this version is not in the vault of its owner")
        yield await self._sealed_record(key, to_bytes(version), record_info(asked.data, asked.version))

    async def _sealed_record(self, key: PublicKey, record: bytes, info: bytes) -> bytes:
        """Seal each record once and keep the bytes: a receiver compares the answers of several relays."""
        at = (key, record, info)
        if at not in self._records:
            sealed = await asyncio.to_thread(seal, key, record, info)
            self._records.setdefault(at, sealed)
        found = self._records[at]
        while len(self._records) > RECORDS_MAX:
            del self._records[next(iter(self._records))]
        return found

    async def _digests(self, asker: OrgId, asked: DigestsRequest) -> Chunks:
        kept = await self._kept(asked.claim)
        yield b"".join(kept.digests)

    async def _chunks(self, asker: OrgId, asked: ChunksRequest) -> Chunks:
        kept = await self._kept(asked.claim)
        if not 0 <= asked.start < asked.stop <= min(len(kept.digests), asked.start + RUN_CHUNKS_MAX):
            raise BulkRefused(
                f"the version has {len(kept.digests)} chunks, of which {RUN_CHUNKS_MAX} at most are given at a time"
            )
        for index in range(asked.start, asked.stop):
            try:
                yield await asyncio.to_thread(kept.place.get, kept.digests[index], sealed_bytes_max(index))
            except FileNotFoundError:
                raise BulkRefused(f"chunk {index} is missing here") from None

    async def _kept(self, claim: Claim) -> StoredVersion:
        data, number = self._wanted(claim)
        kept = await asyncio.to_thread(self._library.kept, data, self._registered(data, number))
        if kept is None:
            raise BulkRefused(f"this member does not hold version {number} of {data}")
        return kept

    def _wanted(self, claim: Claim) -> tuple[str, int]:
        """The data set and version."""
        if isinstance(claim, Keeping):
            return claim.data, claim.version
        found = store.fetch(view(self._state, access.NAME), claim.fetch)
        assert found is not None, "what is allowed is on the ledger"
        return found.data, found.version

    def _registered(self, data: str, number: int) -> DataSet:
        found = sharing.version(view(self._state, sharing.NAME), data, number)
        if found is None:
            raise BulkRefused(f"the ledger has no version {number} of {data}")
        return found


def record_info(data: str, version: int) -> bytes:
    """What the owner's record of a copy is sealed for."""
    return OWN_RECORD_LABEL + encode(Keeping(data, version))
