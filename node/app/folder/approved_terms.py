"""Binds this member's approval of a job or study to the terms that it had at that time.

A member that is far behind adopts a snapshot on a quorum's word. A forged one could show an approved id with another
recipe, without differential privacy, or as a job instead of a study.
"""

from dataclasses import replace
from pathlib import Path

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import Digest
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.options import named_terms

OTHER_TERMS = (
    "The ledger's terms differ from those that this member approved. Either its record in approvals/ is damaged, or a "
    "quorum has forged the ledger's state. Its operator should compare the ledger with those of trusted members."
)


def keep_terms(approvals: Path, approved: JobView | StudyView) -> None:
    """Record the terms that the operator approves. Blocking; raises `OSError`."""
    make_private_folder(approvals)
    write_atomically(_path(approvals, approved.id), _digest(approved), mode=PRIVATE_MODE)


def why_other_terms(approvals: Path, shown: JobView | StudyView) -> str | None:
    """A reason that may be published, if other terms were approved for this id. Releases up to 0.4.0 recorded none."""
    path = _path(approvals, shown.id)
    return OTHER_TERMS if path.exists() and path.read_bytes() != _digest(shown) else None


def _path(approvals: Path, id_: Digest) -> Path:
    return approvals / f"{id_.hex()}.terms"


def _digest(view: JobView | StudyView) -> bytes:
    if isinstance(view, StudyView):
        return digest("lepton/approved/study", encode(view.terms))
    # A job can start without the participants that have not approved it.
    parts = (replace(view.terms, participants=()), *named_terms(view.options))
    return digest("lepton/approved/job", *map(encode, parts))
