"""Decrypted folders are private, and don't outlive their process for long."""

import os
import signal
import stat
import subprocess
import sys

import psutil
import pytest

from node.app.consent.datasets import memory_folders
from node.app.consent.datasets.memory_folders import memory_folder, remove_abandoned_folders
from node.base.ml.ports import LearnerError

OWNER = """\
import pathlib, sys
from node.app.consent.datasets import memory_folders

memory_folders.MEMORY_ROOT = pathlib.Path(sys.argv[1])
with memory_folders.memory_folder(1) as folder:
    (folder / "scan.png").touch()
    print(flush=True)
    sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(memory_folders, "MEMORY_ROOT", tmp_path)


def test_only_a_folder_whose_process_has_ended_is_deleted(tmp_path):
    with memory_folder(1) as used:
        (abandoned := tmp_path / "lepton-folder-abandoned").mkdir()
        (abandoned / "scan.png").touch()
        (other := tmp_path / "other").mkdir()
        (link := tmp_path / "lepton-folder-link").symlink_to(other)

        remove_abandoned_folders()

        assert set(tmp_path.iterdir()) == {used, other, link}
        assert stat.S_IMODE(used.stat().st_mode) == 0o700
    assert not used.exists()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_the_folder_of_a_killed_process_is_deleted(tmp_path, number):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", OWNER, str(tmp_path)], start_new_session=True, **pipes) as owner:
        owner.stdout.readline()
        assert list(tmp_path.glob("*/scan.png"))
        (watchdog,) = psutil.Process(owner.pid).children()

        watchdog.terminate()
        os.killpg(owner.pid, number)
        # The watchdog has this pipe too, so the read waits for both.
        errors = owner.stderr.read()

    assert (owner.returncode, errors, list(tmp_path.iterdir())) == (-number, b"", [])


def test_a_folder_that_does_not_fit_is_refused():
    with pytest.raises(LearnerError, match="use --shm-size"), memory_folder(1 << 60):
        pass
