"""The data sets that are paused until the operator decides, because they may have persons who have opted out.

Either the vault may have lost an exclusion, as after a restore from a backup, or the data set *overlaps* with another:
it has ids that were excluded there. `vault/pauses/NAME/` has a file for each such change, and a second one once that is
settled. Files are only added, so the daemon and commands need no lock. They need no key either. Functions raise
`OSError`.
"""

from collections.abc import Iterable
from pathlib import Path

from node.base.messages import Message
from node.base.types import Digest
from node.edge.vault.records import WriteFile

PAUSES = "pauses"
_MISSING = ".missing"
_OVERLAP = ".overlap"
_SIZE = ".size"
_SETTLED = ".settled"


class Pauses:
    """A change is named by a fingerprint, a restore's id, or the digest of an overlap or of a line of the trail."""

    def __init__(self, vault: Path, write: WriteFile) -> None:
        self._folder = vault / PAUSES
        self._write = write

    def names(self) -> list[str]:
        """The paused data sets."""
        if not self._folder.exists():
            return []
        return sorted(path.name for path in self._folder.iterdir() if self.why_paused(path.name))

    def missing(self, name: str) -> dict[Digest, str]:
        """The changes that the vault lacks, with their descriptions."""
        return self._unsettled(name, _MISSING)

    def overlaps(self, name: str) -> dict[Digest, str]:
        """The overlaps that pause a data set, each with the data set from which the ids were excluded."""
        return self._unsettled(name, _OVERLAP)

    def why_paused(self, name: str) -> str | None:
        """Why a data set is paused and what to do, for its operator; None if it is not paused."""
        if missing := self.missing(name):
            return Message.of(
                "{name} is paused, because the vault lacks {missing}. Repeat every {lepton data exclude} since your "
                "backup. If none is missing, run: {lepton data resume} {name}",
                name=name,
                missing=", and ".join(sorted(missing.values())),
            )
        if overlaps := self.overlaps(name):
            return Message.of(
                "{name} is paused, because it may have persons who were excluded from {sources}. If it has, repeat "
                "that {lepton data exclude} with {also}. If they are other persons, run: {lepton data resume} {name}",
                name=name,
                sources=" and ".join(sorted(set(overlaps.values()))),
                also=Message.remedy("also", name),
            )
        return None

    def sizes(self, name: str) -> set[int]:
        """The sizes in bytes of the tables that may have a paused data set's excluded persons."""
        return {int(path.stem) for path in (self._folder / name).glob(f"*{_SIZE}")}

    def add(self, name: str, change: Digest, description: str, sizes: Iterable[int]) -> None:
        """Pause a data set and the files of these sizes, unless this change is settled."""
        for size in sizes:
            self._create(name, f"{size}{_SIZE}", "")
        self._create(name, f"{change.hex()}{_MISSING}", description)

    def add_overlap(self, name: str, change: Digest, source: str) -> None:
        """Pause a data set that may have persons who were excluded from `source`, unless this change is settled."""
        self._create(name, f"{change.hex()}{_OVERLAP}", source)

    def settle(self, name: str, change: Digest) -> None:
        """Let this change no longer pause the data set."""
        self._create(name, f"{change.hex()}{_SETTLED}", "")

    def is_settled(self, name: str, change: Digest) -> bool:
        """Whether `settle` was called for this change."""
        return (self._folder / name / f"{change.hex()}{_SETTLED}").exists()

    def _unsettled(self, name: str, suffix: str) -> dict[Digest, str]:
        return {
            Digest(bytes.fromhex(path.stem)): path.read_text()
            for path in (self._folder / name).glob(f"*{suffix}")
            if not path.with_suffix(_SETTLED).exists()
        }

    def _create(self, name: str, file_name: str, text: str) -> None:
        path = self._folder / name / file_name
        if not path.exists():
            for folder in (self._folder.parent, self._folder, path.parent):
                folder.mkdir(mode=0o700, exist_ok=True)
            self._write(path, text.encode())
