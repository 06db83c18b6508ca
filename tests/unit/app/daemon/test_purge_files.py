"""Which files a purge takes for a job's, and how it deletes them."""

import pytest

from node.app.consent.entries.shown import Shown
from node.app.daemon.purge.files import delete, stored_files
from node.app.daemon.purge.scope import Scope, stems_of
from node.app.folder.settings import Folder
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import PinSlot
from node.ledger.memory import MemoryState

JOB = bytes([0xAB]) * 32
TWIN = JOB[:8] + bytes(24)
FULL, SHORT = JOB.hex(), JOB.hex()[:16]


def create(root, *paths):
    for path in paths:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text("content")


def test_a_jobs_files_are_found_in_every_place_but_not_its_approvals(tmp_path):
    own = {
        f"inputs/{SHORT}-state-3.sealed",
        f"inputs/{FULL}.key",
        f"logs/{FULL}.1.log",
        f"models/starts/job-{FULL}.safetensors",
        f"tracking/{FULL}.jsonl",
    }
    create(tmp_path, *own, f"approvals/{FULL}.json", f"data/{SHORT}.csv", f"models/{SHORT}0/copy")

    stored = stored_files(Folder(tmp_path))

    assert {str(each.path.relative_to(tmp_path)) for each in stored} == own
    assert {each.stem for each in stored} == {FULL, SHORT}


def test_a_twin_does_not_take_the_files_under_a_shared_short_id():
    shown = Shown("ada", MemoryState(), Journal([Release(Name.of(Kind.JOB, JOB), PinSlot(JOB).key, JOB)]))

    own, twins = (stems_of(shown, Scope("job", id_, "heart", (id_,)), {SHORT}) for id_ in (JOB, TWIN))

    assert (own, twins) == ({JOB: [FULL, SHORT]}, {TWIN: [TWIN.hex()]})


def test_one_failure_does_not_keep_the_other_files(tmp_path):
    create(tmp_path, f"outputs/{SHORT}/deep/file", "elsewhere/file")
    (tmp_path / "models").mkdir()
    (tmp_path / "models" / SHORT).symlink_to(tmp_path / "elsewhere")

    with pytest.raises(OSError, match="symbolic link"):
        delete(stored_files(Folder(tmp_path)))

    assert list((tmp_path / "outputs").iterdir()) == []
    assert (tmp_path / "elsewhere/file").exists()
