"""Rows for the learner from the vault: opened into memory, never in the clear on a disk."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from node.app.folder.approved_data import ApprovedRows, SelectedDataSet
from node.app.folder.commitments import commit_file, keep
from node.app.folder.settings import Folder
from node.app.folder.vaults import vault_of
from node.base.types import Digest, Instant, OrgId
from node.edge.storage import KeyName, held_key
from node.edge.vault import open_source
from node.ledger.memory import MemoryState
from node.ml.ports import LearnerError

ORG, JOB = OrgId("ada"), Digest(b"j" * 32)
ROWS = b"age,ill\n" + b"".join(b"%d,%d\n" % (30 + at % 60, at % 2) for at in range(5_000))


class Desk:
    """One member's folder with a vault, and its rows."""

    def __init__(self, root: Path) -> None:
        self.folder = Folder(root)
        self.rows = self.started()

    def now(self) -> Instant:
        return Instant(0, 0)

    def vault(self):
        return vault_of(self.folder, ORG, [held_key(KeyName.DATA, 1, bytes(range(32)))])

    def started(self) -> ApprovedRows:
        return ApprovedRows(ORG, self.folder, MemoryState(), self, self.vault)

    def add(self, file: Path, name: str) -> None:
        self.vault().add(open_source(file), name, label="", purpose="", now_ms=1)


@pytest.fixture
def desk(tmp_path: Path) -> Desk:
    made = Desk(tmp_path / "ada")
    file = tmp_path / "rows.csv"
    file.write_bytes(ROWS)
    made.add(file, "patients")
    return made


async def test_a_version_of_the_vault_is_read_through_a_link_and_is_on_no_disk(desk: Desk):
    path = await desk.rows.choose(JOB, SelectedDataSet("ada/patients", 1))
    await desk.rows.keep(JOB, SelectedDataSet("ada/patients", 1))

    assert path.name == "patients.csv"
    assert path.read_bytes() == ROWS
    assert await desk.rows.path(JOB) == path
    assert not [found for found in desk.folder.root.rglob("*") if found.is_file() and ROWS[:40] in found.read_bytes()]
    assert path.readlink().is_relative_to("/proc")
    await desk.rows.release(JOB)
    await desk.rows.release(JOB)
    assert not path.parent.exists()


async def test_after_a_restart_the_same_version_is_opened_again(desk: Desk):
    await desk.rows.keep(JOB, SelectedDataSet("ada/patients", 1))
    again = desk.started()

    assert (await again.path(JOB)).read_bytes() == ROWS
    await again.close()


@pytest.mark.parametrize("note", ["", "[]", "{}", '{"number": null, "data": ""}', '{"path": "rows.csv", "salt": 5}'])
async def test_a_damaged_note_of_the_choice_is_told_with_what_to_do(desk: Desk, note: str):
    await desk.rows.keep(JOB, SelectedDataSet("ada/patients", 1))
    (file,) = desk.folder.approvals.iterdir()
    file.write_text(note)

    with pytest.raises(LearnerError, match=f"{file} .* is damaged: restore it"):
        await desk.started().path(JOB)


async def test_a_plain_file_is_used_where_it_lies_and_without_a_choice_there_are_no_rows(desk: Desk):
    with pytest.raises(LearnerError, match="approve the job with a data file"):
        await desk.rows.path(JOB)
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    keep(desk.folder.approvals, JOB.hex(), commit_file(file, "rows.csv", bytes(32)))

    assert await desk.rows.path(JOB) == file


async def test_a_plain_file_that_was_changed_since_its_approval_is_not_trained_on(desk: Desk):
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    keep(desk.folder.approvals, JOB.hex(), commit_file(file, "rows.csv", bytes(32)))
    assert await desk.rows.path(JOB) == file
    file.write_bytes(ROWS + b"30,1\n")
    with pytest.raises(LearnerError, match=r"rows.csv has changed since it was approved"):
        await desk.rows.path(JOB)
    file.unlink()
    with pytest.raises(LearnerError, match="cannot read"):
        await desk.rows.path(JOB)
    file.write_bytes(ROWS)
    assert await desk.rows.path(JOB) == file


async def test_an_approval_means_its_version_also_where_the_vault_counts_anew(desk: Desk):
    version = desk.vault().records.version("patients")
    await desk.rows.keep(JOB, SelectedDataSet("ada/patients", 1, version.root))
    desk.vault().records.forget(version)
    desk.vault().records.keep(replace(version, number=3))
    desk.vault().records.keep(replace(version, number=1, digests=version.digests[:1], root=version.digests[0]))

    assert (await desk.rows.path(JOB)).read_bytes() == ROWS
    await desk.rows.close()
    desk.vault().records.forget(replace(version, number=3))
    with pytest.raises(LearnerError, match="that was approved is not in the vault"):
        await desk.rows.path(JOB)


async def test_what_is_no_table_or_not_there_is_refused_in_words(desk: Desk, tmp_path: Path):
    np.savez(tmp_path / "notes.npz", a=np.zeros(1))
    desk.add(tmp_path / "notes.npz", "notes")

    with pytest.raises(LearnerError, match="ada/notes has type npz"):
        await desk.rows.choose(JOB, SelectedDataSet("ada/notes", 1))
    with pytest.raises(LearnerError, match="has no data set"):
        await desk.rows.choose(JOB, SelectedDataSet("ada/nothing", 1))


@pytest.mark.parametrize("recorded", ["{}/data/rows.csv", "/srv/data/rows.csv", "../old/rows.csv"])
async def test_a_path_that_a_release_recorded_as_typed_is_found_in_a_moved_folder(desk: Desk, tmp_path, recorded):
    """In the second case the folder itself was named data, so two files have a fitting name."""
    root = desk.folder.root
    (root / "data").mkdir()
    approved, other = root / "data" / "rows.csv", root / "rows.csv"
    if "{}" not in recorded:
        approved, other = other, approved
    approved.write_bytes(ROWS)
    other.write_bytes(b"other rows")
    keep(desk.folder.approvals, JOB.hex(), commit_file(approved, recorded.format(root), bytes(32)))
    desk.folder = Folder(root.rename(tmp_path / "restored"))

    path = await desk.started().path(JOB)

    assert path == desk.folder.root / approved.relative_to(root)
    path.write_bytes(b"changed rows")
    with pytest.raises(LearnerError, match="has changed since it was approved"):
        await desk.started().path(JOB)
