"""Stores this member's updates (encrypted) and models on disk.

An update is written before this member commits to it, so that it can still serve it after a restart. Inputs from others
are not written: they can be fetched again until the training round closes.
"""

import hashlib
import json
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from node.base.codec import DecodeError, decode, encode
from node.base.documents import read_object
from node.base.metrics import Evaluation
from node.base.ports import Sealer
from node.base.types import Digest
from node.core.averaging import RuleError, SaltedStatistics, pack24, unpack24
from node.core.averaging.integers import Int32s
from node.edge.storage.errors import FileError
from node.edge.storage.files import PRIVATE_MODE, PUBLIC_MODE, make_private_folder, remove_drafts, write_atomically

MODELS_KEPT = 20
"""Where `node.toml` says nothing, models of this many training rounds stay here."""
FIGURES_KEPT = 1_000
"""Figures of this many training rounds stay here."""
_FIGURES = "figures.json"

STARTS = "starts"


@dataclass(frozen=True, slots=True)
class OwnUpdate:
    """This member's update, as stored on disk."""

    training_round: int
    base: Digest
    exponent: int
    peak_exponent: int
    clipped: int
    seed: bytes
    packed: bytes

    @property
    def values(self) -> Int32s:
        """Whole leaves."""
        return unpack24(self.packed)


def pack_update(values: Int32s) -> bytes:
    """The form of `OwnUpdate.packed`."""
    return pack24(values)


class TrainingFiles:
    """Reads and writes the files. All methods block: call them from a worker thread."""

    def __init__(
        self, models: Path, inputs: Path, sealer: Sealer, log: Callable[[str], None], kept: int = MODELS_KEPT
    ) -> None:
        """`kept` is how many training rounds' models stay for each job, beside the best one; 0 keeps all."""
        self._kept = kept
        self._models = models
        self._inputs = inputs
        self._sealer = sealer
        self._log = log
        self._digests: dict[Path, tuple[int, int, Digest]] = {}
        for folder in (models, inputs):
            make_private_folder(folder)
            remove_drafts(folder)

    def write_statistics(self, job: Digest, statistics: SaltedStatistics) -> None:
        """Store this member's statistics before it commits to them. Raises `OSError`."""
        self._write_sealed(_input_name(job, 0), encode(statistics))

    def statistics(self, job: Digest) -> SaltedStatistics | None:
        """This member's statistics, if the file exists and can be read."""
        content = self._read_sealed(_input_name(job, 0))
        return None if content is None else decode(SaltedStatistics, content)

    def write_update(self, job: Digest, update: OwnUpdate) -> None:
        """Store an update before this member commits to it. Raises `OSError`."""
        self._write_sealed(_input_name(job, update.training_round), encode(update))

    def update(self, job: Digest, training_round: int) -> OwnUpdate | None:
        """This member's update, if the file exists and can be read."""
        content = self._read_sealed(_input_name(job, training_round))
        if content is None:
            return None
        try:
            return decode(OwnUpdate, content)
        except (DecodeError, RuleError) as error:
            self._log(f"the kept update of training round {training_round} is not used: {error}")
            return None

    def write_model(self, job: Digest, training_round: int, file: bytes) -> Digest:
        """Write a model file, synced; returns its SHA-256. Raises `OSError`."""
        path, digest = self.path(job, training_round), file_digest(file)
        make_private_folder(path.parent)
        write_atomically(path, file, mode=PUBLIC_MODE)
        _removed(path).unlink(missing_ok=True)
        status = path.stat()
        self._digests[path] = (status.st_mtime_ns, status.st_size, digest)
        return digest

    def model(self, job: Digest, training_round: int, digest: Digest) -> bytes | None:
        """The model file of a training round, if it exists and has this SHA-256."""
        try:
            file = self.path(job, training_round).read_bytes()
        except FileNotFoundError:
            return None
        return file if file_digest(file) == digest else None

    def size_of(self, path: Path, digest: Digest) -> int | None:
        """The size of a model file, if it exists and has this SHA-256."""
        return path.stat().st_size if self._digest_of(path) == digest else None

    def part_of(self, path: Path, start: int, count: int) -> bytes:
        """A part of a model file. Raises `OSError`, also if the file no longer exists."""
        with path.open("rb") as file:
            file.seek(start)
            return file.read(count)

    def write_figures(self, job: Digest, training_round: int, judged: Evaluation) -> None:
        """Note how good a training round's model is on this member's held-out rows. Raises `OSError`."""
        first = training_round - FIGURES_KEPT
        known = {str(number): asdict(found) for number, found in self.figures(job).items() if number > first}
        path = self._folder(job) / _FIGURES
        make_private_folder(path.parent)
        content = json.dumps(known | {str(training_round): asdict(judged)}).encode()
        write_atomically(path, content, mode=PRIVATE_MODE)

    def figures(self, job: Digest) -> dict[int, Evaluation]:
        """This member's figures of a job's models, by training round."""
        try:
            content = read_object((self._folder(job) / _FIGURES).read_bytes())
            return {int(number): Evaluation(**found) for number, found in content.items()}
        except FileNotFoundError:
            return {}
        except (TypeError, ValueError) as error:
            self._log(f"the figures of earlier training rounds cannot be read: {error}")
            return {}

    def find_model(self, job: Digest, training_round: int, digest: Digest) -> Path | None:
        """The path of a training round's model, if the file exists and has this SHA-256."""
        path = self.path(job, training_round)
        return path if self._digest_of(path) == digest else None

    def _digest_of(self, path: Path) -> Digest | None:
        """Hash each version of a file only once, because every list of jobs needs the digest."""
        try:
            status = path.stat()
            known = self._digests.get(path)
            if known is None or known[:2] != (status.st_mtime_ns, status.st_size):
                with path.open("rb") as file:
                    digest = Digest(hashlib.file_digest(file, "sha256").digest())
                known = (status.st_mtime_ns, status.st_size, digest)
                self._digests[path] = known
        except FileNotFoundError:
            return None
        return known[2]

    def path(self, job: Digest, training_round: int) -> Path:
        """The path of a training round's model."""
        return self._folder(job) / f"round-{training_round}.safetensors"

    def start_path(self, digest: Digest) -> Path:
        """The path of a file with first parameters."""
        return start_path(self._models, digest)

    def write_start(self, digest: Digest, file: bytes) -> None:
        """Keep a file with first parameters, for other participants too. Raises `OSError`."""
        path = self.start_path(digest)
        make_private_folder(path.parent)
        write_atomically(path, file, mode=PUBLIC_MODE)

    def forget_start(self, digest: Digest) -> None:
        """Delete a file with first parameters. Raises `OSError`."""
        self.start_path(digest).unlink(missing_ok=True)

    def start(self, digest: Digest) -> bytes | None:
        """The file with first parameters that has this SHA-256, if it exists."""
        try:
            file = self.start_path(digest).read_bytes()
        except FileNotFoundError:
            return None
        return file if file_digest(file) == digest else None

    def forget(self, job: Digest, training_round: int, best: int | None = None, *, ended: bool = False) -> None:
        """Delete the updates before this training round, and the models before it that are not to be kept.

        Nobody asks for updates of a job that has ended.
        """
        for path in self._inputs.glob(f"{_short(job)}-*.sealed"):
            if ended or int(path.stem.rpartition("-")[2]) < training_round:
                path.unlink(missing_ok=True)
        for number, path in self._rounds(job):
            if self._kept and number < training_round - self._kept and number != best:
                self._delete(path)
            elif ended and number not in (best, training_round - 1):
                # Lists of jobs need only the digest of each result.
                self._digests.pop(path, None)

    def remove(self, job: Digest, training_round: int) -> Path:
        """Delete a model for good: no restart fetches it again. Raises `OSError`."""
        path = self.path(job, training_round)
        make_private_folder(path.parent)
        write_atomically(_removed(path), b"", mode=PRIVATE_MODE)
        self._delete(path)
        return path

    def is_removed(self, job: Digest, training_round: int) -> bool:
        """Whether the operator deleted this model."""
        return _removed(self.path(job, training_round)).exists()

    def _delete(self, path: Path) -> None:
        path.unlink(missing_ok=True)
        self._digests.pop(path, None)

    def _rounds(self, job: Digest) -> list[tuple[int, Path]]:
        """The models on disk, by training round. Other files, such as copies that somebody made, are ignored."""
        found = ((path.stem.removeprefix("round-"), path) for path in self._folder(job).glob("round-*.safetensors"))
        return [(int(number), path) for number, path in found if number.isdecimal()]

    def _folder(self, job: Digest) -> Path:
        return self._models / _short(job)

    def _write_sealed(self, name: str, content: bytes) -> None:
        write_atomically(self._inputs / name, self._sealer.seal(name, content), mode=PRIVATE_MODE)

    def _read_sealed(self, name: str) -> bytes | None:
        try:
            return self._sealer.open(name, (self._inputs / name).read_bytes())
        except FileNotFoundError:
            return None
        except FileError as error:
            self._log(f"{error}")
            return None


def start_path(models: Path, digest: Digest) -> Path:
    """Where the operator's commands leave a file with first parameters for the daemon, in the folder of models."""
    return models / STARTS / f"{digest.hex()}.safetensors"


def file_digest(file: bytes) -> Digest:
    """The SHA-256 of the file, which identifies the model on the ledger."""
    return Digest(hashlib.sha256(file).digest())


def _short(job: Digest) -> str:
    return job.hex()[:16]


def _input_name(job: Digest, training_round: int) -> str:
    return f"{_short(job)}-{training_round}.sealed"


def _removed(model: Path) -> Path:
    """The file that says that the operator deleted this model."""
    return model.with_suffix(".removed")
