"""Fetches a data set from other members into the vault's `received` area.

After a restart it continues at the missing chunks. If the right to the data ends, or the owner's key is invalid, the
fetch stops and its files are deleted.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace

from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId, data_owner
from node.base.types.envelopes import (
    EnvelopeRefused,
    VersionKey,
    envelope_digest,
    open_version_key,
    read_envelope,
)
from node.edge.vault import (
    ChunkPlace,
    Column,
    Download,
    Downloads,
    Received,
    Vault,
    Version,
    VersionDamaged,
    chunks_root,
)
from node.edge.vault.chunks import split_digests
from node.engine.exchange import CorruptSources, Fetcher
from node.engine.transfer.failures import isolated
from node.engine.transfer.keys import Keys, ask_envelope
from node.engine.transfer.requests import Claim, DigestsRequest, EnvelopeRequest, Fetching
from node.engine.transfer.sealing import binding_of
from node.engine.transfer.target import Goal, to_the_end
from node.ledger.contracts import access, replicas, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.contract import view
from node.ledger.contracts.sharing import DataSet
from node.ledger.system import later_ms

CHUNKS_MAX = 1 << 20
"""Limit for one version: two terabytes."""
CHUNK_BYTES_MIN = 256 << 10
"""All released programs made larger chunks, except the last one and the manifest."""
PAUSE_S = 0.5
"""Pause before sources are asked again."""


class Stopped(Exception):
    """The fetch can never succeed; the text says why."""


@dataclass(slots=True)
class FetchStatus:
    """The state of one fetch, for the operator."""

    arrival: Download
    state: str = "waiting"
    doing: str = ""
    goal: Goal | None = None


class VersionFetcher:
    """Fetches for one member."""

    def __init__(
        self,
        org: OrgId,
        chain: Digest,
        state: StateReader,
        clock: Clock,
        fetcher: Fetcher,
        arrivals: Downloads,
        keys: Keys,
        vault: Callable[[], Vault],
        data_private_keys: Callable[[], Sequence[bytes]],
        changed: Callable[[], Awaitable[None]],
    ) -> None:
        """`changed()` returns after the next block, or a little later."""
        self._org = org
        self._chain = chain
        self._state = state
        self._clock = clock
        self._fetcher = fetcher
        self._arrivals = arrivals
        self._keys = keys
        self._vault = vault
        self._data_private_keys = data_private_keys
        self._changed = changed

    def why_not(self, fetch: Digest) -> str | None:
        """Why the ledger does not allow this member to have the data now; None if it does."""
        time_ms = later_ms(self._state, self._clock.now().wall_ms)
        return access.why_not_served(self._state, fetch, self._org, time_ms=time_ms)

    async def run(self, progress: FetchStatus) -> None:
        """Fetch the version into the vault. Raises `OSError`, and `Stopped` if that can never succeed."""
        work = asyncio.ensure_future(self._fetch(progress))
        try:
            while not work.done():
                if (why := self.why_not(progress.arrival.fetch)) is not None:
                    raise Stopped(why)
                change = asyncio.ensure_future(self._changed())
                await asyncio.wait((work, change), return_when=asyncio.FIRST_COMPLETED)
                change.cancel()
            await work
        except CorruptSources as error:
            raise Stopped(str(error)) from error
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)

    def discard(self, arrival: Download, why: str) -> None:
        """Delete everything but the reason. Blocking. Raises `OSError`."""
        self._arrivals.keep(replace(arrival, stopped=why, envelope=b""))
        # If another version's record is damaged, nobody knows which chunks it needs. `tidy` tries again later.
        with suppress(VersionDamaged):
            self._vault().delete_received(self._arrivals.digests(arrival.fetch))
            self._arrivals.forget_digests(arrival.fetch)
        self._keys.forget(arrival.basis, arrival.version)

    def tidy(self) -> None:
        """Finish deletions that were interrupted. Blocking. Raises `OSError`."""
        for arrival in self._arrivals.all():
            if arrival.stopped:
                with isolated(f"deleting version {arrival.version} of {arrival.data}"):
                    self.discard(arrival, arrival.stopped)

    async def _fetch(self, progress: FetchStatus) -> None:
        arrival = progress.arrival
        registered = sharing.version(view(self._state, sharing.NAME), arrival.data, arrival.version)
        if registered is None or registered.description is None:
            raise Stopped(f"the ledger does not describe version {arrival.version} of {arrival.data}: nothing to fetch")
        content = await self._key(progress)
        if not 0 < content.chunks <= CHUNKS_MAX:
            raise Stopped(f"the version has {content.chunks} chunks, {CHUNKS_MAX} at most are fetched")
        size = registered.description.plain_bytes
        # The operator agreed to this size. Without a limit, chunks could fill the disk that the ledger needs.
        if content.chunks > 2 + size // CHUNK_BYTES_MIN:
            raise Stopped(f"{registered.owner} describes {size} bytes, and sealed the key of {content.chunks} chunks")
        digests = await asyncio.to_thread(self._arrivals.digests, arrival.fetch)
        if not digests:
            progress.doing = "asking for the list of chunks"
            digests = await self._digests(arrival, registered, content)
            await asyncio.to_thread(self._arrivals.keep_digests, arrival.fetch, digests)
        place = ChunkPlace(self._vault().received_place)
        progress.doing = "looking for what is here"
        goal = Goal(Fetching(arrival.fetch), digests, place, lambda: self._holders(arrival))
        await goal.look()
        progress.state, progress.doing, progress.goal = "fetching", "", goal
        await self._fetcher.fetch(goal.search)
        progress.doing = "waiting for the disk"
        # Do not interrupt this: a record would stay without its chunks. A revocation is handled afterwards.
        await to_the_end(self._keep, arrival, registered, content, digests, place)

    def _holders(self, arrival: Download) -> list[OrgId]:
        return holders(self._state, arrival.data, arrival.version)

    async def _key(self, progress: FetchStatus) -> VersionKey:
        """The encryption key, from the envelope whose digest is on the ledger."""
        while True:
            arrival = progress.arrival
            found = access.basis(self._state, arrival.basis)
            assert found is not None, "a fetch stands on a basis"
            sealed = store.sealed(view(self._state, access.NAME), arrival.basis, arrival.version)
            owner = data_owner(arrival.data)
            assert owner is not None, "the ledger knows no other names"
            if sealed is None:
                progress.doing = f"waiting for {owner} to seal the key"
                await self._changed()
                continue
            kept = await asyncio.to_thread(self._keys.kept, arrival.basis, arrival.version, sealed.envelope)
            raw = arrival.envelope or kept or await self._envelope(progress, owner, sealed.envelope)
            if raw is None:
                await asyncio.sleep(PAUSE_S)
                continue
            try:
                envelope = read_envelope(raw)
                if envelope_digest(envelope) != sealed.envelope:
                    progress.arrival = replace(arrival, envelope=b"")
                    await asyncio.sleep(PAUSE_S)
                    continue
                wanted = binding_of(self._chain, found, arrival.version)
                content = open_version_key(self._data_private_keys(), envelope, wanted)
            except EnvelopeRefused as error:
                raise Stopped(f"{owner} sealed a key that cannot be used: {error}") from error
            if not arrival.envelope:
                progress.arrival = replace(arrival, envelope=raw)
                await asyncio.to_thread(self._arrivals.keep, progress.arrival)
            return content

    async def _envelope(self, progress: FetchStatus, owner: OrgId, wanted: Digest) -> bytes | None:
        progress.doing = f"asking {owner} for the key"
        return await ask_envelope(self._fetcher, owner, EnvelopeRequest(progress.arrival.fetch), wanted)

    async def _digests(self, arrival: Download, registered: DataSet, content: VersionKey) -> tuple[Digest, ...]:
        """The digests of the chunks, checked against the ledger."""
        if content.digests:
            if chunks_root(list(content.digests)) != registered.commitment:
                raise Stopped(f"{registered.owner} sealed a list of chunks that its fingerprint on the ledger denies")
            return content.digests
        return await ask_digests(
            self._fetcher,
            lambda: self._holders(arrival),
            Fetching(arrival.fetch),
            registered.commitment,
            content.chunks,
        )

    def _keep(
        self,
        arrival: Download,
        registered: DataSet,
        content: VersionKey,
        digests: tuple[Digest, ...],
        place: ChunkPlace,
    ) -> None:
        place.settle(digests)
        vault, described = self._vault(), registered.description
        assert described is not None, "it was there when the fetch began"
        version = Version(
            owner=registered.owner,
            name=arrival.data.partition("/")[2],
            number=arrival.version,
            id=content.id,
            kind=described.kind,
            label=described.label,
            purpose=described.purpose,
            columns=tuple(Column(column.name, column.type) for column in registered.columns),
            plain_bytes=described.plain_bytes,
            sealed_bytes=place.size(digests),
            root=registered.commitment,
            digests=digests,
            sealed_key=vault.sealed_to_self(content.key, arrival.data, content.id),
            place=place.url,
            fingerprint=b"",
            added_ms=self._clock.now().wall_ms,
            transaction=arrival.fetch,
            received=Received(arrival.fetch, arrival.basis, arrival.operation),
        )
        vault.received(registered.owner).keep(version)
        self._arrivals.forget(arrival.fetch)


def holders(state: StateReader, data: str, number: int) -> list[OrgId]:
    """The owner and the members with a complete copy, as listed on the ledger."""
    owner = data_owner(data)
    assert owner is not None, "the ledger knows no other names"
    found = replicas.copies(view(state, replicas.NAME), data, number)
    return [owner, *(holder for holder, copy in found if copy.held_ms is not None)]


async def ask_digests(
    fetcher: Fetcher, asked: Callable[[], Sequence[OrgId]], claim: Claim, root: Digest, count: int
) -> tuple[Digest, ...]:
    """The digests of all chunks, from the first source whose answer matches the root."""
    while True:
        async with aclosing(fetcher.answers(asked(), DigestsRequest(claim), 32 * count)) as answers:
            async for source, answer in answers:
                if len(answer) != 32 * count:
                    continue
                digests = split_digests(answer)
                if await asyncio.to_thread(chunks_root, list(digests)) == root:
                    return digests
                fetcher.blame(source, "a list of chunks that the fingerprint on the ledger denies")
        await asyncio.sleep(PAUSE_S)
