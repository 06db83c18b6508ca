"""Files that appear when they are whole, in folders where others may have left links."""

import os
import stat
from contextlib import suppress
from pathlib import Path

import pyarrow
import pytest

from node.base.atomic_files import atomic_write
from node.cli.basics import write_out
from node.tables import open_writer


def test_a_draft_is_private_follows_no_link_and_becomes_the_file(tmp_path: Path) -> None:
    foreign, path = tmp_path / "foreign", tmp_path / "rows.csv"
    foreign.write_text("another's")
    for left in (".rows.csv.partial", ".rows.csv.part", "rows.csv"):
        (tmp_path / left).symlink_to(foreign)

    with atomic_write(path) as file:
        file.write(b"a\n1\n")
        mode = stat.S_IMODE(Path(file.name).stat().st_mode)

    assert mode == 0o600
    assert foreign.read_text() == "another's"
    assert not path.is_symlink()
    assert path.read_bytes() == b"a\n1\n"


def write_table(path: Path) -> None:
    with open_writer(path) as writer:
        writer.write(pyarrow.RecordBatch.from_pydict({"a": [1]}))


@pytest.mark.parametrize("write", [write_table, lambda path: write_out(path, "{}")], ids=["table", "text"])
def test_tables_and_texts_are_not_written_through_a_link_that_waits_for_them(tmp_path: Path, write) -> None:
    for left in (".rows.csv.partial", ".rows.csv.part"):
        (tmp_path / left).symlink_to(tmp_path / "foreign")

    write(tmp_path / "rows.csv")

    assert (tmp_path / "rows.csv").read_bytes()
    assert not (tmp_path / "foreign").exists()


def test_two_drafts_of_one_file_do_not_meet_and_a_failed_one_leaves_nothing(tmp_path: Path) -> None:
    path = tmp_path / "rows.csv"

    with atomic_write(path) as first:
        first.write(b"first")
        with suppress(InterruptedError), atomic_write(path) as second:
            second.write(b"second")
            raise InterruptedError

    assert path.read_bytes() == b"first"
    assert os.listdir(tmp_path) == ["rows.csv"]
