"""Decrypted folders are private, and don't outlive their process for long."""

import os
import stat

import pytest

from node.app.consent.datasets import memory_folders
from node.app.consent.datasets.memory_folders import create_memory_folder, remove_abandoned_folders
from node.ml.ports import LearnerError


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(memory_folders, "MEMORY_ROOT", tmp_path)


def test_only_a_folder_whose_process_has_ended_is_deleted(tmp_path):
    (used, descriptor), (abandoned, closed) = create_memory_folder(1), create_memory_folder(1)
    (abandoned / "scan.png").touch()
    (other := tmp_path / "other").mkdir()
    (link := tmp_path / "lepton-folder-link").symlink_to(other)
    os.close(closed)

    remove_abandoned_folders()
    os.close(descriptor)

    assert set(tmp_path.iterdir()) == {used, other, link}
    assert stat.S_IMODE(used.stat().st_mode) == 0o700


def test_a_folder_that_does_not_fit_is_refused():
    with pytest.raises(LearnerError, match="use --shm-size"):
        create_memory_folder(1 << 60)
