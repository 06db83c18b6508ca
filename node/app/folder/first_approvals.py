"""The files in `DIR/decisions/`: approvals that wait for a second person, and who proposed what."""

import hashlib
import json
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Final, Self

from pydantic import BaseModel, WrapValidator

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.base.documents import read_object
from node.base.message_layouts import keep_structure, layouts_of, with_layouts
from node.edge.rpc.actor import caller
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.storage.files import sync_folder

_Message = Annotated[str, WrapValidator(keep_structure)]
SERVER: Final = ""
"""The person behind every command and every link without a name."""


class Decision(BaseModel, frozen=True):
    """Something that lets this member's data be used, or leave."""

    kind: str
    """Such as `job`, `resume`, `authorization` or `permit`."""
    subject: str
    """The id of the job, study, query, request, agreement or task, or else the names that the decision concerns."""
    title: _Message
    terms: tuple[tuple[str, _Message], ...] = ()
    """The data and the options, as labels and texts. They may quote the data."""
    content: str = ""
    """A digest of whatever else both approvers must agree on."""
    arguments: dict[str, Any] = {}
    """Those of the operator's call that makes this decision, with bytes in hexadecimal."""
    accepted: tuple[str, ...] = ()
    """The findings that the approver accepts. `terms` shows them too."""

    def accepting(self, accepted: Collection[str]) -> Self:
        """The decision of an approver who accepts these findings."""
        if not accepted:
            return self
        ordered = tuple(sorted(accepted))
        terms = (*self.terms, ("accepted", ", ".join(ordered)))
        return self.model_copy(update={"terms": terms, "accepted": ordered})

    @property
    def id(self) -> str:
        """Equal for two approvals exactly if they approve the same."""
        return _digest(self.kind, self.subject, self.terms, self.content)

    @property
    def trail_fields(self) -> dict[str, str | None]:
        """What identifies the decision in the audit trail. The options are omitted, because they may quote values."""
        field = {"allow-without": "study", "resume": "study"}.get(self.kind, self.kind)
        subject = self.subject if field in ("job", "query", "study", "task", "linkage") else None
        return {"what": self.title, field: subject, "data": dict(self.terms).get("data")}


class FirstApproval(BaseModel, frozen=True):
    """A decision that one person has approved."""

    decision: Decision
    person: str
    """A user's name, or `SERVER`."""
    name: _Message
    """What others see of the person."""
    time_ms: int
    comment: str
    notes: tuple[_Message, ...]
    """What checking the data has found."""


class FirstApprovals:
    """At most one for each kind and subject. Methods block, and raise `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._directory = folder.decisions
        self._trail = AuditTrail(folder)

    def all(self) -> list[FirstApproval]:
        """Oldest first."""
        approvals = filter(None, map(_read, self._directory.glob("*.json")))
        return sorted(approvals, key=lambda approval: approval.time_ms)

    def get(self, decision: Decision) -> FirstApproval | None:
        """The approval of the same kind and subject, whose terms may differ."""
        return _read(self._path(decision))

    def put(self, approval: FirstApproval) -> None:
        """Store an approval durably."""
        document = approval.model_dump(mode="json")
        document["layouts"] = layouts_of(approval.model_dump())
        _write(self._path(approval.decision), json.dumps(document))

    def remove(self, decision: Decision) -> None:
        """Forget an approval that a second person has completed."""
        with suppress(FileNotFoundError):
            self._path(decision).unlink()
            sync_folder(self._directory)

    def drop(self, is_dropped: Callable[[FirstApproval], bool], why: str, *, by_daemon: bool = False) -> None:
        """Forget approvals that no longer count."""
        for approval in filter(is_dropped, self.all()):
            self.remove(approval.decision)
            fields = {**approval.decision.trail_fields, "first": approval.name, "why": why}
            self._trail.record("first-approval-dropped", actor=None if by_daemon else caller(), **fields)

    def _path(self, decision: Decision) -> Path:
        return self._directory / f"{_digest(decision.kind, decision.subject)}.json"


class Proposers:
    """The person behind each job, study, query and request of this member. Methods block, and raise `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._directory = folder.decisions

    def put(self, transaction: bytes, person: str) -> None:
        """Store the proposer durably."""
        make_private_folder(self._directory)
        _write(self._path(transaction.hex()), person)

    def get(self, subject: str) -> str | None:
        """None for another member's proposal, or one from before this member recorded them."""
        try:
            return self._path(subject).read_text("utf-8")
        except FileNotFoundError:
            return None

    def _path(self, subject: str) -> Path:
        return self._directory / "proposers" / _digest(subject)


def _digest(*parts: object) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()


def _read(path: Path) -> FirstApproval | None:
    """A file that is damaged, or has just been removed, approves nothing."""
    try:
        document = read_object(path.read_bytes())
        return FirstApproval.model_validate(with_layouts(document, document.get("layouts")))
    except FileNotFoundError, ValueError:
        return None


def _write(path: Path, text: str) -> None:
    if not path.parent.exists():
        make_private_folder(path.parent)
        sync_folder(path.parent.parent)
    write_atomically(path, text.encode(), mode=PRIVATE_MODE)
