"""No command or reader follows a link, or opens a pipe, that a program left in its output folder."""

import os
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.api import Member
from node.app.authoring.files.jobfile import read_job_file, with_program
from node.base.errors import EXPLAINED
from node.base.output_links import require_no_output_link
from node.base.sandbox.bundle import read_program
from node.base.sandbox.data_folder import scan
from node.cli.main import lepton
from node.edge.vault import open_source
from node.tables import file_source
from tests.unit.base.sandbox.test_bundle import write

JOB = "north/outputs/0123456789abcdef"
REFUSAL = f"in the output folder /.*/{JOB},"


@pytest.fixture(autouse=True)
def member(tmp_path, monkeypatch):
    settings = 'org = "north"\nlisten = "127.0.0.1:7400"\n'
    write(tmp_path, {"north/node.toml": settings, "north/data/other.csv": "a\n1\n", f"{JOB}/runs/own.csv": "a\n2\n"})
    monkeypatch.chdir(tmp_path)
    Path(JOB, "runs/link.csv").symlink_to("../../../data/other.csv")
    Path(JOB, "folder").symlink_to("../../data")
    os.mkfifo(f"{JOB}/pipe.csv")
    Path("shortcut").symlink_to(JOB)
    Path("alias.csv").symlink_to(f"{JOB}/runs/link.csv")
    Path("loop").symlink_to("loop")


@pytest.mark.parametrize(
    "path",
    [
        f"{JOB}/runs/link.csv",
        f"{JOB}/pipe.csv",
        f"{JOB}/folder/other.csv",
        f"{JOB}/folder/../node.toml",
        "shortcut/runs/../runs/link.csv",
        "alias.csv",
    ],
)
def test_every_route_to_a_special_file_is_rejected(path):
    with pytest.raises(OSError, match=REFUSAL):
        require_no_output_link(path)


def test_regular_files_and_the_operators_own_links_are_read():
    for path in ("loop", "absent/file", "\0"):
        require_no_output_link(path)

    assert read_program(Path("shortcut/runs/own.csv")) == "a\n2\n"


def test_output_folders_on_another_disk_are_recognized():
    Path("north/outputs").rename("disk")
    Path("north/outputs").symlink_to("../disk")

    with pytest.raises(OSError, match=r"in the output folder /.*/disk/0123456789abcdef,"):
        require_no_output_link(f"{JOB}/runs/link.csv")


@pytest.mark.parametrize("read", [file_source, open_source, read_program, read_job_file])
def test_readers_reject_a_linked_file(read):
    with pytest.raises(EXPLAINED, match=REFUSAL):
        read(Path("alias.csv"))


@pytest.mark.parametrize("read", [scan, open_source, read_program])
def test_readers_reject_a_folder_with_a_link(read):
    with pytest.raises(EXPLAINED, match=REFUSAL):
        read(Path("shortcut/runs"))


@pytest.mark.parametrize("name", ["alias.csv", "shortcut/runs"])
def test_a_job_file_cannot_share_a_link(name):
    with pytest.raises(EXPLAINED, match=REFUSAL):
        with_program(Path("job.toml"), {"model": {"file": "perceptron", "files": [name], "share_files": True}})


async def test_the_client_rejects_a_linked_model():
    async with Member(Path("north")) as north:
        with pytest.raises(EXPLAINED, match=REFUSAL):
            await north.models.show(Path("alias.csv"))


@pytest.mark.parametrize(
    "words", ["job new --script a.py --file alias.csv", "schema register alias.csv", "job new --out=alias.csv"]
)
def test_commands_reject_a_link_in_any_argument(words):
    with pytest.raises(OSError, match=REFUSAL):
        CliRunner().invoke(lepton, ["--dir", "north", *words.split()], catch_exceptions=False)
