"""Rows for the learner from the vault: opened into memory, never in the clear on a disk."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from node.app.consent.datasets.approved_data import AWAITS_START_MS, ApprovedRows
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import keep_approval
from node.app.folder.commitments import commit_file
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.folder.vaults import vault_of
from node.base.ml.ports import LearnerError
from node.base.types import Instant, OrgId
from node.core.permits import Kind, Name, Permit
from node.edge.storage import KeyName, held_key
from node.edge.vault import open_source
from node.ledger.contracts.sharing import SHARING, Register
from node.ledger.contracts.training import TRAINING, Approve, JobTerms, Used, job
from node.testing.contract_bench import ContractBench
from tests.tools.approvals import gate_of

ORG = OrgId("ada")
ROWS = b"age,ill\n" + b"".join(b"%d,%d\n" % (30 + at % 60, at % 2) for at in range(5_000))


class Desk:
    """One member's folder with a vault, and its rows."""

    def __init__(self, root: Path) -> None:
        self.folder = Folder(root)
        self.bench = ContractBench(TRAINING, (ORG, "bob"))
        self.job, _ = self.bench.call(ORG, "propose", JobTerms("heart", "p", (), 1, 1, b"{}"))
        self.now_ms = 0
        self.rows = self.started()

    def now(self) -> Instant:
        return Instant(self.now_ms, self.now_ms)

    def vault(self):
        return vault_of(self.folder, ORG, [held_key(KeyName.DATA, 1, bytes(range(32)))])

    def started(self) -> ApprovedRows:
        return ApprovedRows(
            gate_of(ORG, self.folder, self, self.bench.state), self.folder, self.bench.state, self.vault
        )

    def approve(self, selection, used=()) -> None:
        self.bench.call(ORG, "approve", Approve(self.job, bytes(32), 10, used))
        keep_approval(self.folder, ORG, job(self.bench.view, self.job), selection)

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
    path = await desk.rows.choose(desk.job, SelectedDataSet("ada/patients", 1))
    desk.approve(SelectedDataSet("ada/patients", 1))

    assert path.name == "patients.csv"
    assert path.read_bytes() == ROWS
    assert await desk.rows.path(desk.job) == path
    assert not [found for found in desk.folder.root.rglob("*") if found.is_file() and ROWS[:40] in found.read_bytes()]
    assert path.readlink().is_relative_to("/proc")
    await desk.rows.release(desk.job)
    await desk.rows.release(desk.job)
    assert not path.parent.exists()


@pytest.mark.parametrize("starts", [False, True])
async def test_an_approvals_data_stays_open_only_if_the_job_starts_soon(desk: Desk, starts):
    path = await desk.rows.choose(desk.job, SelectedDataSet("ada/patients", 1))
    desk.approve(SelectedDataSet("ada/patients", 1))
    desk.rows.await_start(desk.job)
    desk.now_ms = AWAITS_START_MS - 1
    assert desk.rows.unwanted() == []
    if starts:
        assert await desk.rows.path(desk.job) == path

    desk.now_ms = AWAITS_START_MS

    assert desk.rows.unwanted() == ([] if starts else [desk.job])


async def test_without_in_memory_files_the_error_names_macos_and_the_alternative(desk: Desk, monkeypatch):
    monkeypatch.setattr("node.app.consent.datasets.approved_data.memory_file", lambda _name: None)

    with pytest.raises(LearnerError, match=r"on macOS, jobs and studies cannot read the vault.*--data"):
        await desk.rows.choose(desk.job, SelectedDataSet("ada/patients", 1))


async def test_after_a_restart_the_same_version_is_opened_again(desk: Desk):
    desk.approve(SelectedDataSet("ada/patients", 1))
    again = desk.started()

    assert (await again.path(desk.job)).read_bytes() == ROWS
    await again.close()


async def test_a_plain_file_is_used_where_it_lies_and_without_a_choice_there_are_no_rows(desk: Desk):
    with pytest.raises(LearnerError, match="approve the job with a data file"):
        await desk.rows.path(desk.job)
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    desk.approve(commit_file(file, "rows.csv", bytes(32)))

    assert await desk.rows.path(desk.job) == file


async def test_a_plain_file_that_was_changed_since_its_approval_is_not_trained_on(desk: Desk):
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    desk.approve(commit_file(file, "rows.csv", bytes(32)))
    assert await desk.rows.path(desk.job) == file
    file.write_bytes(ROWS + b"30,1\n")
    with pytest.raises(LearnerError, match=r"rows.csv has changed since it was approved"):
        await desk.rows.path(desk.job)
    file.unlink()
    with pytest.raises(LearnerError, match="cannot read"):
        await desk.rows.path(desk.job)
    file.write_bytes(ROWS)
    assert await desk.rows.path(desk.job) == file


async def test_an_approval_means_its_version_also_where_the_vault_counts_anew(desk: Desk):
    version = desk.vault().records.version("patients")
    desk.approve(SelectedDataSet("ada/patients", 1, version.root))
    desk.vault().records.forget(version)
    desk.vault().records.keep(replace(version, number=3))
    desk.vault().records.keep(replace(version, number=1, digests=version.digests[:1], root=version.digests[0]))

    assert (await desk.rows.path(desk.job)).read_bytes() == ROWS
    await desk.rows.close()
    desk.vault().records.forget(replace(version, number=3))
    with pytest.raises(LearnerError, match="not in its owner's vault"):
        await desk.rows.path(desk.job)


async def test_what_is_no_table_or_not_there_is_refused_in_words(desk: Desk, tmp_path: Path):
    np.savez(tmp_path / "notes.npz", a=np.zeros(1))
    desk.add(tmp_path / "notes.npz", "notes")

    with pytest.raises(LearnerError, match="ada/notes has type npz"):
        await desk.rows.choose(desk.job, SelectedDataSet("ada/notes", 1))
    with pytest.raises(LearnerError, match="has no data set"):
        await desk.rows.choose(desk.job, SelectedDataSet("ada/nothing", 1))


async def test_a_copy_of_budgeted_data_is_refused_although_the_ledger_shows_no_budget(desk: Desk):
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    desk.approve(commit_file(file, "rows.csv", bytes(32)))
    journal_of(desk.folder).append(Permit(Name.of(Kind.BUDGET, "ada/patients"), "", data=("ada/patients",), limit=9))

    with pytest.raises(LearnerError, match="a copy of ada/patients, which has a privacy budget"):
        await desk.rows.path(desk.job)


async def test_a_copy_of_budgeted_data_is_refused_although_the_ledger_claims_to_charge_it(desk: Desk):
    file = desk.folder.root / "rows.csv"
    file.write_bytes(ROWS)
    desk.bench.call(ORG, "register", Register("patients", bytes(32)), contract=SHARING)
    desk.approve(commit_file(file, "rows.csv", bytes(32)), (Used("ada/patients", 1, None),))
    private = replace(journal_of(desk.folder).read().last(Name.of(Kind.JOB, desk.job)), limit=1)
    budget = Permit(Name.of(Kind.BUDGET, "ada/patients"), "", data=("ada/patients",), limit=9)
    journal_of(desk.folder).append(private, budget)

    with pytest.raises(LearnerError, match="a copy of ada/patients, which has a privacy budget"):
        await desk.rows.path(desk.job)


def set_budget(desk: Desk, data: str) -> None:
    journal_of(desk.folder).append(Permit(Name.of(Kind.BUDGET, data), "", data=(data,), limit=9))


async def test_a_budgeted_table_is_found_in_a_folder_under_any_name(desk: Desk, tmp_path: Path):
    copy = tmp_path / "data" / "deep" / "renamed.bin"
    copy.parent.mkdir(parents=True)
    copy.write_bytes(ROWS.replace(b"31", b"32"))
    set_budget(desk, "ada/patients")
    await desk.rows.require_no_bypass(tmp_path / "data", ())

    copy.with_name("link").symlink_to(tmp_path / "rows.csv")

    with pytest.raises(LearnerError, match="--dataset ada/patients"):
        await desk.rows.require_no_bypass(tmp_path / "data", ())


async def test_a_budgeted_folder_of_images_is_recognized(desk: Desk, tmp_path: Path):
    for name, size in (("scans", 4), ("other", 40)):
        (tmp_path / name).mkdir()
        for number in range(2):
            Image.new("L", (size, size), number).save(tmp_path / name / f"{number}.png")
    desk.add(tmp_path / "scans", "scans")
    set_budget(desk, "ada/scans")

    await desk.rows.require_no_bypass(tmp_path / "other", ())
    with pytest.raises(LearnerError, match="a copy of ada/scans"):
        await desk.rows.require_no_bypass(tmp_path / "scans", ())


async def test_data_that_is_open_for_a_review_does_not_replace_the_approved_version(desk: Desk, tmp_path: Path):
    (tmp_path / "other.csv").write_text("age\n1\n")
    desk.add(tmp_path / "other.csv", "other")
    desk.approve(SelectedDataSet("ada/patients", 1, desk.vault().records.version("patients").root))
    await desk.rows.choose(desk.job, SelectedDataSet("ada/other", 1))

    assert (await desk.rows.path(desk.job)).read_bytes() == ROWS
    await desk.rows.close()
