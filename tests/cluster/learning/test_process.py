"""The learner in the daemon and its real child processes: answers, crashes, limits, ends."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import numpy as np
import psutil
import pytest

from node.base.ml.ports import Learner, LearnerError, PreparedModel
from node.base.sandbox.process import STDERR_BYTES_MAX
from node.base.types import Digest, OrgId
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.statistics import write_blob
from node.learning.training.initialization import initial_parameters
from node.learning.worker.learner import PROCESSES_MAX, ProcessLearner
from node.learning.worker.output_checks import prepared_model
from tests.tools.forking.client import children

JOB = Digest(bytes(32))
A, B = OrgId("a"), OrgId("b")


def recipe(hidden: list[int] | None = None, **training: object) -> bytes:
    return json.dumps(
        {
            "label": "ill",
            "columns": [{"kind": "numeric", "name": "age"}],
            "model": {"kind": "mlp", "hidden": hidden} if hidden else {"kind": "logistic"},
            "training": {"epochs": 2, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1, "momentum": 0.5}
            | training,
            "seed": 0,
        }
    ).encode()


PREPROCESSING = prepared_model(recipe(), {A: write_blob({"age": range(30)}, {})}, b"").preprocessing


@pytest.fixture
def data(tmp_path: Path) -> Path:
    path = tmp_path / "rows.csv"
    path.write_text("age,ill\n" + "".join(f"{row},{int(row > 15)}\n" for row in range(30)))
    return path


@pytest.fixture
async def learner() -> AsyncIterator[ProcessLearner]:
    learner = ProcessLearner(A)
    yield learner
    await learner.close_all()


async def prepared(learner: Learner, data: Path, declared: bytes) -> PreparedModel:
    statistics = await learner.statistics(JOB, declared, data)
    return await learner.prepare(JOB, declared, {A: statistics.blob, B: statistics.blob})


def ignore(_line: str) -> None:
    pass


def repeated(data: Path, times: int) -> Path:
    header, _, rows = data.read_text().partition("\n")
    path = data.with_name("repeated.csv")
    path.write_text(f"{header}\n{rows * times}")
    return path


async def begin_long_training(learner: Learner, data: Path) -> asyncio.Task[object]:
    """Returns after the first of 1,000 epochs. The rest takes far longer than a test needs to interrupt it."""
    many = repeated(data, 20)
    plan = await prepared(learner, many, recipe(epochs=1000, batch_rows=1))
    begun = asyncio.Event()
    training = asyncio.create_task(
        learner.train(JOB, plan.preprocessing, many, 1, plan.initial, lambda _line: begun.set())
    )
    await begun.wait()
    return training


async def test_a_job_from_statistics_to_model_file(learner, data):
    told: list[str] = []
    plan = await prepared(learner, data, recipe())
    process = learner.process_id(JOB)

    first = await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, told.append)
    second = await learner.train(JOB, plan.preprocessing, data, 2, first.parameters, told.append)

    assert len(plan.initial) == 4 * plan.length
    assert plan.initial == initial_parameters(read_preprocessing(plan.preprocessing))
    assert second.loss < first.loss
    assert told == ["epoch 1 of 2", "epoch 2 of 2"] * 2
    assert learner.process_id(JOB) == process, "the process stays warm"
    assert learner.worked_s(JOB) > 0
    file = write_model(plan.preprocessing, second.parameters)
    assert open_model(file) == (plan.preprocessing, second.parameters)
    await learner.close(JOB)
    assert not psutil.pid_exists(process)


async def test_what_the_others_hear_of_training_says_nothing_of_the_rows(learner, data):
    declared = json.loads(recipe())
    declared["columns"].append({"kind": "categorical", "name": "town", "categories": ["north", "south"]})
    data.write_text(
        "age,town,ill\n" + "".join(f"{row},{'north' if row else 'east'},{int(row > 15)}\n" for row in range(30))
    )
    told: list[str] = []

    plan = await prepared(learner, data, json.dumps(declared).encode())
    await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, told.append)

    assert told == ["epoch 1 of 2", "epoch 2 of 2"]


@pytest.mark.parametrize("others", [0, 4, 5])
async def test_whose_rows_have_one_label_is_told_what_that_does_to_the_model(learner, data, others):
    """Those with a label that under five rows have are not trained on."""
    data.write_text("age,ill\n" + "".join(f"{row},{int(row < others)}\n" for row in range(30)))

    notes = (await learner.statistics(JOB, recipe(), data)).notes

    assert any("unless another participant has rows with label 1" in note for note in notes) == (others < 5)


async def test_rows_that_changed_are_read_again(learner, data):
    plan = await prepared(learner, data, recipe())
    before = await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    data.write_text("age,ill\n" + "".join(f"{row},{int(row <= 15)}\n" for row in range(30)) + "\n")
    after = await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    assert after.parameters != before.parameters


async def test_refusals_in_words_leave_the_process_warm(learner, data, tmp_path):
    plan = await prepared(learner, data, recipe())
    process = learner.process_id(JOB)

    with pytest.raises(LearnerError, match="Invalid recipe"):
        await learner.statistics(JOB, b"{}", data)
    with pytest.raises(LearnerError, match=r"Cannot read .*absent"):
        await learner.train(JOB, plan.preprocessing, tmp_path / "absent", 1, plan.initial, ignore)
    with pytest.raises(LearnerError, match="no member sent valid statistics"):
        await learner.prepare(JOB, recipe(), {B: b"lie"})
    told = await learner.prepare(JOB, recipe(), {A: (await learner.statistics(JOB, recipe(), data)).blob, B: b"lie"})
    assert "Ignored the statistics of member b" in told.notes[0]
    with pytest.raises(LearnerError, match="base model has 2 bytes"):
        await learner.train(JOB, plan.preprocessing, data, 1, b"no", ignore)

    assert learner.process_id(JOB) == process


async def test_a_loss_that_is_no_number_leaves_the_process_warm(learner, data):
    plan = await prepared(learner, data, recipe([8, 8], learning_rate=100.0, epochs=300, weight_decay=100.0))
    process = learner.process_id(JOB)

    with pytest.raises(LearnerError, match="NaN or infinite"):
        await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    assert learner.process_id(JOB) == process


async def test_a_killed_process_is_told_and_replaced(learner, data):
    training = await begin_long_training(learner, data)
    process = learner.process_id(JOB)

    psutil.Process(process).kill()

    with pytest.raises(LearnerError, match="killed by SIGKILL, possibly because it ran out of memory"):
        await training
    assert (await learner.statistics(JOB, recipe(), data)).rows == 30
    assert learner.process_id(JOB) != process


@pytest.mark.tier("release")
async def test_exceeding_the_memory_limit_is_reported_and_the_next_request_gets_a_new_process(data):
    learner = ProcessLearner(A, memory_mb=700)
    plan = await prepared(learner, data, recipe([4096, 6000], optimiser="adam", momentum=0, epochs=1000))

    with pytest.raises(LearnerError, match=r"used more than 700 MiB of memory\. Raise `memory_mb`"):
        await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    assert (await learner.statistics(JOB, recipe(), data)).rows == 30
    await learner.close(JOB)


@pytest.mark.tier("release")
async def test_an_allocation_above_the_memory_limit_names_the_limit(tmp_path):
    data = tmp_path / "many.csv"
    data.write_text("age,ill\n" + "".join(f"{row},{row % 2}\n" for row in range(60_000)))
    learner = ProcessLearner(A, memory_mb=700)
    plan = await prepared(learner, data, recipe([4096], batch_rows=None))

    with pytest.raises(LearnerError, match=r"needs more than 700 MiB of memory\. Raise `memory_mb`"):
        await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    await learner.close(JOB)


async def test_cancelled_training_leaves_no_process_and_the_job_goes_on(learner, data):
    training = await begin_long_training(learner, data)

    training.cancel()
    await asyncio.wait([training])

    assert training.cancelled()
    assert children() == []
    assert (await learner.statistics(JOB, recipe(), data)).rows == 30


async def test_closing_in_mid_training_ends_the_process(learner, data):
    training = await begin_long_training(learner, data)

    await learner.close(JOB)

    with pytest.raises(LearnerError):
        await training
    assert children() == []


@pytest.mark.tier("release")
async def test_a_hundred_megabytes_pass_unharmed(learner, data):
    plan = await prepared(learner, data, recipe([4096, 6000], epochs=1, batch_rows=None))

    trained = await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, ignore)

    assert len(plan.initial) == len(trained.parameters) == 4 * plan.length
    assert plan.length > 24_000_000
    assert trained.parameters != plan.initial
    assert plan.initial == initial_parameters(read_preprocessing(plan.preprocessing))


@pytest.mark.parametrize(
    ("program", "words"),
    [
        ("import sys; sys.exit('it broke ' + 'x' * 100_000)", "exited with status 1: xxx|it broke"),
        ("import os; os.write(1, b'x' * 5)", "exited with status 0"),
        ("import os; os.write(1, b'\\0\\0\\0\\2' + bytes(8) + b'{}'); input()", "invalid reply"),
        ("import os; os.write(1, b'\\xff' * 100); input()", "invalid reply.*larger than allowed"),
        # Between the first and the last real-time signal, which alone have names.
        ("import os; os.kill(os.getpid(), 40)", "killed by signal 40"),
    ],
)
async def test_a_process_that_does_not_speak_the_protocol_is_ended(data, program, words):
    learner = ProcessLearner(A, command=[sys.executable, "-c", program])

    with pytest.raises(LearnerError, match=words) as refusal:
        await learner.statistics(JOB, recipe(), data)

    assert len(str(refusal.value)) < STDERR_BYTES_MAX
    assert children() == []


# Stands in for a process that runs somebody's program: answers every request with the frame that it was given.
SAYING = """
import os, subprocess, sys
from node.base.sandbox.framing import frame_head
os.setpgrp()
subprocess.Popen(["sleep", "30"])
header, part = sys.argv[1:]
sys.stdout.buffer.write(frame_head(eval(header), [part.encode()]) + part.encode())
sys.stdout.buffer.flush()
sys.stdin.read()
"""


@pytest.mark.parametrize(
    ("header", "part"),
    [
        ({"kind": "done"}, "four"),
        ({"kind": "done", "loss": "low"}, "four"),
        ({"kind": "done", "loss": 0.5}, "three"),
        ({"kind": "progress"}, ""),
        ({"kind": "error", "reason": None}, ""),
    ],
)
async def test_an_answer_that_is_malformed_is_a_refusal_and_ends_the_process_and_its_helpers(data, header, part):
    learner = ProcessLearner(A, command=[sys.executable, "-c", SAYING, repr(header), part])

    with pytest.raises(LearnerError, match="sent an invalid reply"):
        await learner.train(JOB, PREPROCESSING, data, 1, b"base", ignore)

    assert learner.process_id(JOB) is None
    assert children() == []


def test_the_process_gets_no_credentials_of_the_daemons_environment():
    program = """
import os, sys
from node.base.sandbox.framing import frame_head
sys.stdout.buffer.write(frame_head({"kind": "error", "reason": " ".join(os.environ)}, []))
sys.stdout.buffer.flush()
sys.stdin.read()
"""
    daemon = f"""
import asyncio, sys
from pathlib import Path
from node.learning.worker.learner import ProcessLearner
asyncio.run(ProcessLearner("a", command=[sys.executable, "-c", {program!r}]).statistics(bytes(32), b"", Path()))
"""
    secrets = {"AWS_SECRET_ACCESS_KEY": "x", "HF_TOKEN": "x", "LEPTON_PASSPHRASE": "x", "https_proxy": "http://a:b@c"}

    ended = subprocess.run(
        [sys.executable, "-c", daemon],
        env=os.environ | secrets | {"CUDA_VISIBLE_DEVICES": "1", "PYTHONPATH": "."},
        capture_output=True,
        text=True,
    )

    passed = set(ended.stderr.split())
    assert {"PATH", "CUDA_VISIBLE_DEVICES", "PYTHONPATH"} <= passed
    assert not passed & {*secrets}


async def test_a_command_that_does_not_exist_is_told(data):
    with pytest.raises(LearnerError, match="Cannot start the training process"):
        await ProcessLearner(A, command=["/nowhere/python"]).statistics(JOB, recipe(), data)


# Stands in for the real process: answers `statistics` at once, and never answers anything else.
ANSWERING = """
import sys
from node.base.sandbox.framing import read_request
from node.base.sandbox.framing import frame_head
while request := read_request(sys.stdin.buffer):
    if request[0]["do"] == "statistics":
        answer = {"kind": "done", "rows": 1, "notes": [], "reading": [], "outside": {}}
        blob = b'{"categories":{},"numeric":{},"version":2}'
        sys.stdout.buffer.write(frame_head(answer, [blob]) + blob)
    else:
        sys.stdout.buffer.write(frame_head({"kind": "progress", "line": "waiting"}, []))
    sys.stdout.buffer.flush()
"""


@pytest.mark.tier("release")
async def test_beyond_the_maximum_the_job_idle_longest_gives_way_and_busy_ones_do_not(data):
    learner = ProcessLearner(A, command=[sys.executable, "-c", ANSWERING])
    jobs = [Digest(bytes([number]) * 32) for number in range(PROCESSES_MAX + 1)]
    # Concurrent requests would reach their workers in any order.
    for job in [*jobs[:-1], jobs[0]]:
        await learner.statistics(job, recipe(), data)

    await learner.statistics(jobs[-1], recipe(), data)

    assert [learner.process_id(job) is not None for job in jobs] == [True, False] + [True] * (PROCESSES_MAX - 1)
    begun = [asyncio.Event() for _ in range(PROCESSES_MAX)]
    busy = [
        asyncio.create_task(learner.train(job, PREPROCESSING, data, 1, b"", lambda _line, one=one: one.set()))
        for job, one in zip([jobs[0], *jobs[2:]], begun, strict=True)
    ]
    await asyncio.gather(*(one.wait() for one in begun))
    with pytest.raises(LearnerError, match=f"{PROCESSES_MAX} jobs are already training"):
        await learner.statistics(jobs[1], recipe(), data)
    for task in busy:
        task.cancel()
    await asyncio.wait(busy)
    await learner.close_all()
    assert children() == []


# A daemon that begins a training, prints its learning process, and is then killed.
DAEMON = """
import asyncio, sys
from pathlib import Path
from node.learning.worker.learner import ProcessLearner

async def main(recipe, data):
    learner, job = ProcessLearner("a"), bytes(32)
    statistics = await learner.statistics(job, recipe, data)
    plan = await learner.prepare(job, recipe, {"a": statistics.blob})
    tell = lambda line: print(learner.process_id(job), flush=True)
    await learner.train(job, plan.preprocessing, data, 1, plan.initial, tell)

asyncio.run(main(sys.argv[1].encode(), Path(sys.argv[2])))
"""


@pytest.mark.tier("release")
def test_a_killed_daemon_leaves_no_learning_process_even_in_mid_training(data):
    declared = recipe(epochs=1000, batch_rows=1).decode()
    daemon = subprocess.Popen([sys.executable, "-c", DAEMON, declared, str(data)], stdout=subprocess.PIPE)
    assert daemon.stdout is not None
    process = psutil.Process(int(daemon.stdout.readline()))

    daemon.kill()

    daemon.wait()
    daemon.stdout.close()
    process.wait(10)


async def test_the_worker_is_a_batch_process_and_leaves_ctrl_c_to_the_daemon(learner, data):
    await learner.statistics(JOB, recipe(), data)
    process = learner.process_id(JOB)
    assert process is not None

    assert os.sched_getscheduler(process) == os.SCHED_BATCH
    # In another session its priority would not count against the daemon's; in the same group Ctrl-C would reach it.
    assert os.getsid(process) == os.getsid(0)
    assert os.getpgid(process) == process


def test_the_process_ends_when_its_parent_is_gone():
    child = subprocess.Popen(
        [sys.executable, "-P", "-m", "node.base.sandbox.background", "node.learning.worker.process"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert child.stdin is not None
    assert child.stdout is not None

    child.stdin.close()

    assert child.wait() == 0
    assert child.stdout.read() == b""
    child.stdout.close()


def test_the_daemons_side_imports_neither_torch_nor_pyarrow():
    program = (
        "import sys, node.learning.worker.learner, node.learning.spec.modelfile, node.learning.spec.statistics\n"
        "print([name for name in ('torch', 'pyarrow', 'pandas', 'sklearn') if name in sys.modules])"
    )

    found = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        check=True,
        env=os.environ | {"PYTHONPATH": "."},
    )

    assert found.stdout == "[]\n"


async def test_an_update_does_not_tell_of_a_category_with_a_few_rows(learner, tmp_path):
    declared = json.loads(recipe())
    declared["columns"] = [{"kind": "categorical", "name": "town", "categories": ["east", "north", "south"]}]
    told = {}
    for org, towns in ((A, ["east"] * 4 + ["north"] * 20 + ["south", ""] * 5), (B, ["east", "north", "south"] * 9)):
        file = tmp_path / f"{org}.csv"
        file.write_text("town,ill\n" + "".join(f"{town},{row % 3 // 2}\n" for row, town in enumerate(towns)))
        told[org] = (await learner.statistics(JOB, json.dumps(declared).encode(), file)).blob
    plan = await learner.prepare(JOB, json.dumps(declared).encode(), told)

    trained = await learner.train(JOB, plan.preprocessing, tmp_path / "a.csv", 1, plan.initial, ignore)

    moved = np.frombuffer(trained.parameters, "<f4") != 0
    assert moved.tolist() == [True, False, True, True, True]  # bias, the three towns, no town


def programmed() -> bytes:
    source = "from torch import nn\n\ndef build_model(config):\n    return nn.Linear(config['inputs'], 1)\n"
    return json.dumps(json.loads(recipe()) | {"model": {"kind": "program", "source": source}}).encode()


@pytest.mark.usefixtures("forked_programs")
async def test_requests_of_one_program_at_the_same_time_share_its_process(data):
    learner = ProcessLearner(A, unconfined=True)
    try:
        await asyncio.gather(*(learner.statistics(JOB, programmed(), data) for _ in range(2)))
        # A sandbox has processes of its own below the one that the learner started.
        assert len([child for child in children() if child.ppid() == psutil.Process().pid]) == 1
    finally:
        await learner.close_all()


async def test_a_program_that_is_not_allowed_starts_no_process(data):
    learner = ProcessLearner(A, unconfined=True, allows=lambda program: "nn.Conv2d" in program.source)

    with pytest.raises(LearnerError, match="is not allowed on this member"):
        await learner.statistics(JOB, programmed(), data)

    assert children() == []
