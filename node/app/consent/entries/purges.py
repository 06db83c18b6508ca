"""Records purges in the journal, so that no ledger can make this member store a purged job or query again."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import PurgeSlot

_PURGES: Final = Name.of(Kind.PROPOSAL, "purges")
"""Nothing is sent, so a purge must not count among the releases of a permit."""


def is_purged(journal: Journal, id_: Digest) -> bool:
    """Whether this member has purged the job, query or version of a study."""
    return journal.release(PurgeSlot(id_).key) is not None


def purge_entries(stems: Mapping[Digest, Collection[str]], journal: Journal) -> Iterator[Release]:
    """The entries that the journal lacks. `stems` has, for each id, the beginnings of its files' names."""
    for id_, own in stems.items():
        if not is_purged(journal, id_):
            yield Release(_PURGES, PurgeSlot(id_).key, " ".join(sorted(own)).encode())


def purged_stems(journal: Journal) -> set[str]:
    """The stems of all purges."""
    return {stem for release in journal.releases(_PURGES) for stem in release.digest.decode().split()}
