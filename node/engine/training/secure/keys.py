"""Stores this member's X25519 key for each secure job, and pins the terms under which it is used.

The key opens the pairwise masks of every round, so it exists only from the approval until the job ends, and is never
derived from a longer-lived key. It is encrypted with the member's data key, whose earlier generations remain readable
after a rotation.
"""

import re
import threading
from pathlib import Path

from node.base.codec import encode
from node.base.crypto import EXCHANGE_KEY_BYTES, digest, exchange_public_key
from node.base.ports import Entropy, Sealer
from node.base.types import Digest, OrgId, PublicKey
from node.core.averaging.round_plan import CORRUPT_RULE
from node.edge.storage.errors import FileError
from node.edge.storage.files import PRIVATE_MODE, write_atomically
from node.engine.training.models import LeaveError
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.options import named_terms
from node.ml.ports import LearnerError

TERMS_CHANGED = (
    "This member sends nothing more for the job, because the ledger's participants, keys or terms for it differ from "
    "those that it recorded. Either that record in inputs/ is damaged, or a quorum has forged the ledger's state. "
    "Leave the job, and compare your ledger with those of members that you trust."
)


class JobKeyStore:
    """The key files in one folder. All methods block, and can raise `OSError`."""

    def __init__(self, folder: Path, sealer: Sealer, entropy: Entropy) -> None:
        self._folder = folder
        self._sealer = sealer
        self._entropy = entropy
        self._writing = threading.Lock()

    def create(self, job: Digest) -> PublicKey:
        """Store a key for the job and return its public half.

        An existing key is kept, because an approval that names it may still be pending.
        """
        with self._writing:
            key = self._read(job)
            if key is None:
                key, path = self._entropy.bytes(EXCHANGE_KEY_BYTES), self._path(job)
                write_atomically(path, self._sealer.seal(path.name, key), mode=PRIVATE_MODE)
        return PublicKey(exchange_public_key(key))

    def pin(self, job: JobView) -> None:
        """Record a started job's terms on first use, if it is secure or chained. Raises `LeaveError` if they change.

        A quorum can forge a snapshot with its own keys, or without masks. So call this for jobs that look plain too.
        """
        parts = (job.terms, *job.keys, *job.weights, *named_terms(job.options))
        terms, path = digest("lepton/job/pin", *map(encode, parts)), self._pin_path(job.id)
        with self._writing:
            try:
                is_changed = path.read_bytes() != terms
            except FileNotFoundError:
                has_key = self._path(job.id).exists()
                is_changed = has_key and not job.aggregation.secure
                if not is_changed and (has_key or job.chained):
                    write_atomically(path, terms, mode=PRIVATE_MODE)
        if is_changed:
            raise LeaveError(TERMS_CHANGED, CORRUPT_RULE)

    def masking_key(self, job: JobView, org: OrgId) -> bytes:
        """The private key of this member, `org`, for use with `job.keys`. Raises `LearnerError`."""
        key = self.private_key(job.id, job.key_of(org))
        self.pin(job)
        return key

    def private_key(self, job: Digest, approved: PublicKey) -> bytes:
        """The private half of the key with which this member approved the job. Raises `LearnerError` if it is lost."""
        key = self._read(job)
        if key is None or exchange_public_key(key) != approved:
            raise LearnerError(
                f"This member cannot mask its updates, because its key for this job is missing or damaged. Restore "
                f"{self._path(job)} from a backup, or leave the job: lepton job leave {job.hex()[:16]}"
            )
        return key

    def jobs(self) -> list[Digest]:
        """The jobs that have a key file."""
        names = (path.stem for path in self._folder.glob("*.key"))
        return [Digest(bytes.fromhex(name)) for name in names if re.fullmatch("[0-9a-f]{64}", name)]

    def is_pinned(self, job: Digest) -> bool:
        """Whether the job has a pin. Pins are never changed or deleted."""
        return self._pin_path(job).exists()

    def delete(self, job: Digest, *, had_key: bool = False) -> None:
        """Delete the job's key, if there is one. `had_key` says that there was one, even if it is already gone.

        A quorum could revive the job without masks. So a key without a pin leaves an empty one, which no terms match.
        """
        with self._writing:
            if (had_key or self._path(job).exists()) and not self.is_pinned(job):
                write_atomically(self._pin_path(job), b"", mode=PRIVATE_MODE)
            self._path(job).unlink(missing_ok=True)

    def _read(self, job: Digest) -> bytes | None:
        path = self._path(job)
        try:
            return self._sealer.open(path.name, path.read_bytes())
        except (FileNotFoundError, FileError):
            return None

    def _path(self, job: Digest) -> Path:
        return self._folder / f"{job.hex()}.key"

    def _pin_path(self, job: Digest) -> Path:
        return self._path(job).with_suffix(".pin")
