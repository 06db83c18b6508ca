"""What the verifiers read, and what they report."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from node.app.folder.settings import Folder
from node.base.codec import DecodeError
from node.base.messages import Message
from node.base.types import OrgId
from node.edge.vault import Vault
from node.ledger.contracts.contract import Rejected
from node.ledger.errors import LedgerError

FROM_BACKUP = "take the file from a backup: see docs/self-check.md#take-one-file-from-a-backup"
STATE_ERRORS = (OSError, DecodeError, LedgerError, Rejected, ValueError, LookupError, AssertionError)
"""What reading a damaged ledger can raise, because contracts trust their state."""


@dataclass(frozen=True, slots=True)
class Stores:
    """A member's stored files. The daemon and commands may be changing them."""

    folder: Folder
    org: OrgId
    vault: Vault | None = None
    """Without it, nothing is decrypted."""
    loaded: tuple[str, ...] = ()
    """The names of the key files that the running daemon will need at its next start. Empty if it is stopped."""
    reads_outside: bool = True
    """Whether to read chunks in local folders outside the member's."""


@dataclass(frozen=True, slots=True)
class Damage:
    """A file that is damaged or missing."""

    path: Path
    says: str
    """What is wrong. It names the file."""
    advice: str


Part = Callable[[], Iterable[Damage]]
"""Verifies a small piece of a store, and blocks. It may be called again at any time: it then finds nothing if the piece
was repaired, or removed on purpose. It keeps nothing open between calls."""


def find_damage(parts: Iterable[Part]) -> list[Damage]:
    """The first damage in each file."""
    by_path: dict[Path, Damage] = {}
    for part in parts:
        for damage in part():
            by_path.setdefault(damage.path, damage)
    return list(by_path.values())


def describe_failure(path: Path, error: Exception) -> str:
    """Why a file has failed its verification, without the error's own advice."""
    if isinstance(error, FileNotFoundError):
        return Message.of("{path} is missing", path=path)
    if isinstance(error, OSError) and error.strerror:
        return f"{path} cannot be read ({error.strerror})"
    if isinstance(error.__cause__, OSError):
        return describe_failure(path, error.__cause__)
    return f"{path} is damaged"
