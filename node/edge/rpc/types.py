"""The results of the operator's calls."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

LISTED_MAX = 200
"""Maximum number of entries in a ledger listing, newest first. A single member can create thousands."""
LAYOUTS_KEY = "lepton-layouts-bin"
"""The trailing gRPC metadata that has the structure of a refusal's message."""
RELEASE_KEY = "lepton-release"
"""The gRPC metadata that has the client's version of Lepton."""
PROGRESS_AREA = "progress"
"""The area of the findings about parts of the daemon that have stalled."""
PENDING = "pending"
"""The code of an outcome whose call is in force at this member, but not on the ledger yet."""
AWAITS_SECOND = "second-approver"
"""The code of an approval that is stored at this member, and has no effect until a second person confirms it."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a submitted transaction."""

    transaction: bytes
    """The transaction's id, 32 bytes."""
    final: bool
    """Whether the transaction is in a block. The next four fields are valid only then."""
    height: int
    """The height of its block."""
    accepted: bool
    """Whether the contract accepted it."""
    code: str
    """If it was refused, the code of the refusal, such as `purpose-outside`. `pending` is a withdrawal of consent
    that is in force at this member, but not in a block yet. `second-approver` is an approval that waits for a second
    person, and has no transaction."""
    reason: str
    """If it was refused, the explanation."""
    notes: tuple[str, ...] = ()
    """Notes for this member's operator about its own data; they are not on the ledger."""

    @property
    def id(self) -> str:
        """The transaction's id in hexadecimal, which is also that of the job, request or agreement that it made."""
        return self.transaction.hex()


@dataclass(frozen=True, slots=True)
class BlockOutcome:
    """The outcome of a block: the ids of accepted transactions, and the number of refused ones."""

    height: int
    accepted: tuple[bytes, ...]
    refused: int


@dataclass(frozen=True, slots=True)
class StudyOptions:
    """The data with which a study is approved. See `OperatorClient.approve_study`."""

    data: str = ""
    data_set: str = ""
    basis: bytes = b""
    choices: Mapping[str, Any] = field(default_factory=dict)
    read_as: tuple[str, ...] = ()


class OperatorRefusal(Exception):
    """Raised by the daemon to refuse a call; the message is shown to the operator."""
