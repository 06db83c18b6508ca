"""Downloads a dataset from other members into the vault's `received` area.

After a restart, it resumes at the missing chunks. If access ends or the owner's key is invalid, the download stops and
its files are deleted.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace

from node.base.messages import Message
from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId, data_owner
from node.base.types.envelopes import (
    ENVELOPE_BYTES_MAX,
    EnvelopeRefused,
    VersionKey,
    envelope_digest,
    open_version_key,
    read_envelope,
)
from node.core.permits import Refusal
from node.core.transfer import ChunkSource
from node.edge.vault import (
    ChunkStorage,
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
from node.engine.transfer.failures import isolate_errors
from node.engine.transfer.requests import Claim, DigestsRequest, EnvelopeRequest, Fetching
from node.engine.transfer.sealing import binding_of, is_envelope
from node.engine.transfer.target import DownloadTarget, run_to_completion
from node.ledger.contracts import access, replicas, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.contract import view
from node.ledger.contracts.sharing import DataSet
from node.ledger.system import later_ms, predecessor_key

CHUNKS_MAX = 1 << 20
"""The maximum for one version: two terabytes."""
CHUNK_BYTES_MIN = 256 << 10
"""All releases write larger chunks, except for the last chunk and the manifest."""
_ABOUT_DATA = (
    Refusal.DATA_DELETED,
    Refusal.DATA_RETIRED,
    Refusal.DATA_PAUSED,
    Refusal.DATA_FORBIDDEN,
    Refusal.DATA_ENDED,
    Refusal.EXPIRED,
    Refusal.OTHER_VERSION,
)
"""Confirming the grant would not lift these refusals."""
ASK_OWNER_S = 5.0
"""How long a download waits for its first chunk before it asks the owner why."""
PAUSE_S = 0.5
"""Pause before sources are asked again."""


class Stopped(Exception):
    """The download has failed permanently."""


@dataclass(slots=True)
class FetchStatus:
    """The state of one fetch, for the operator."""

    download: Download
    state: str = "waiting"
    doing: str = ""
    target: DownloadTarget | None = None


class VersionFetcher:
    """Downloads dataset versions for one member."""

    def __init__(
        self,
        org: OrgId,
        chain: Digest,
        state: StateReader,
        clock: Clock,
        fetcher: Fetcher,
        downloads: Downloads,
        vault: Callable[[], Vault],
        data_private_keys: Callable[[], Sequence[bytes]],
        changed: Callable[[], Awaitable[None]],
    ) -> None:
        """`changed()` returns after the next block or a short timeout."""
        self._org = org
        self._chain = chain
        self._state = state
        self._clock = clock
        self._fetcher = fetcher
        self._downloads = downloads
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
        refusal = asyncio.ensure_future(self._owners_refusal(progress))
        try:
            while not work.done():
                if (why := self.why_not(progress.download.fetch)) is not None:
                    raise Stopped(why)
                if refusal.done():
                    raise Stopped(refusal.result())
                change = asyncio.ensure_future(self._changed())
                await asyncio.wait((work, change), return_when=asyncio.FIRST_COMPLETED)
                change.cancel()
            await work
        except CorruptSources as error:
            raise Stopped(str(error)) from error
        finally:
            work.cancel()
            refusal.cancel()
            await asyncio.gather(work, refusal, return_exceptions=True)

    def discard(self, download: Download, why: str) -> None:
        """Delete a download's data, keeping only the reason why it stopped. Blocking. Raises `OSError`."""
        self._downloads.keep(replace(download, stopped=why, envelope=b""))
        # If another version's record is damaged, its chunks cannot be identified. `tidy` retries later.
        with suppress(VersionDamaged):
            self._vault().delete_received(owner_of(download.data), self._downloads.digests(download.fetch))
            self._downloads.forget_digests(download.fetch)

    def tidy(self) -> None:
        """Finish deletions that were interrupted. Blocking. Raises `OSError`."""
        with isolate_errors("deleting the unfinished downloads in the common folder"), suppress(VersionDamaged):
            self._vault().sweep_common_received()
        with isolate_errors("deleting prefetched keys"):
            self._downloads.forget_prefetched_keys()
        for download in self._downloads.all():
            if download.stopped:
                with isolate_errors(f"deleting version {download.version} of {download.data}"):
                    self.discard(download, download.stopped)

    async def _owners_refusal(self, progress: FetchStatus) -> str:
        """Returns if a download cannot begin because its owner doesn't honour the grant, which no block shows."""
        owner, request = owner_of(progress.download.data), EnvelopeRequest(progress.download.fetch)
        while True:
            await asyncio.sleep(ASK_OWNER_S)
            if progress.target is not None and progress.target.done:
                continue
            reasons = await self._fetcher.refusals(owner, request, ENVELOPE_BYTES_MAX)
            if (refusal := agreed_refusal(reasons)) is None:
                continue
            speaker = owner if ChunkSource(owner) in reasons else f"the relays report that {owner}"
            answer = f'the ledger shows a grant, but {speaker} answers "{refusal.value}"'
            if refusal in _ABOUT_DATA:
                return answer
            return f"{answer}. Ask its operator to confirm it, then fetch again"

    async def _fetch(self, progress: FetchStatus) -> None:
        download = progress.download
        registered = sharing.version(view(self._state, sharing.NAME), download.data, download.version)
        if registered is None or registered.description is None:
            raise Stopped(f"version {download.version} of {download.data} has no description on the ledger")
        version_key = await self._key(progress)
        if not 0 < version_key.chunks <= CHUNKS_MAX:
            raise Stopped(f"the version has {version_key.chunks} chunks; it must have 1 to {CHUNKS_MAX}")
        size = registered.description.plain_bytes
        # The operator agreed to this size. Without a limit, chunks could fill the disk that the ledger needs.
        if version_key.chunks > 2 + size // CHUNK_BYTES_MIN:
            raise Stopped(
                f"{registered.owner} sent a key for {version_key.chunks} chunks, "
                f"too many for the registered size in bytes ({size})"
            )
        digests = await asyncio.to_thread(self._downloads.digests, download.fetch)
        if not digests:
            progress.doing = Message.of("requesting the chunk list")
            digests = await self._digests(download, registered, version_key)
            await asyncio.to_thread(self._downloads.keep_digests, download.fetch, digests)
        place = await asyncio.to_thread(self._place, download.data, registered)
        progress.doing = Message.of("checking for existing chunks")
        target = DownloadTarget(Fetching(download.fetch), digests, place, lambda: self._holders(download))
        await target.find_missing()
        progress.state, progress.doing, progress.target = "fetching", "", target
        await self._fetcher.fetch(target.search)
        progress.doing = Message.of("writing to disk")
        # Uninterruptible, or a record could outlive its chunks. A revocation is handled afterwards.
        await run_to_completion(self._keep, download, registered, version_key, digests, place)

    def _place(self, data: str, registered: DataSet) -> ChunkStorage:
        """The owner's chunk folder, or the one that has this version from an earlier fetch. Blocking."""
        records = self._vault().received(owner_of(data))
        earlier = records.find(data.partition("/")[2], registered.commitment)
        return ChunkStorage(records.home if earlier is None else earlier.place)

    def _holders(self, download: Download) -> list[OrgId]:
        return holders(self._state, download.data, download.version)

    async def _key(self, progress: FetchStatus) -> VersionKey:
        """The encryption key, from the envelope whose digest is on the ledger."""
        while True:
            download = progress.download
            basis = access.basis(self._state, download.basis)
            assert basis is not None, "every fetch has a basis"
            sealed = store.sealed(view(self._state, access.NAME), download.basis, download.version)
            owner = owner_of(download.data)
            if sealed is None:
                progress.doing = Message.of("waiting for {owner} to issue the key", owner=owner)
                await self._changed()
                continue
            raw = download.envelope or await self._envelope(progress, owner, sealed.envelope)
            if raw is None:
                await asyncio.sleep(PAUSE_S)
                continue
            try:
                envelope = read_envelope(raw)
                if envelope_digest(envelope) != sealed.envelope:
                    progress.download = replace(download, envelope=b"")
                    await asyncio.sleep(PAUSE_S)
                    continue
                # The ledger keeps the envelopes from before a refounding.
                is_carried = self._state.get(predecessor_key(envelope.binding.chain)) is not None
                binding = binding_of(envelope.binding.chain if is_carried else self._chain, basis, download.version)
                version_key = open_version_key(self._data_private_keys(), envelope, binding)
            except EnvelopeRefused as error:
                raise Stopped(f"{owner} sent an invalid key: {error}") from error
            if not download.envelope:
                progress.download = replace(download, envelope=raw)
                await asyncio.to_thread(self._downloads.keep, progress.download)
            return version_key

    async def _envelope(self, progress: FetchStatus, owner: OrgId, wanted: Digest) -> bytes | None:
        """Ask the owner once for the envelope with this digest. Relayed responses may be corrupt."""
        progress.doing = Message.of("requesting the key from {owner}, which must be online", owner=owner)
        request = EnvelopeRequest(progress.download.fetch)
        async with aclosing(self._fetcher.answers([owner], request, ENVELOPE_BYTES_MAX)) as responses:
            async for _, response in responses:
                if is_envelope(response, wanted):
                    return response
        return None

    async def _digests(self, download: Download, registered: DataSet, version_key: VersionKey) -> tuple[Digest, ...]:
        """The digests of the chunks, checked against the ledger."""
        if version_key.digests:
            if chunks_root(list(version_key.digests)) != registered.commitment:
                raise Stopped(f"{registered.owner} sent a chunk list that does not match the ledger's fingerprint")
            return version_key.digests
        return await ask_digests(
            self._fetcher,
            lambda: self._holders(download),
            Fetching(download.fetch),
            registered.commitment,
            version_key.chunks,
        )

    def _keep(
        self,
        download: Download,
        registered: DataSet,
        version_key: VersionKey,
        digests: tuple[Digest, ...],
        place: ChunkStorage,
    ) -> None:
        place.settle(digests)
        vault, description = self._vault(), registered.description
        assert description is not None, "it was there when the fetch began"
        version = Version(
            owner=owner_of(download.data),
            name=download.data.partition("/")[2],
            number=download.version,
            id=version_key.id,
            kind=description.kind,
            label=description.label,
            purpose=description.purpose,
            columns=tuple(Column(column.name, column.type) for column in registered.columns),
            plain_bytes=description.plain_bytes,
            sealed_bytes=place.size(digests),
            root=registered.commitment,
            digests=digests,
            sealed_key=vault.encrypt_version_key(version_key.key, download.data, version_key.id),
            place=place.url,
            fingerprint=b"",
            added_ms=self._clock.now().wall_ms,
            transaction=download.fetch,
            received=Received(download.fetch, download.basis, download.operation),
        )
        vault.received(version.owner).keep(version)
        self._downloads.forget(download.fetch)


def agreed_refusal(reasons: Mapping[ChunkSource, str]) -> Refusal | None:
    """A relay can invent a refusal, so all of them must report the same one."""
    answers = {_refusal_in(reason) for reason in reasons.values()}
    return answers.pop() if len(answers) == 1 else None


def _refusal_in(reason: str) -> Refusal | None:
    return next((refusal for refusal in Refusal if refusal.value in reason), None)


def owner_of(data: str) -> OrgId:
    """The owner of a dataset that is on the ledger."""
    owner = data_owner(data)
    assert owner is not None, "dataset names on the ledger have an owner"
    return owner


def holders(state: StateReader, data: str, number: int) -> list[OrgId]:
    """The owner and the members with a complete copy, as listed on the ledger."""
    copies = replicas.copies(view(state, replicas.NAME), data, number)
    return [owner_of(data), *(holder for holder, copy in copies if copy.held_ms is not None)]


async def ask_digests(
    fetcher: Fetcher, sources: Callable[[], Sequence[OrgId]], claim: Claim, root: Digest, count: int
) -> tuple[Digest, ...]:
    """The digests of all chunks, from the first source whose response matches the root."""
    while True:
        async with aclosing(fetcher.answers(sources(), DigestsRequest(claim), 32 * count)) as responses:
            async for source, response in responses:
                if len(response) != 32 * count:
                    continue
                digests = split_digests(response)
                if await asyncio.to_thread(chunks_root, list(digests)) == root:
                    return digests
                fetcher.blame(source, "a chunk list that does not match the ledger's fingerprint")
        await asyncio.sleep(PAUSE_S)
