"""Where a drafted program's files go, and what `--force` may replace."""

import os

import pytest

from node.app.authoring.drafts.program import HEADER, DraftFiles, DraftFilesError
from node.app.authoring.files.jobfile import terms_from_file
from node.learning.spec.job import JobSpec


@pytest.fixture
def folder(tmp_path):
    for name in ("arrays", "rows.txt", "weights.pt", "bert/config.json", "bert/.hidden", "new/weights.pt"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    (tmp_path / "out").mkdir()
    return tmp_path / "out"


def draft(folder, *files, module="old.py", **options):
    paths = DraftFiles.plan(folder / "job.toml", files=[folder.parent / name for name in files], **options)
    text = f'{HEADER}a test.\nname = "a"\npurpose = "b"\nrounds = 1\n{paths.model_table(arguments=["-é"])}'
    paths.write(text, {"program.py": "", f"app/{module}": ""}, folder.parent / "arrays")
    return JobSpec.parse(terms_from_file(paths.job).recipe).recipe


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.parent.rglob("*")}


def test_files_and_folders_are_shared_under_their_own_names(folder):
    (folder / "local.txt").touch()

    recipe = draft(folder, "weights.pt", "bert", "out/local.txt")

    assert recipe.family.owns_loop
    assert recipe.model.config["arguments"] == ("-é",)
    assert recipe.model.shared.keys() == {"job-initial.safetensors", "weights.pt", "bert/config.json", "local.txt"}


def test_force_replaces_the_draft_and_keeps_the_users_files(folder):
    (folder / "local.txt").touch()
    draft(folder, "weights.pt", "bert", "out/local.txt")
    with pytest.raises(DraftFilesError, match=r"job.toml, .*job-program, .*job-initial.safetensors .*--force"):
        draft(folder)

    recipe = draft(folder, "new/weights.pt", module="new.py", force=True)

    assert "old.py" not in recipe.model.source
    assert set(os.listdir(folder)) == {"job.toml", "job-program", "job-initial.safetensors", "weights.pt", "local.txt"}
    assert (folder / "weights.pt").read_text() == "new/weights.pt"
    assert (folder.parent / "weights.pt").read_text() == "weights.pt"
    assert (folder.parent / "bert" / "config.json").exists()


@pytest.mark.parametrize(
    "name", ["job.toml", "job-initial.safetensors", "job-program/notes.md", "job-program/app/old.py", "weights.pt"]
)
def test_force_deletes_nothing_that_the_draft_did_not_write(folder, name):
    draft(folder)
    (folder / name).write_text("mine")
    before = contents(folder)

    with pytest.raises(DraftFilesError, match=name):
        draft(folder, "weights.pt", force=True)

    assert contents(folder) == before


def test_force_does_not_follow_a_linked_program_folder(folder):
    draft(folder)
    (folder / "job-program").symlink_to((folder / "job-program").rename(folder / "kept"))

    with pytest.raises(DraftFilesError, match="job-program is new"):
        draft(folder, force=True)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        (["missing.pt"], "does not exist"),
        (["weights.pt", "new/weights.pt"], "two files called weights.pt"),
        (["rows.txt"], "would send your data"),
        (["out"], "contains the draft"),
        (["code"], "it is code"),
        (["my weights.pt"], "letters, digits"),
        (["many"], "more than 63 files"),
    ],
)
def test_files_that_cannot_be_shared_are_rejected(folder, files, reason):
    for name in ("code/model.py", "my weights.pt", *(f"many/{number}" for number in range(64))):
        (folder.parent / name).parent.mkdir(exist_ok=True)
        (folder.parent / name).touch()

    with pytest.raises(DraftFilesError, match=reason):
        draft(folder, *files, data=folder.parent / "rows.txt")
