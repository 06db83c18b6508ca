"""Finds the datasets that this member can serve: its own, by their fingerprint, and copies stored for others.

All methods block, so call them on worker threads. Recently opened versions are cached.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from threading import Lock

from node.base.types import Digest, OrgId, data_owner
from node.edge.vault import ChunkStorage, Copies, Vault, VaultError, Version
from node.ledger.contracts.sharing import DataSet

OPEN_MAX = 16


@dataclass(frozen=True, slots=True)
class StoredVersion:
    """A version that can be served."""

    digests: tuple[Digest, ...]
    place: ChunkStorage


class Library:
    """The versions stored at one member."""

    def __init__(self, org: OrgId, vault: Callable[[], Vault], copies: Copies) -> None:
        """`vault()` returns the member's vault with its current data keys."""
        self._org = org
        self._vault = vault
        self._copies = copies
        self._open: OrderedDict[tuple[str, int, Digest], StoredVersion] = OrderedDict()
        self._lock = Lock()

    def find(self, data: str, registered: DataSet) -> StoredVersion | None:
        """The chunks of a version, or None if this member doesn't have it or has retired it. Raises `OSError`."""
        if self.is_retired(data, registered):
            return None
        # A forged ledger can give a number another version's fingerprint.
        key = (data, registered.number, registered.commitment)
        with self._lock:
            cached = self._open.get(key)
        if cached is not None:
            return cached
        stored = self._find(data, registered)
        if stored is not None:
            with self._lock:
                self._open[key] = stored
                while len(self._open) > OPEN_MAX:
                    self._open.popitem(last=False)
        return stored

    def is_retired(self, data: str, registered: DataSet) -> bool:
        """Whether this is one of this member's versions from which it has excluded persons, or may have."""
        if data_owner(data) != self._org:
            return False
        vault = self._vault()
        return vault.exclusions.retired_by(registered.commitment) is not None or vault.is_paused(registered.commitment)

    def forget(self, data: str, number: int) -> None:
        """Evict a version from the cache."""
        with self._lock:
            for key in list(self._open):
                if key[:2] == (data, number):
                    del self._open[key]

    def own(self, data: str, registered: DataSet) -> Version | None:
        """The vault's record of one of this member's versions, found by its fingerprint. Raises `OSError`.

        The version numbers may differ: an import that never reached the ledger still uses up a number in the vault.
        """
        return self._vault().records.find(data.partition("/")[2], registered.commitment)

    def _find(self, data: str, registered: DataSet) -> StoredVersion | None:
        if data_owner(data) == self._org:
            version = self.own(data, registered)
            if version is None:
                return None
            return StoredVersion(version.digests, self._vault().storage(version.place, brief=True))
        try:
            copy = self._copies.get(data, registered.number)
        except VaultError:
            return None
        return None if copy is None else StoredVersion(copy.digests, self._copies.place(data, registered.number))
