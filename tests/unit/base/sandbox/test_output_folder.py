import os
import stat

import pytest

from node.base.sandbox.output_folder import DEPTH_MAX, OutputFolder


@pytest.fixture
def outputs(tmp_path):
    folder = OutputFolder(tmp_path / "outputs" / "job")
    folder.create()
    return folder


@pytest.fixture
def secret(tmp_path):
    (tmp_path / "keys").mkdir()
    (tmp_path / "keys" / "node.key").write_text("secret")
    return tmp_path / "keys" / "node.key"


def nest(folder, depth):
    descriptor = os.open(folder, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("deeper", dir_fd=descriptor)
        descriptor, parent = os.open("deeper", os.O_RDONLY, dir_fd=descriptor), descriptor
        os.close(parent)
    os.close(descriptor)


def test_only_the_owner_can_reach_the_folder(outputs):
    assert stat.S_IMODE(outputs.path.parent.stat().st_mode) == 0o700


def test_a_missing_folder_is_empty(tmp_path):
    missing = OutputFolder(tmp_path / "missing")

    missing.clear()

    assert list(missing.entries()) == []


def test_listing_and_deleting_follow_no_link_and_open_no_pipe(outputs, secret):
    (outputs.path / "runs").mkdir()
    (outputs.path / "runs" / "file").symlink_to(secret)
    (outputs.path / "folder").symlink_to(secret.parent)
    (outputs.path / "loop").symlink_to("loop")
    os.mkfifo(outputs.path / "pipe")

    paths = sorted(entry.path for entry in outputs.entries())
    outputs.clear()

    assert paths == ["folder", "loop", "pipe", "runs", "runs/file"]
    assert os.listdir(outputs.path) == []
    assert secret.read_text() == "secret"


def test_folders_without_permissions_are_listed_and_deleted(outputs):
    for action in (lambda: len(list(outputs.entries())) == 2, lambda: outputs.clear() is None):
        outputs.open("locked/file").close()
        for path in ("locked/file", "locked", "."):
            (outputs.path / path).chmod(0)

        assert action()
        outputs.clear()

    assert os.listdir(outputs.path) == []


@pytest.mark.tier("ci")
def test_a_tree_deeper_than_any_path_is_listed_in_part_and_deleted(outputs):
    nest(outputs.path, 1100)

    entries = list(outputs.entries())
    outputs.clear()

    assert len(entries) == DEPTH_MAX
    assert sum(not entry.is_complete for entry in entries) == 1
    assert os.listdir(outputs.path) == []


def test_open_creates_folders_and_keeps_the_content(outputs):
    for content in (b"1", b"2"):
        with outputs.open("a/b/events") as file:
            file.seek(0, os.SEEK_END)
            file.write(content)

    assert (outputs.path / "a/b/events").read_bytes() == b"12"


@pytest.mark.parametrize("name", ["file", "folder/node.key", "hard", "pipe"])
def test_open_accepts_only_regular_files_inside(outputs, secret, name):
    (outputs.path / "file").symlink_to(secret)
    (outputs.path / "folder").symlink_to(secret.parent)
    (outputs.path / "hard").hardlink_to(secret)
    os.mkfifo(outputs.path / "pipe")

    with pytest.raises(OSError, match=name.split("/")[0]):
        outputs.open(name)

    assert secret.read_text() == "secret"


def test_only_links_pipes_and_sockets_are_removed(outputs, secret):
    (outputs.path / "runs").mkdir()
    (outputs.path / "runs" / "last.pt").write_text("weights")
    (outputs.path / "runs" / "best.pt").symlink_to(secret)
    (outputs.path / "folder").symlink_to(secret.parent)
    os.mkfifo(outputs.path / "pipe")
    os.mknod(outputs.path / "socket", stat.S_IFSOCK)
    (outputs.path / "runs").chmod(0)

    outputs.remove_special_files()

    assert sorted(entry.path for entry in outputs.entries()) == ["runs", "runs/last.pt"]
    assert secret.read_text() == "secret"
