"""Verifies encrypted chunks against their digests, and their lists against the ledger. Needs no key."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.admin.integrity.stores import STATE_ERRORS, Damage, Part, Stores, describe_failure
from node.app.folder.stored_ledger import stored_ledger
from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault import ChunkStorage
from node.edge.vault.chunks import chunks_root, is_chunk, sealed_bytes_max, split_digests
from node.edge.vault.places import chunk_name
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class Chunks:
    """Those of one version or replica, in a local folder."""

    place: str
    digests: Sequence[Digest]
    record: Path
    """A removal deletes this file before any chunk."""
    what: str
    advice: str

    def parts(self) -> Iterator[Part]:
        """One for each chunk."""
        return (partial(self.verify, index) for index in range(len(self.digests)))

    def verify(self, index: int) -> Iterator[Damage]:
        """Read one chunk."""
        digest = self.digests[index]
        path = Path(self.place, chunk_name(digest))
        try:
            if is_chunk(digest, ChunkStorage(self.place).get(digest, sealed_bytes_max(index))):
                return
            failure = f"{path} is damaged"
        except OSError as error:
            failure = describe_failure(path, error)
        if self.record.exists():
            yield Damage(
                path,
                Message.of("{failure}: it is chunk {index} of {what}", failure=failure, index=index, what=self.what),
                self.advice,
            )


def read_digests(chunk_list: Path) -> tuple[Digest, ...]:
    """Empty if the list is unreadable or ends within a digest."""
    try:
        content = chunk_list.read_bytes()
    except OSError:
        return ()
    return () if len(content) % 32 else split_digests(content)


def is_registered(stores: Stores, data: str, number: int, digests: Sequence[Digest]) -> bool | None:
    """Whether the ledger has these chunks for the version; None if it doesn't know the version, or is damaged."""
    try:
        with stored_ledger(stores.folder) as state:
            registered = sharing.version(view(state, sharing.NAME), data, number)
    except STATE_ERRORS:
        return None
    return None if registered is None else registered.commitment == chunks_root(list(digests))
