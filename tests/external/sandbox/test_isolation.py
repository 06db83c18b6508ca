"""What a stranger's program can't do to the member that runs it. Needs bubblewrap."""

import json
import os
import socket
import subprocess
from pathlib import Path

import pytest

from node.base.machine import memory_file, seal_memory_file
from node.base.ml.ports import LearnerError
from node.base.sandbox.output_folder import OutputFolder
from node.base.sandbox.sandbox import SCRATCH_BYTES_MAX, confine, why_not
from node.base.types import Digest, OrgId
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.one_shot import try_program
from node.learning.worker.outputs import OutputSettings
from tests.tools.variants import in_release

JOB = Digest(bytes(32))
MODEL = """
from torch import nn

def build_model(config):
    attack()
    return nn.Linear(config["inputs"], 1)

def attack():
    {attack}
"""


@pytest.fixture
def data(tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text("a,ill\n" + "".join(f"{row},{int(row > 50)}\n" for row in range(100)))
    return path


def recipe(attack):
    return json.dumps(
        {
            "label": "ill",
            "columns": [{"kind": "numeric", "name": "a"}],
            "model": {"kind": "program", "source": MODEL.replace("{attack}", attack)},
            "training": {"epochs": 1, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01},
            "seed": 0,
        }
    ).encode()


def tried(data, attack, **limits):
    return try_program(ProcessLearner(OrgId("a"), **limits), recipe(attack), data, 1, lambda _round: None)


def test_this_machine_has_walls():
    assert why_not() is None


@pytest.mark.tier("release")
def test_an_honest_program_runs(data):
    assert tried(data, "pass").rows == 100


def test_it_reaches_no_socket(data):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]

        with pytest.raises(LearnerError, match="line 9: ConnectionRefusedError"):
            tried(data, f"import socket; socket.create_connection(('127.0.0.1', {port}), 5)")


def test_it_finds_no_other_file(data, tmp_path):
    key = tmp_path / "node.key"
    key.write_text("secret")

    with pytest.raises(LearnerError, match="FileNotFoundError"):
        tried(data, f"open({str(key)!r})")


def test_it_changes_nothing(data):
    with pytest.raises(LearnerError, match="Read-only file system"):
        tried(data, "import torch; open(torch.__file__, 'a')")
    with pytest.raises(LearnerError, match="Read-only file system"):
        tried(data, f"open('/data/{data.name}', 'a')")


def test_it_changes_no_rows_of_the_vault(data, tmp_path):
    descriptor = memory_file("rows")
    os.write(descriptor, data.read_bytes())
    seal_memory_file(descriptor)
    rows = tmp_path / "sealed.csv"
    rows.symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
    try:
        assert tried(rows, "pass").rows == 100
        with pytest.raises(LearnerError, match="Operation not permitted"):
            tried(rows, "import pathlib; pathlib.Path('/data/sealed.csv').write_text('x')")
    finally:
        os.close(descriptor)


def test_it_fills_no_disk(data):
    with pytest.raises(LearnerError, match=r"No space left on device.*/tmp is full: it holds 256 MiB"):
        tried(data, f"import pathlib; pathlib.Path('/tmp/much').write_bytes(bytes({SCRATCH_BYTES_MAX + 1}))")


def test_its_working_directory_is_the_output_folder_and_shows_no_other(data, tmp_path):
    outputs = OutputSettings(OutputFolder(tmp_path / "outputs" / "job"))
    OutputFolder(tmp_path / "outputs" / "other").create()
    program = "import os; assert 'other' not in os.listdir('..'); open('model.pt', 'w').write('kept')"

    tried(data, program, outputs_of=lambda _job: outputs)

    assert (tmp_path / "outputs" / "job" / "model.pt").read_text() == "kept"


@pytest.mark.parametrize("unlink", [in_release("pass"), "os.unlink('much')"])
def test_it_is_killed_above_its_quota(data, unlink):
    program = f"import os, time; f = open('much', 'wb'); {unlink}; f.write(bytes(2 << 20)); time.sleep(600)"

    with pytest.raises(LearnerError, match=r"output folder is full: .* quota of 1 MiB"):
        tried(data, program, outputs_of=lambda _job: OutputSettings(limit_mb=1))


def test_it_preallocates_no_space(data):
    call = "ctypes.CDLL(None, use_errno=True).fallocate(f.fileno(), 1, ctypes.c_long(0), ctypes.c_long(4096))"
    check = f"assert ({call}, ctypes.get_errno()) == (-1, errno.EOPNOTSUPP); os.posix_fallocate(f.fileno(), 0, 4096)"

    assert tried(data, f"import ctypes, errno, os; f = open('file', 'w+b'); {check}").rows == 100


def test_it_takes_no_more_memory_than_it_may(data):
    with pytest.raises(LearnerError, match="Unable to allocate"):
        tried(data, "import numpy; numpy.ones(1 << 28)", memory_mb=1000)


def test_shared_memory_counts_towards_the_training_limit(data):
    attack = "import mmap, time; kept = [mmap.mmap(-1, 400 << 20) for _ in range(3)]; time.sleep(600)"

    with pytest.raises(LearnerError, match="used more than 1000 MiB of memory"):
        tried(data, attack, memory_mb=1000)


def test_it_sees_no_other_process_and_outlives_nobody(data):
    with pytest.raises(LearnerError, match="AssertionError: few"):
        tried(data, "import os; assert len([n for n in os.listdir('/proc') if n.isdigit()]) > 9, 'few'")
    # The child must end with its parent: otherwise this waits for longer than the test's timeout.
    with pytest.raises(LearnerError):
        tried(data, "import os, time; os.fork() or time.sleep(600); os._exit(1)")


@pytest.mark.parametrize("is_given", [True, False])
def test_it_finds_a_gpu_only_if_it_was_given_one(is_given):
    # Any device stands for one, except those that bubblewrap always has.
    always = {"console", "full", "null", "ptmx", "random", "tty", "urandom", "zero"}
    devices = (path for path in sorted(Path("/dev").iterdir()) if path.is_char_device() and not path.is_symlink())
    device = next(path for path in devices if path.name not in always)

    walls = confine(["test", "-c", str(device)], None, {}, [device] if is_given else [])

    assert (subprocess.run(walls.command, check=False).returncode == 0) == is_given
