"""The tasks of remote users: those that wait for an approver, and those that have started. Below `DIR/tasks/`::

    submissions/waiting/<id>     a `Submission`, as JSON
    submissions/approved/<id>    empty; the user may run that task once on this member's data
    submissions/started/<sha256> empty; a remote user made the inputs document with this digest

Uploads and items are not kept. The user sends them again after the approval, which holds only if nothing has changed.
"""

import re
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from pydantic import TypeAdapter

from node.app.folder.settings import Folder
from node.base.types import Digest
from node.edge.rpc.compute_shapes import Submission
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically

USER_WAITING_MAX: Final = 16
"""Beyond this, a user's oldest submission is dropped."""
APPROVAL_S: Final = 7 * 86_400
"""How long an unused approval holds."""
_SUBMISSION: Final = TypeAdapter(Submission)


class Submissions:
    """One member's records. Methods block, and raise `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._root = folder.tasks / "submissions"

    def waiting_ids(self) -> list[str]:
        """The ids of `waiting`, without reading the programs."""
        return sorted(path.name for path in self._root.glob("waiting/*") if re.fullmatch("[0-9a-f]{64}", path.name))

    def waiting(self) -> list[Submission]:
        """Oldest first. A damaged file asks for nothing."""
        submissions = []
        for id_ in self.waiting_ids():
            with suppress(FileNotFoundError, ValueError):
                submissions.append(_SUBMISSION.validate_json((self._root / "waiting" / id_).read_bytes()))
        return sorted(submissions, key=lambda submission: submission["since_ms"])

    def put(self, submission: Submission) -> None:
        """Let a submission wait for an approver."""
        _write(self._root / "waiting" / submission["id"], _SUBMISSION.dump_json(submission))
        own = [other for other in self.waiting() if other["user"] == submission["user"]]
        for oldest in own[:-USER_WAITING_MAX]:
            self.remove(oldest["id"])

    def remove(self, id_: str) -> None:
        """A submission no longer waits."""
        (self._root / "waiting" / id_).unlink(missing_ok=True)

    def approve(self, id_: str) -> None:
        """Let a submission run once on this member's data."""
        _write(self._root / "approved" / id_, b"")

    def use_approval(self, id_: str) -> bool:
        """Whether the submission has a current approval. Only one caller gets it."""
        path = self._root / "approved" / id_
        try:
            approved_s = path.stat().st_mtime
            path.unlink()
        except FileNotFoundError:
            return False
        return time.time() < approved_s + APPROVAL_S

    def mark_remote(self, inputs: Digest) -> None:
        """Record that a remote user made these inputs, before any task has them."""
        _write(self._root / "started" / inputs.hex(), b"")

    def is_remote(self, inputs: Digest) -> bool:
        """Whether a remote user made these inputs, whichever task the ledger shows them in."""
        return (self._root / "started" / inputs.hex()).exists()


def _write(path: Path, content: bytes) -> None:
    make_private_folder(path.parent)
    write_atomically(path, content, mode=PRIVATE_MODE)
