"""Stores this member's X25519 key for each secure job.

The key opens the pairwise masks of every round, so it exists only from the approval until the job ends, and is never
derived from a longer-lived key. It is encrypted with the member's data key, whose earlier generations remain readable
after a rotation.
"""

import re
import threading
from pathlib import Path

from node.base.crypto import EXCHANGE_KEY_BYTES, exchange_public_key
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import Entropy, Sealer
from node.base.types import Digest, PublicKey
from node.edge.storage.errors import FileError
from node.edge.storage.files import PRIVATE_MODE, write_atomically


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

    def private_key(self, job: Digest, approved: PublicKey) -> bytes:
        """The private half of the key with which this member approved the job. Raises `LearnerError` if it is lost."""
        key = self._read(job)
        if key is None or exchange_public_key(key) != approved:
            raise LearnerError(
                Message.of(
                    "This member cannot mask its updates, because its key for this job is missing or damaged. Restore "
                    "{path} from a backup, or leave the job: {lepton job leave} {id}",
                    path=self._path(job),
                    id=job.hex()[:16],
                )
            )
        return key

    def jobs(self) -> list[Digest]:
        """The jobs that have a key file."""
        names = (path.stem for path in self._folder.glob("*.key"))
        return [Digest(bytes.fromhex(name)) for name in names if re.fullmatch("[0-9a-f]{64}", name)]

    def delete(self, job: Digest) -> None:
        """Delete the job's key, if there is one."""
        with self._writing:
            self._path(job).unlink(missing_ok=True)

    def _read(self, job: Digest) -> bytes | None:
        path = self._path(job)
        try:
            return self._sealer.open(path.name, path.read_bytes())
        except FileNotFoundError, FileError:
            return None

    def _path(self, job: Digest) -> Path:
        return self._folder / f"{job.hex()}.key"
