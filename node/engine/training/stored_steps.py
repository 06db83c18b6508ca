"""The file in which this member keeps its unmasked steps, from its measure until its masked update is on disk.

It is the most sensitive file of a job, so it is never served. Its key derives from the job key, the round
and the base model. It is a sequence of records: a header, and then the steps in pieces that are bound to their
position. So both passes stream, and the disk works while the next piece is computed.
"""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from node.base.codec import DecodeError, decode, encode
from node.base.ports import Sealer
from node.core.averaging.sum import Int32s, RuleError
from node.edge.storage.errors import FileError
from node.edge.storage.files import PRIVATE_MODE, write_parts_atomically
from node.engine.training.records import read_record, record


class StepsLostError(RuleError):
    """The file is missing or damaged, or is for another base model."""


@dataclass(frozen=True, slots=True)
class StepsHeader:
    """What the update needs besides the steps."""

    seed: bytes
    length: int
    exponent: int
    norm_hex: str

    @property
    def norm(self) -> float:
        """The L2 norm of the model's change."""
        return float.fromhex(self.norm_hex)


@dataclass(frozen=True, slots=True)
class HeldSteps:
    """A copy in memory of the file with this header."""

    header: StepsHeader
    values: Int32s


@dataclass(frozen=True, slots=True)
class StepsFile:
    """One round's steps for one base model. All methods block, and can raise `OSError`."""

    path: Path
    sealer: Sealer

    def write(self, header: StepsHeader, pieces: Iterable[Int32s]) -> None:
        """Store the steps durably. After an error, there is no new file."""

        def parts() -> Iterator[bytes]:
            yield from record(self.sealer.seal(self.path.name, encode(header)))
            at = 0
            for piece in pieces:
                yield from record(self.sealer.seal(self._piece_name(header, at), piece.data.cast("B")))
                at += piece.size

        write_parts_atomically(self.path, parts(), mode=PRIVATE_MODE)

    def header(self) -> StepsHeader:
        """Raises `StepsLostError`."""
        try:
            with self.path.open("rb") as file:
                return decode(StepsHeader, self.sealer.open(self.path.name, read_record(file)))
        except (FileNotFoundError, DecodeError, FileError) as error:
            raise self._lost() from error

    def pieces(self, header: StepsHeader) -> Iterator[Int32s]:
        """The pieces that were written with this header. Raises `StepsLostError`."""
        try:
            with self.path.open("rb") as file:
                read_record(file)
                at = 0
                while at < header.length:
                    piece = np.frombuffer(self.sealer.open(self._piece_name(header, at), read_record(file)), np.int32)
                    yield piece
                    at += piece.size
        except (FileNotFoundError, DecodeError, FileError) as error:
            raise self._lost() from error

    def _piece_name(self, header: StepsHeader, at: int) -> str:
        id_ = hashlib.sha256(b"lepton/stored steps" + header.seed).hexdigest()
        return f"{self.path.name} ({id_}, value {at})"

    def _lost(self) -> StepsLostError:
        return StepsLostError(f"inputs/{self.path.name} is missing or damaged")
