"""A member's files of running jobs, after a write was interrupted."""

import hashlib
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from node.base.types import Digest
from node.core.averaging.sum import RuleError
from node.edge.storage import FileSealer
from node.engine.training.files import TrainingFiles

JOB = Digest(b"j" * 32)
KILLED_WHILE_WRITING = """
import os, signal, sys
from pathlib import Path
from node.edge.storage.files import replace_atomically
path = Path(sys.argv[1])
replace_atomically(path, b"model", mode=0o644, prepare=lambda draft, descriptor: os.kill(os.getpid(), signal.SIGKILL))
"""


def test_what_a_killed_daemon_left_of_a_model_is_deleted_and_no_other_file_is(tmp_path: Path) -> None:
    models, inputs, sealer = tmp_path / "models", tmp_path / "inputs", FileSealer(bytes(32))
    files = TrainingFiles(models, inputs, sealer, print)
    digest = files.write_model(JOB, 1, [b"model"])
    kept = files.path(JOB, 1)
    own = kept.with_name(".notes.txt")
    own.write_text("the operator's")
    words = [sys.executable, "-c", KILLED_WHILE_WRITING, str(files.path(JOB, 2))]
    assert subprocess.run(words, check=False).returncode == -signal.SIGKILL
    assert len(list(kept.parent.iterdir())) == 3

    again = TrainingFiles(models, inputs, sealer, print)

    assert set(kept.parent.iterdir()) == {kept, own}
    assert again.model(JOB, 1, digest) == b"model"


def test_a_model_whose_computation_fails_halfway_leaves_the_old_file(tmp_path):
    files = TrainingFiles(tmp_path / "models", tmp_path / "inputs", FileSealer(bytes(32)), print)
    digest = files.write_model(JOB, 1, [b"old ", b"model"])

    def parts():
        yield bytes(1 << 20)
        raise RuleError("not finite")

    with pytest.raises(RuleError):
        files.write_model(JOB, 1, parts())

    assert digest == hashlib.sha256(b"old model").digest()
    assert files.model(JOB, 1, digest) == b"old model"
    assert list(files.path(JOB, 1).parent.iterdir()) == [files.path(JOB, 1)]


def test_of_huge_models_the_best_and_the_last_four_are_kept(tmp_path):
    files = TrainingFiles(tmp_path / "models", tmp_path / "inputs", FileSealer(bytes(32)), print)
    job = bytes(32)
    files.path(job, 0).parent.mkdir()
    for number in range(10):
        files.path(job, number).touch()

    files.forget(job, 10, best=2, model_bytes=16 << 30)

    assert [number for number in range(10) if files.path(job, number).exists()] == [2, 6, 7, 8, 9]
