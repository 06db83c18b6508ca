"""Keeps encrypted copies of others' data sets, as the ledger asks, and restores own data sets from others' copies.

After each block the ledger is compared with the disk, and missing copies are fetched.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace

from node.base.codec import encode
from node.base.crypto import SealError, open_sealed_with_any
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.edge.vault import ChunkPlace, Copies, Copy, Vault, Version, VersionDamaged
from node.edge.vault.chunks import SEALED_BYTES_MAX
from node.edge.vault.records import RECORD_BYTES_MAX, from_bytes
from node.engine.exchange import RELAYS_MAX, CorruptSources, Fetcher
from node.engine.transfer.failures import isolated
from node.engine.transfer.fetching import ask_digests, holders
from node.engine.transfer.library import Library
from node.engine.transfer.requests import Keeping, RecordRequest
from node.engine.transfer.sealing import Submit
from node.engine.transfer.serving import record_info
from node.engine.transfer.target import Goal, to_the_end
from node.ledger.apply import members_at_head
from node.ledger.contracts import replicas, resources, sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.replicas import Drop, Hold
from node.ledger.contracts.sharing import DataSet


class NoCopy(Exception):
    """A version cannot be restored; the text says why."""


class CopyKeeper:
    """One member's copies of others' versions."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        fetcher: Fetcher,
        copies: Copies,
        library: Library,
        submit: Submit,
        *,
        bytes_max: int,
    ) -> None:
        """`bytes_max` limits the space for others' data."""
        self._org = org
        self._state = state
        self._fetcher = fetcher
        self._copies = copies
        self._library = library
        self._submit = submit
        self._bytes_max = bytes_max
        self._undeletable: set[tuple[str, int]] = set()
        """Released copies whose deletion failed; it is tried again after a restart."""

    def wanted(self) -> list[tuple[str, int]]:
        """The versions that the ledger asks this member to keep."""
        return list(replicas.kept_at(view(self._state, replicas.NAME), self._org))

    async def look(self, under_way: Container[tuple[str, int]]) -> list[tuple[str, int]]:
        """Delete released copies that are not `under_way`, and report copies that were declined or completed.

        Returns the copies to fetch. Raises `OSError`.
        """
        wanted, held = self.wanted(), set(self._copies.all())
        for key in {*held, *self._copies.all_incomplete()}.difference(wanted):
            if key not in under_way and key not in self._undeletable:
                self._undeletable.add(key)
                with isolated(f"deleting the copy of version {key[1]} of {key[0]}"):
                    await self._forget(*key)
                    self._undeletable.remove(key)
        taken = Counter[OrgId]()
        # What an owner has leased comes on top of its part.
        for _, lease in resources.lent(view(self._state, resources.NAME), self._org):
            taken[lease.holder] -= lease.amount.storage_mb * 1_000_000
        # Count existing copies first, so that none is deleted for a later request.
        for key in held.intersection(wanted):
            taken[_owner(key[0])] += self._bytes_held(*key)
        lacking = []
        for key in wanted:
            if key in held:
                await self._say_held(*key)
            elif why := self._why_not_kept(key, taken):
                await self.decline(*key, why)
            else:
                taken[_owner(key[0])] += self._bytes_of(*key)
                lacking.append(key)
        return lacking

    async def decline(self, data: str, number: int, why: str) -> None:
        """Tell the owner that this member keeps no copy. The owner may ask again."""
        await self._submit(replicas.NAME, "drop", encode(Drop(data, number, why)))

    def _why_not_kept(self, key: tuple[str, int], taken: Mapping[OrgId, int]) -> str:
        """Why there is no room for one more; empty where there is. `taken` is what each owner has.

        Half of the room is kept for the other members, an equal part for each, so that no owner takes it all.
        """
        owner, size = _owner(key[0]), self._bytes_of(*key)
        if not size:
            return "this member keeps nothing of which no description says how large it is"
        others = {*members_at_head(self._state).orgs} - {self._org}
        kept = dict.fromkeys(others, self._bytes_max // (2 * max(1, len(others))))
        room = self._bytes_max - sum(max(taken.get(org, 0), kept.get(org, 0)) for org in {*kept, *taken} - {owner})
        if taken.get(owner, 0) + size <= room:
            return ""
        limit = f"this member keeps {self._bytes_max} bytes for others at most"
        return limit if room == self._bytes_max else f"{limit}, and {max(0, room)} of them for {owner} now"

    async def get(self, data: str, number: int) -> Goal:
        """Fetch a whole copy. Raises `OSError`, `CorruptSources`."""
        registered = _registered(self._state, data, number)
        claim, place = Keeping(data, number), ChunkPlace(self._copies.place)
        digests = await ask_digests(
            self._fetcher, lambda: self._holders(data, number), claim, registered.commitment, _chunks(registered)
        )
        record = await self._record(data, number)
        goal = Goal(claim, digests, place, lambda: self._holders(data, number))
        # Do not interrupt this: a list of chunks would stay without the chunks. A release is handled afterwards.
        await to_the_end(self._copies.begin, data, number, digests)
        await goal.look()
        await self._fetcher.fetch(goal.search)
        await asyncio.to_thread(place.settle, digests)
        await to_the_end(self._copies.keep, Copy(data, number, digests, record))
        await self._say_held(data, number)
        return goal

    async def _record(self, data: str, number: int) -> bytes:
        """The owner's sealed record: nobody else can tell whether it is one, and without it no copy is of any use.

        So it counts as its owner gives it, or as more relays bring it than may lie.
        """
        owner = _owner(data)
        enough = min(members_at_head(self._state).faults_max + 1, RELAYS_MAX)
        carried = Counter[bytes]()
        asked = RecordRequest(data, number)
        async with aclosing(self._fetcher.answers([owner], asked, RECORD_BYTES_MAX)) as answers:
            async for source, answer in answers:
                carried[answer] += 1
                if source.via is None or carried[answer] >= enough:
                    return answer
        raise NoCopy(f"{owner} gives no record of version {number} of {data} now, or relays do not agree on it")

    def _holders(self, data: str, number: int) -> list[OrgId]:
        return holders(self._state, data, number)

    async def _say_held(self, data: str, number: int) -> None:
        found = replicas.replica(view(self._state, replicas.NAME), data, number, self._org)
        if found is not None and found.held_ms is None:
            await self._submit(replicas.NAME, "hold", encode(Hold(data, number)))

    async def _forget(self, data: str, number: int) -> None:
        self._library.forget(data, number)
        await asyncio.to_thread(self._copies.let_go, data, number, ChunkPlace(self._copies.place).sweep)

    def _bytes_held(self, data: str, number: int) -> int:
        """What the copy takes at most, its list of files as it came: that may be larger than any other chunk."""
        return self._bytes_of(data, number) + max(0, self._copies.files_bytes(data, number) - SEALED_BYTES_MAX)

    def _bytes_of(self, data: str, number: int) -> int:
        """What the copy takes at most, as far as its description tells."""
        found = sharing.version(view(self._state, sharing.NAME), data, number)
        return 0 if found is None else _chunks(found) * SEALED_BYTES_MAX


class Restorer:
    """Restores this member's versions from copies at other members."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        fetcher: Fetcher,
        library: Library,
        vault: Callable[[], Vault],
        data_private_keys: Callable[[], Sequence[bytes]],
    ) -> None:
        self._org = org
        self._state = state
        self._fetcher = fetcher
        self._library = library
        self._vault = vault
        self._data_private_keys = data_private_keys

    async def restore(self, name: str, number: int, begun: Callable[[Goal], None]) -> Version:
        """Restore the record and the chunks. Raises `NoCopy`, `Busy`, `OSError`."""
        # While a data set is added, chunks without a record would be deleted.
        with self._vault().alone():
            return await self._restore(name, number, begun)

    async def _restore(self, name: str, number: int, begun: Callable[[Goal], None]) -> Version:
        data = f"{self._org}/{name}"
        registered = _registered(self._state, data, number)
        version = await asyncio.to_thread(self._library.own, data, registered)
        if version is None:
            version = await self._record(name, registered)
        place = ChunkPlace(version.place)
        goal = Goal(Keeping(data, number), version.digests, place, lambda: holders(self._state, data, number))
        missing = await goal.look()
        if missing and not any(holder != self._org for holder in goal.search.holders()):
            raise NoCopy(f"{missing} chunks of version {number} of {data} are missing, and nobody keeps a copy")
        begun(goal)
        try:
            await self._fetcher.fetch(goal.search)
        except CorruptSources as error:
            raise NoCopy(str(error)) from error
        await asyncio.to_thread(place.settle, version.digests)
        await asyncio.to_thread(self._vault().records.keep, version)
        self._library.forget(data, number)
        return version

    async def _record(self, name: str, registered: DataSet) -> Version:
        data, number = f"{self._org}/{name}", registered.number
        keepers = [holder for holder in holders(self._state, data, number) if holder != self._org]
        silent, faults = dict.fromkeys(keepers), []
        async with aclosing(self._fetcher.answers(keepers, RecordRequest(data, number), RECORD_BYTES_MAX)) as answers:
            async for source, answer in answers:
                silent.pop(source.org, None)
                digests = await ask_digests(
                    self._fetcher, lambda: keepers, Keeping(data, number), registered.commitment, _chunks(registered)
                )
                try:
                    return await self._open_record(name, number, answer, digests)
                except (SealError, ValueError, VersionDamaged, CorruptSources) as error:
                    # A member that keeps or relays a copy may send false data: then ask the next one.
                    faults.append(f"{source.org}'s copy of the record: {error}")
        faults += [f"{keeper} does not answer" for keeper in silent]
        raise NoCopy(f"nobody gives a record of version {number} of {data}: {'; '.join(faults) or 'no copy is kept'}")

    async def _open_record(self, name: str, number: int, sealed: bytes, digests: Sequence[Digest]) -> Version:
        """Raises `SealError`, `ValueError`, `VersionDamaged` and `CorruptSources` for anything but the true record."""
        record = open_sealed_with_any(self._data_private_keys(), sealed, record_info(f"{self._org}/{name}", number))
        version = from_bytes(self._org, name, number, record, b"".join(digests))
        vault = self._vault()
        # The vault may use this number for another version.
        free = await asyncio.to_thread(vault.records.free_number, name, number)
        found = replace(version, number=free, place=vault.default_place)
        await self._require_key(found, number)
        return found

    async def _require_key(self, version: Version, number: int) -> None:
        """Raises `VersionDamaged` unless the record has the key that opens the chunks, `CorruptSources`, `OSError`.

        Anybody can seal a record of his own making to the owner. Only the true one opens the list of files.
        """
        place = ChunkPlace(version.place)
        goal = Goal(
            Keeping(version.data, number),
            version.digests[:1],
            place,
            lambda: holders(self._state, version.data, number),
        )
        await goal.look()
        await self._fetcher.fetch(goal.search)
        await asyncio.to_thread(self._vault().files, version)


def _owner(data: str) -> OrgId:
    owner = data_owner(data)
    assert owner is not None, "the ledger knows no other names"
    return owner


def _registered(state: StateReader, data: str, number: int) -> DataSet:
    found = sharing.version(view(state, sharing.NAME), data, number)
    if found is None:
        raise NoCopy(f"the ledger has no version {number} of {data}")
    return found


def _chunks(registered: DataSet) -> int:
    return 0 if registered.description is None else registered.description.chunks
