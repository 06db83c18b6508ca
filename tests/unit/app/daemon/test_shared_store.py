"""The store of the files that jobs share."""

import hashlib
import json
from types import SimpleNamespace

import pytest

from node.app.daemon.shared_store import SharedStore
from node.app.folder.program_files import make_shared_folder
from node.app.folder.settings import Folder
from node.base.sandbox.extra_files import STAGED
from node.ledger.contracts.training import JobState

SOURCE = b"x = 1\n"
DIGEST = hashlib.sha256(SOURCE).digest()


def job_in(state):
    terms = SimpleNamespace(recipe=json.dumps({"model": {"kind": "program", "sha256": DIGEST.hex()}}).encode())
    id_ = hashlib.sha256(state.name.encode()).digest()
    return SimpleNamespace(id=id_, state=state, active=False, result=None, proposer="a", terms=terms)


def test_a_request_for_an_ended_job_leaves_a_new_proposals_file_alone(tmp_path):
    store, ended, proposed = SharedStore("a", Folder(tmp_path)), job_in(JobState.FAILED), job_in(JobState.PROPOSED)
    (make_shared_folder(Folder(tmp_path), STAGED) / DIGEST.hex()).write_bytes(SOURCE)

    store.reuse(ended, DIGEST, [])
    store.tidy([ended, proposed])

    assert store.path(proposed.id, DIGEST).read_bytes() == SOURCE


@pytest.mark.parametrize(
    ("proposer", "is_reused"),
    [("approver", True), ("invited", False), ("forged", False), ("own", False)],
)
def test_only_a_member_that_took_part_in_a_job_can_reuse_its_file(tmp_path, proposer, is_reused):
    store = SharedStore("own", Folder(tmp_path))
    earlier = job_in(JobState.DONE)
    earlier.terms.participants = ("a", "approver", "invited", "own")
    earlier.approvals = [SimpleNamespace(org=org) for org in ("a", "approver", "forged", "own")]
    (store.make_folder(earlier.id) / DIGEST.hex()).write_bytes(SOURCE)
    job = job_in(JobState.PROPOSED)
    job.proposer = proposer

    assert store.reuse(job, DIGEST, [earlier]) == is_reused
    assert store.path(job.id, DIGEST).exists() == is_reused
