import os
import shutil
import sys

import psutil
import pytest

from node.base.sandbox import quota
from node.base.sandbox.output_folder import DEPTH_MAX, OutputFolder
from node.base.sandbox.quota import Quota

FULL = "is full: the program wrote more than its quota of 1 MiB. Delete it, or raise `outputs_mb`"


@pytest.fixture
def limits(tmp_path):
    return Quota(OutputFolder(tmp_path), 1, "Delete it", is_lasting=True)


def test_a_file_counts_once_and_a_link_not_as_its_target(tmp_path, limits):
    (tmp_path / "checkpoint").write_bytes(bytes(600_000))
    (tmp_path / "best").hardlink_to(tmp_path / "checkpoint")
    (tmp_path / "libraries").symlink_to(sys.prefix)
    assert limits.why_exceeded() is None

    (tmp_path / "second").write_bytes(bytes(600_000))

    assert FULL in limits.why_exceeded()


def test_a_sparse_file_counts_in_full(tmp_path, limits):
    (tmp_path / "sparse").touch()
    os.truncate(tmp_path / "sparse", 2 << 20)

    assert FULL in limits.why_exceeded()


def test_empty_files_count(tmp_path, limits):
    for number in range(257):
        (tmp_path / str(number)).touch()

    assert FULL in limits.why_exceeded()


def test_the_number_of_names_is_limited(tmp_path, limits, monkeypatch):
    monkeypatch.setattr(quota, "ENTRIES_MAX", 3)
    (tmp_path / "file").touch()
    for name in "abc":
        (tmp_path / name).hardlink_to(tmp_path / "file")

    assert "more than 3 files and folders" in limits.why_exceeded()


def test_files_in_a_folder_without_permissions_count(tmp_path, limits):
    (tmp_path / "locked").mkdir()
    (tmp_path / "locked" / "file").write_bytes(bytes(2 << 20))
    (tmp_path / "locked").chmod(0)

    assert FULL in limits.why_exceeded()


def test_a_tree_that_is_too_deep_to_measure_exceeds_the_quota(tmp_path, limits):
    tmp_path.joinpath(*"a" * DEPTH_MAX).mkdir(parents=True)

    assert "nested 32 levels deep" in limits.why_exceeded()


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_deleted_file_counts_while_it_is_open(tmp_path, limits):
    with (tmp_path / "hidden").open("wb") as file:
        (tmp_path / "hidden").unlink()
        file.write(bytes(2 << 20))

        assert limits.why_exceeded() is None
        assert FULL in limits.why_exceeded([psutil.Process()])


def test_a_program_must_leave_space_on_the_disk(tmp_path, monkeypatch):
    usage = shutil.disk_usage(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage._replace(free=free))
    free = 600 << 20
    limits = Quota(OutputFolder(tmp_path), 1, "Delete it", is_lasting=True)
    assert (limits.may_have_grown(), limits.why_disk_is_full()) == (False, None)

    free = 299 << 20

    assert limits.may_have_grown()
    assert "only 299 MiB left" in limits.why_disk_is_full()
