"""`watch_opens` sees every way to open the data, and claims nothing that it cannot prove."""

import ctypes
import os
import subprocess
import sys
from pathlib import Path

import pytest

from node.base.machine import memory_file
from node.base.sandbox.data_watch import watch_opens

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")


@pytest.fixture
def data(tmp_path):
    for name in ("data/a/b/rows", "outside/rows", "outside/folder/rows", "other"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("1")
    (tmp_path / "data" / "file-link").symlink_to(tmp_path / "outside" / "rows")
    (tmp_path / "data" / "folder-link").symlink_to(tmp_path / "outside" / "folder")
    return tmp_path / "data"


def open_in_c(path):
    os.close(ctypes.CDLL(None).open(os.fsencode(path), os.O_RDONLY))


def open_in_child(path):
    subprocess.run(["cat", path], capture_output=True, check=True)


@pytest.mark.parametrize("name", ["", "a/b/rows"])
def test_untouched_data_is_reported(data, name):
    with watch_opens(data / name) as is_unopened:
        (data.parent / "other").read_text()

        assert is_unopened()


@pytest.mark.parametrize("read", [Path.read_text, open_in_c, open_in_child])
@pytest.mark.parametrize("name", ["a/b/rows", "file-link", "folder-link/rows"])
def test_an_open_is_seen(data, name, read):
    for watched in (data, data / name):
        with watch_opens(watched) as is_unopened:
            read(data / name)

            assert not is_unopened()


def test_listing_counts_as_opening(data):
    with watch_opens(data) as is_unopened:
        os.listdir(data / "a")

        assert not is_unopened()


def test_an_open_of_data_from_the_vault_is_seen():
    with open(memory_file("rows"), "rb") as file:
        path = Path(f"/proc/self/fd/{file.fileno()}")
        with watch_opens(path) as is_unopened:
            path.read_bytes()

            assert not is_unopened()


def test_data_that_cannot_be_watched_proves_nothing(data):
    (data / "loop").symlink_to(data)

    for path in (data, data / "missing"):
        with watch_opens(path) as is_unopened:
            assert not is_unopened()
