"""The data sets that are paused because the vault may have lost an exclusion, as after a restore from a backup.

`vault/pauses/NAME/` has a file for each change that the vault lacks, and a second one once that is settled. Files are
only added, so the daemon and commands need no lock. They need no key either. Functions raise `OSError`.
"""

from collections.abc import Iterable
from pathlib import Path

from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault.records import WriteFile

PAUSES = "pauses"
_MISSING = ".missing"
_SIZE = ".size"
_SETTLED = ".settled"


class Pauses:
    """A change is named by a version's fingerprint, the digest of a line of the audit trail, or a restore's id."""

    def __init__(self, vault: Path, write: WriteFile) -> None:
        self._folder = vault / PAUSES
        self._write = write

    def names(self) -> list[str]:
        """The paused data sets."""
        if not self._folder.exists():
            return []
        return sorted(path.name for path in self._folder.iterdir() if self.missing(path.name))

    def missing(self, name: str) -> dict[Digest, str]:
        """The changes that pause a data set, with their descriptions."""
        return {
            Digest(bytes.fromhex(path.stem)): path.read_text()
            for path in (self._folder / name).glob(f"*{_MISSING}")
            if not path.with_suffix(_SETTLED).exists()
        }

    def why_paused(self, name: str) -> str | None:
        """Why a data set is paused and what to do, for its operator; None if it is not paused."""
        if not (missing := self.missing(name)):
            return None
        return Message.of(
            "{name} is paused, because the vault lacks {missing}. Repeat every {lepton data exclude} since your "
            "backup. If none is missing, run: {lepton data resume} {name}",
            name=name,
            missing=", and ".join(sorted(missing.values())),
        )

    def sizes(self, name: str) -> set[int]:
        """The sizes in bytes of the tables that may have a paused data set's excluded persons."""
        return {int(path.stem) for path in (self._folder / name).glob(f"*{_SIZE}")}

    def add(self, name: str, change: Digest, description: str, sizes: Iterable[int]) -> None:
        """Pause a data set and the files of these sizes, unless this change is settled."""
        for size in sizes:
            self._create(name, f"{size}{_SIZE}", "")
        self._create(name, f"{change.hex()}{_MISSING}", description)

    def settle(self, name: str, change: Digest) -> None:
        """Let this change no longer pause the data set."""
        self._create(name, f"{change.hex()}{_SETTLED}", "")

    def is_settled(self, name: str, change: Digest) -> bool:
        """Whether `settle` was called for this change."""
        return (self._folder / name / f"{change.hex()}{_SETTLED}").exists()

    def _create(self, name: str, file_name: str, text: str) -> None:
        path = self._folder / name / file_name
        if not path.exists():
            for folder in (self._folder.parent, self._folder, path.parent):
                folder.mkdir(mode=0o700, exist_ok=True)
            self._write(path, text.encode())
