"""Serves datasets, keys and copies to the members that the ledger authorizes. The daemon adds the owner's gate.

Access is checked for every chunk, so a revocation or expiry ends a response immediately, also at members that store
copies. All data is encrypted: those members learn only its size.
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
    RecordRequest,
)
from node.engine.transfer.sealing import DataKeyOf, Sealing
from node.ledger.contracts import access, membership, replicas, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.contract import view
from node.ledger.contracts.sharing import DataSet
from node.ledger.system import head, later_ms, parameters

RECORDS_MAX = 16
"""The maximum number of cached sealed records."""
OWN_RECORD_LABEL = b"lepton/record of a copy\x00"


class Server:
    """Serves other members' transfer requests."""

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
        """`is_behind()` returns whether this member's chain is known to be behind."""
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
        """The request types that this member serves."""
        return (
            Served(
                EnvelopeRequest, lambda asker, request: self._why_not(asker, Fetching(request.fetch)), self._envelope
            ),
            Served(
                RecordRequest,
                lambda asker, request: self._why_not(asker, Keeping(request.data, request.version)),
                self._record,
            ),
            Served(DigestsRequest, lambda asker, request: self._why_not(asker, request.claim), self._digests),
            Served(ChunksRequest, lambda asker, request: self._why_not(asker, request.claim), self._chunks),
        )

    # Access checks

    def _why_not(self, asker: OrgId, claim: Claim) -> str | None:
        """Why the ledger does not allow the asker to have this version now."""
        if (why := self._why_no_member(asker)) is not None:
            return why
        match claim:
            case Fetching(fetch):
                fetched = store.fetch(view(self._state, access.NAME), fetch)
                why = access.why_not_served(self._state, fetch, asker, time_ms=self._time_ms())
                if why is not None or fetched is None:
                    return why or "the ledger has no such fetch transaction"
                owner = data_owner(fetched.data)
                if owner is None or not self._is_member(owner):
                    # The owner can no longer revoke anything, so its data is not served.
                    return f"the data's owner {owner} is no longer a member of this network"
                return None
            case Keeping(data, version):
                return replicas.why_not_copied(self._state, data, version, asker)
            case _:
                assert_never(claim)

    def _why_no_member(self, asker: OrgId) -> str | None:
        """Refuse non-members, and everyone while this member is catching up after downtime.

        A removed member cannot connect, but it could ask through a relay, and its grants remain until they are revoked.
        Until this member has caught up, it doesn't know about removals and revocations that it missed.
        """
        if self._is_behind() and self._was_offline():
            return "this member was offline and has not caught up with revocations yet: try again later"
        return None if self._is_member(asker) else f"{asker} is not a member of this network"

    def _was_offline(self) -> bool:
        """Whether the last block is so old that a healthy network must have made newer ones."""
        age_ms = self._clock.now().wall_ms - head(self._state).time_ms
        return age_ms > 2 * parameters(self._state).heartbeat_ms

    def _is_member(self, org: OrgId) -> bool:
        return membership.may_connect(view(self._state, membership.NAME), org)

    def _time_ms(self) -> int:
        return later_ms(self._state, self._clock.now().wall_ms)

    # Responses

    async def _envelope(self, asker: OrgId, request: EnvelopeRequest) -> Chunks:
        fetched = store.fetch(view(self._state, access.NAME), request.fetch)
        assert fetched is not None, "the access check found the fetch"
        if data_owner(fetched.data) != self._org:
            raise BulkRefused(f"only the owner, {data_owner(fetched.data)}, serves the dataset's key")
        envelope = await self._sealing.envelope(fetched.basis, fetched.version)
        if envelope is None:
            raise BulkRefused("the owner has not yet encrypted the dataset's key for this recipient: try again later")
        yield envelope

    async def _record(self, asker: OrgId, request: RecordRequest) -> Chunks:
        if data_owner(request.data) != self._org:
            copy = await asyncio.to_thread(self._copies.get, request.data, request.version)
            if copy is None:
                raise BulkRefused(f"this member has no copy of version {request.version} of {request.data}")
            yield copy.record
            return
        version = await asyncio.to_thread(
            self._library.own, request.data, self._registered(request.data, request.version)
        )
        key = self._data_key_of(self._org)
        if version is None or key is None:
            raise BulkRefused(f"version {request.version} of {request.data} is not in its owner's vault")
        yield await self._sealed_record(key, to_bytes(version), record_info(request.data, request.version))

    async def _sealed_record(self, key: PublicKey, record: bytes, info: bytes) -> bytes:
        """Seal each record once and keep the bytes: a receiver compares the responses of several relays."""
        cache_key = (key, record, info)
        if cache_key not in self._records:
            sealed = await asyncio.to_thread(seal, key, record, info)
            self._records.setdefault(cache_key, sealed)
        cached = self._records[cache_key]
        while len(self._records) > RECORDS_MAX:
            del self._records[next(iter(self._records))]
        return cached

    async def _digests(self, asker: OrgId, request: DigestsRequest) -> Chunks:
        stored = await self._stored_version(request.claim)
        yield b"".join(stored.digests)

    async def _chunks(self, asker: OrgId, request: ChunksRequest) -> Chunks:
        claimed = self._claimed_chunks(request.claim)
        stored = await self._stored_version(request.claim)
        if not 0 <= request.start < request.stop <= min(len(stored.digests), request.start + RUN_CHUNKS_MAX):
            raise BulkRefused(
                f"the version has {len(stored.digests)} chunks; request at most {RUN_CHUNKS_MAX} of them at a time"
            )
        for index in range(request.start, request.stop):
            try:
                chunk = await asyncio.to_thread(stored.place.get, stored.digests[index], sealed_bytes_max(index))
            except FileNotFoundError:
                raise BulkRefused(f"chunk {index} is missing from this member's storage") from None
            # The access check reads the ledger again, so the claim must still be about these chunks.
            if self._claimed_chunks(request.claim) != claimed:
                raise BulkRefused("the ledger's record of the fetch has changed")
            yield chunk

    async def _stored_version(self, claim: Claim) -> StoredVersion:
        data, number = self._claimed_version(claim)
        stored = await asyncio.to_thread(self._library.find, data, self._registered(data, number))
        if stored is None:
            raise BulkRefused(f"this member does not hold version {number} of {data}")
        return stored

    def _claimed_chunks(self, claim: Claim) -> tuple[str, Digest]:
        """The dataset and fingerprint that a claim refers to."""
        data, number = self._claimed_version(claim)
        return data, self._registered(data, number).commitment

    def _claimed_version(self, claim: Claim) -> tuple[str, int]:
        """The dataset and version that a claim refers to."""
        if isinstance(claim, Keeping):
            return claim.data, claim.version
        fetched = store.fetch(view(self._state, access.NAME), claim.fetch)
        assert fetched is not None, "the access check found the fetch"
        return fetched.data, fetched.version

    def _registered(self, data: str, number: int) -> DataSet:
        registered = sharing.version(view(self._state, sharing.NAME), data, number)
        if registered is None:
            raise BulkRefused(f"the ledger has no version {number} of {data}")
        return registered


def record_info(data: str, version: int) -> bytes:
    """The encryption context of the owner's record of a copy."""
    return OWN_RECORD_LABEL + encode(Keeping(data, version))
