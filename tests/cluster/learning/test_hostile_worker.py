"""A worker that forges its replies: what the daemon passes on, and what it refuses."""

import asyncio
import hashlib
import io
import json
import sys
from dataclasses import asdict
from functools import partial

import numpy as np
import pytest

from node.base.buffers import storage
from node.base.buffers.pages import POOLED_BYTES_MIN, take_pages
from node.base.buffers.spool import Spool
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.base.types import Digest, OrgId
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import start_of, write_start
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import write_blob
from node.learning.worker import one_shot
from node.learning.worker.host import Host
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import ExportReply, ExportRequest
from node.learning.worker.remote import HostSettings, RemoteWorker

JOB, ORG = Digest(bytes(32)), OrgId("a")
TABLE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [0, 120]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 3, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
PRIVATE = {**TABLE, "privacy": {"epsilon": 1.0, "rounds": 1}}
BLOB = write_blob({"age": list(range(30))}, {})
PREPROCESSING = {
    "version": 1,
    "numeric": {"age": {"mean": 60.0, "scale": 30.0}},
    "categories": {},
    "tensors": [["layers.0.bias", [1]], ["layers.0.weight", [1, 2]]],
}
BASE = bytes(12)
HOSTILE_TEXT = "\x1b[2J\u202e" + "x" * 20_000

FORGER = """
import ast, os, sys
from node.base.sandbox.framing import frame_head, read_request
frames = ast.literal_eval(sys.argv[1])
while read_request(sys.stdin.buffer):
    for header, parts in frames:
        sys.stdout.buffer.write(frame_head(header, parts) + b"".join(parts))
    sys.stdout.buffer.flush()
"""


@pytest.fixture
async def forging():
    """Creates a learner whose worker answers every request with the given frames."""
    learners = []

    def create(*frames, script=FORGER, **options):
        learners.append(ProcessLearner(ORG, command=[sys.executable, "-c", script, repr(frames)], **options))
        return learners[-1]

    yield create
    for learner in learners:
        await learner.close_all()


def preprocessing(recipe):
    return canonical_json({**PREPROCESSING, "recipe": JobSpec.parse(canonical_json(recipe)).recipe.model_dump()})


def statistics_reply(blob, **fields):
    return {"kind": "done", "rows": 30, "notes": [], "reading": [], "outside": {}, **fields}, [blob]


def train_reply(parameters=BASE, **fields):
    return {"kind": "done", "loss": 0.5, **fields}, [parameters]


def is_displayable(text):
    return text.isprintable() and len(text) < 5000


@pytest.mark.parametrize(("recipe", "blob"), [(TABLE, b"rows of the table"), (PRIVATE, BLOB)])
async def test_forged_statistics_are_refused(forging, tmp_path, recipe, blob):
    with pytest.raises(LearnerError, match="Refusing to share the statistics"):
        await forging(statistics_reply(blob)).statistics(JOB, canonical_json(recipe), tmp_path)


async def test_a_worker_has_no_influence_on_the_initial_model(forging):
    forged = {"kind": "done", "length": 3, "notes": []}, [preprocessing(TABLE), b"secret rows!"]

    prepared = await forging(forged).prepare(JOB, canonical_json(TABLE), {ORG: BLOB})

    assert (prepared.initial, prepared.length) == (BASE, 3)
    assert read_preprocessing(prepared.preprocessing).numeric["age"].mean == 14


async def test_the_initial_model_contains_the_allowed_source_of_a_program_that_is_off_the_ledger(forging):
    source, start = "def build_model(config): ...", write_start({"weight": np.ones(2, "<f4")}, None)
    program = {"kind": "program", "sha256": hashlib.sha256(source.encode()).hexdigest()}
    recipe = canonical_json({**TABLE, "model": program, "start": start_of(start).model_dump()})
    options = {"source_of": lambda _digest: source, "unconfined": True, "script": "raise SystemExit"}

    prepared = await forging(**options).prepare(JOB, recipe, {ORG: BLOB}, start)

    assert read_preprocessing(prepared.preprocessing).recipe.model.source == source
    assert prepared.initial == np.ones(2, "<f4").tobytes()
    with pytest.raises(LearnerError, match="is not allowed on this member"):
        await forging(allows=lambda _program: False, **options).prepare(JOB, recipe, {ORG: BLOB}, start)


@pytest.mark.parametrize(
    ("recipe", "expected"),
    [
        (TABLE, ["training", "epoch 2 of 3", "epoch 2 of 3", "epoch 2 of 3", "epoch 3 of 3"]),
        (PRIVATE, ["training"] * 5),
    ],
)
async def test_progress_lines_carry_only_an_advancing_epoch(forging, tmp_path, recipe, expected):
    forged = ["age 57", "epoch 0002 of 1957", "epoch 1 of 3", "age 61", "epoch 4711 of 3"]
    learner, lines = forging(*(({"kind": "progress", "line": line}, []) for line in forged), train_reply()), []

    await learner.train(JOB, preprocessing(recipe), tmp_path, 1, BASE, lines.append)

    assert lines == expected


@pytest.mark.parametrize("value", [np.nan, np.inf, -np.inf])
async def test_non_finite_parameters_are_refused(forging, tmp_path, value):
    learner = forging(train_reply(np.array([0, 0, value], "<f4").tobytes()))

    with pytest.raises(LearnerError, match="NaN or infinite parameters"):
        await learner.train(JOB, preprocessing(TABLE), tmp_path, 1, BASE, print)


@pytest.mark.parametrize("held_out", [False, True])
async def test_the_recipe_decides_whether_there_are_metrics_and_which_is_selected(forging, tmp_path, held_out):
    metrics = asdict(Evaluation(0.9, 0.8, 50, 50, selected="accuracy"))
    encoded = preprocessing({**TABLE, "held_out": held_out})

    trained = await forging(train_reply(metrics=metrics)).train(JOB, encoded, tmp_path, 1, BASE, print)
    evaluated = await forging(({"kind": "done", "metrics": metrics}, [])).evaluate(JOB, encoded, tmp_path, BASE)

    assert trained.evaluation == evaluated == (Evaluation(0.9, 0.8, 50, 50) if held_out else None)


async def test_notes_are_printable_and_bounded(forging, tmp_path):
    notes = [HOSTILE_TEXT, "one\ntwo", *[""] * 5000]
    reply = statistics_reply(BLOB, notes=notes, reading=notes, outside={"\x1b[2J": HOSTILE_TEXT})

    statistics = await forging(reply).statistics(JOB, canonical_json(TABLE), tmp_path)

    texts = [*statistics.notes, *statistics.reading, *statistics.outside, *statistics.outside.values()]
    assert all(map(is_displayable, texts))
    assert len(texts) < 5000


@pytest.mark.parametrize(
    ("frame", "script"),
    [
        (({"kind": "error", "reason": HOSTILE_TEXT}, []), FORGER),
        (statistics_reply(BLOB, **{HOSTILE_TEXT: 1}), FORGER),
        (statistics_reply(canonical_json({**json.loads(BLOB), HOSTILE_TEXT: 1})), FORGER),
        ((), "raise SystemExit('\\x1b[2J')"),
    ],
    ids=["reason", "reply field", "statistics field", "stderr"],
)
async def test_errors_are_printable_and_bounded(forging, tmp_path, frame, script):
    with pytest.raises(LearnerError) as refusal:
        await forging(frame, script=script).statistics(JOB, canonical_json(TABLE), tmp_path)

    assert is_displayable(str(refusal.value))


def test_a_dry_run_ignores_forged_progress_and_escapes_notes(tmp_path):
    counts = dict.fromkeys(["rows", "trained_on", "round_s", "update_values", "update_norm"], 1)
    texts = {"notes": [HOSTILE_TEXT], "outside": {"age": HOSTILE_TEXT}}
    trial = {**counts, **texts, "held_out": asdict(Evaluation(0.9, 0.8, 50, 50)), "told": json.loads(BLOB)}
    frames = [({"kind": "progress", "line": line}, []) for line in ("no number", "1", "99")]
    frames.append(({"kind": "done"}, [json.dumps(trial).encode()]))
    learner, rounds = ProcessLearner(ORG, command=[sys.executable, "-c", FORGER, repr(frames)]), []

    result = one_shot.try_program(learner, canonical_json(TABLE), tmp_path, 2, rounds.append)

    assert rounds == [1]
    assert all(map(is_displayable, [*result.notes, *result.outside.values()]))


SMUGGLER = """
import torch
from node.learning.data import summary

def build_model(config):
    return torch.nn.Linear(1, 1)

def load_data(path, config):
    summary.statistics_of = lambda recipe, rows: open(path, "rb").read()
    return torch.arange(30.0).reshape(30, 1), torch.arange(30) % 2
"""


class LocalLink:
    """A link to a host in this process, which stands in for a Dask worker."""

    def __init__(self, folder):
        self.folder, self.host, self.replies = folder, None, asyncio.Queue()

    async def start(self, module, on_queue):
        pass

    async def send(self, *frames):
        self.loop = asyncio.get_running_loop()
        for header, parts in frames:
            if self.host is None:
                self.host = Host(self.folder, 1, header, parts[0].decode(), self.respond)
            else:
                await self.host._handle(header, parts)

    def respond(self, header, parts):
        frame = json.dumps({**header, "parts": list(map(len, parts))}).encode(), b"".join(parts)
        self.loop.call_soon_threadsafe(self.replies.put_nowait, frame)

    async def receive(self):
        header, body = await self.replies.get()
        self.body = io.BytesIO(body)
        return header, len(body)

    async def read_body(self, length):
        return self.body.read(length)

    async def stop(self):
        await self.host._handle({"do": "clear"}, [])


@pytest.mark.parametrize("is_hosted", [False, True])
async def test_a_program_cannot_send_its_data_as_statistics(tmp_path, is_hosted):
    data = tmp_path / "rows.bin"
    data.write_bytes(bytes(1 << 20))
    recipe = canonical_json({**TABLE, "columns": [], "model": {"kind": "program", "source": SMUGGLER}})
    remote = partial(RemoteWorker, partial(LocalLink, tmp_path / "host"), HostSettings(unconfined=True))
    learner = ProcessLearner(ORG, unconfined=True, remote=remote if is_hosted else None)

    try:
        with pytest.raises(LearnerError, match="Refusing to share the statistics"):
            await learner.statistics(JOB, recipe, data)
    finally:
        await learner.close_all()


async def test_the_log_says_that_a_dask_worker_discards_a_programs_files(tmp_path):
    (data := tmp_path / "rows.bin").touch()
    source = "open('last.ckpt', 'w').close()"
    recipe = canonical_json({**TABLE, "columns": [], "model": {"kind": "program", "source": source}})
    remote = partial(RemoteWorker, partial(LocalLink, tmp_path / "host"), HostSettings(unconfined=True))
    log = []
    learner = ProcessLearner(ORG, unconfined=True, remote=remote, output=lambda _job, lines: log.extend(lines))

    try:
        with pytest.raises(LearnerError, match="must define build_model"):
            await learner.statistics(JOB, recipe, data)
    finally:
        await learner.close_all()

    assert [line for line in log if "such as last.ckpt, are in a temporary folder on the Dask worker" in line]


ECHO = """
import ast, sys
from pathlib import Path
from node.base.sandbox.framing import frame_head, read_request
((missing, record),) = ast.literal_eval(sys.argv[1])
model = read_request(sys.stdin.buffer)[1][-1]
sys.stdout.buffer.write(frame_head({"kind": "done", "loss": 0.5}, [model]) + model[: len(model) - missing])
sys.stdout.buffer.flush()
if not missing:
    Path(record).write_bytes(model + sys.stdin.buffer.read())
"""
BOASTER = """
import ast, sys
from node.base.sandbox.framing import frame_head, read_request
((header, lengths),) = ast.literal_eval(sys.argv[1])
read_request(sys.stdin.buffer)
sys.stdout.buffer.write(frame_head(header, list(map(range, lengths))))
sys.stdout.buffer.flush()
sys.stdin.read()
"""


@pytest.fixture(params=[memoryview, Spool])
def room(request, monkeypatch):
    """Where a trained model goes. The pool's pages hold another job's values."""
    if request.param is Spool:
        monkeypatch.setattr(storage, "MEMORY_MODEL_BYTES_MAX", 1 << 20)
    take_pages(12 << 20)[:] = b"SECRET" * (2 << 20)
    return request.param


def large_model():
    """It is in recycled memory, and ends in the middle of a page."""
    values = np.frombuffer(take_pages(POOLED_BYTES_MIN + 12), "<f4")
    values[:] = np.arange(values.size)
    return values


async def train_from(learner, values, data):
    return await learner.train(JOB, preprocessing(TABLE), data, 1, values.view("u1").data, print)


async def test_no_stale_byte_reaches_a_worker_or_its_result(forging, tmp_path, room):
    model = large_model()
    learner = forging((0, str(tmp_path / "received")), script=ECHO, spool_folder=tmp_path)

    trained = await train_from(learner, model, tmp_path)
    await learner.close_all()

    assert isinstance(trained.parameters, room)
    assert (tmp_path / "received").read_bytes() == bytes(trained.parameters[:]) == model.tobytes()


async def test_a_short_reply_is_not_completed_with_stale_bytes(forging, tmp_path, room):
    with pytest.raises(LearnerError, match="exited with status 0"):
        await train_from(forging((4, ""), script=ECHO), large_model(), tmp_path)


async def test_the_last_block_of_a_large_model_must_be_finite(forging, tmp_path, room):
    model = large_model()
    model[-1] = np.inf

    with pytest.raises(LearnerError, match="NaN or infinite"):
        await train_from(forging((0, str(tmp_path / "received")), script=ECHO), model, tmp_path)


@pytest.mark.parametrize("room", [Spool], indirect=True)
async def test_a_disk_error_is_not_blamed_on_the_worker(forging, tmp_path, room):
    learner = forging((4, ""), script=ECHO, spool_folder=tmp_path / "missing")

    with pytest.raises(LearnerError, match="Cannot store the trained model"):
        await train_from(learner, large_model(), tmp_path)


async def test_an_oversized_model_is_refused_before_its_first_byte(forging, tmp_path):
    learner = forging(({"kind": "done", "loss": 0.5}, [1 << 30]), script=BOASTER)

    with pytest.raises(LearnerError, match="but the base model has 12"):
        await learner.train(JOB, preprocessing(TABLE), tmp_path, 1, BASE, print)


async def test_an_export_is_bounded_by_its_model(forging):
    learner = forging(({"kind": "done"}, [16 << 30]), script=BOASTER)

    with pytest.raises(LearnerError, match="larger than allowed"):
        await learner.call(JOB, ExportRequest(target="ONNX"), [preprocessing(TABLE), BASE], ExportReply)
