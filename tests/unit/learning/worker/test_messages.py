"""Answers of the learning process, which may run anybody's program: taken as declared, or refused by one error."""

import json
from dataclasses import asdict

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from node.base.messages import Message, is_warning
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LOCAL_BYTES_MAX
from node.base.sandbox.framing import FrameError, encode_header
from node.learning.spec.settings import PARAMETERS_MAX
from node.learning.spec.statistics import BLOB_BYTES_MAX
from node.learning.worker.messages import (
    ErrorReply,
    EvaluateReply,
    ProgressReply,
    StatisticsReply,
    TrainReply,
    read_reply,
)

GOOD = [
    ({"kind": "progress", "parts": [], "line": "epoch 1 of 2"}, TrainReply),
    ({"kind": "error", "parts": [], "reason": "column age has no numbers"}, StatisticsReply),
    (
        {"kind": "done", "parts": [2], "rows": 30, "notes": ["age is empty"], "reading": [], "outside": {}},
        StatisticsReply,
    ),
    ({"kind": "done", "parts": [8], "loss": 0.5, "metrics": None}, TrainReply),
]
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.parametrize(("said", "done"), GOOD)
def test_an_answer_is_taken_as_it_is_declared(said, done):
    answer = read_reply(json.dumps(said).encode(), sum(said["parts"]), done)

    assert isinstance(answer, {"progress": ProgressReply, "error": ErrorReply, "done": done}[said["kind"]])
    assert answer.model_dump(mode="json") == said


@seed(1)
@settings(database=None, deadline=None, max_examples=100)
@given(st.sampled_from(GOOD), st.data())
def test_an_answer_with_any_field_missing_replaced_or_added_is_refused_or_has_its_types(good, data):
    said, done = good
    field = data.draw(st.sampled_from([*said, "other"]))
    changed = {name: value for name, value in said.items() if name != field}
    if data.draw(st.booleans()):
        changed[field] = data.draw(VALUES)
    header = json.dumps(changed).encode()

    try:
        answer = read_reply(header, sum(said["parts"]), done)
    except FrameError:
        pass
    else:
        assert {name: type(value) for name, value in answer.model_dump(mode="json").items()} == {
            name: type(value) for name, value in said.items()
        }


@pytest.mark.parametrize(
    ("header", "body_length", "done"),
    [
        (b"", 0, TrainReply),
        (b"\xff", 0, TrainReply),
        (b"[]", 0, TrainReply),
        (b"[" * 100_000, 0, TrainReply),
        (b'{"kind": "other", "parts": []}', 0, TrainReply),
        (b'{"kind": "done", "parts": [4], "loss": NaN}', 4, TrainReply),
        (b'{"kind": "done", "parts": [4], "loss": 1e999}', 4, TrainReply),
        (b'{"kind": "done", "parts": [4], "loss": 0.5}', 8, TrainReply),
        (b'{"kind": "done", "parts": [4], "loss": 0.5, "metrics": {"auc": 2}}', 4, TrainReply),
        (b'{"kind": "done", "parts": [4, 4, 4, 4], "loss": 0.5}', 16, TrainReply),
        (
            b'{"kind": "done", "parts": [4, %d], "loss": 0.5}' % (LOCAL_BYTES_MAX + 1),
            LOCAL_BYTES_MAX + 5,
            TrainReply,
        ),
        (
            b'{"kind": "done", "parts": [%d], "loss": 0.5}' % (4 * PARAMETERS_MAX + 4),
            4 * PARAMETERS_MAX + 4,
            TrainReply,
        ),
        (b'{"kind": "done", "parts": [2], "rows": -1, "notes": [], "outside": {}}', 2, StatisticsReply),
        (
            b'{"kind": "done", "parts": [2], "rows": %s, "notes": [], "outside": {}}' % (b"9" * 5000),
            2,
            StatisticsReply,
        ),
        (
            b'{"kind": "done", "parts": [%d], "rows": 1, "notes": [], "outside": {}}' % (BLOB_BYTES_MAX + 1),
            BLOB_BYTES_MAX + 1,
            StatisticsReply,
        ),
        (b'{"kind": "progress", "parts": [9], "line": ""}', 9, TrainReply),
        (b'{"kind": "error", "parts": [], "reason": "\\ud800"}', 0, TrainReply),
    ],
)
def test_an_answer_of_another_form_or_size_is_refused(header, body_length, done):
    with pytest.raises(FrameError):
        read_reply(header, body_length, done)


@pytest.mark.parametrize("found", [Evaluation(0.5, 1.0, 3, 4, fewest=3), Evaluation(None, None, 9, None, -3.5, 2.0)])
def test_figures_come_as_they_were_computed(found):
    header = json.dumps({"kind": "done", "parts": [], "metrics": asdict(found)}).encode()

    assert read_reply(header, 0, EvaluateReply).metrics.evaluation == found


def test_a_worker_can_claim_only_declared_warnings_and_their_own_acceptance():
    found = Message.finding("model-unchanged", "add {accept}", accept=Message.remedy("accept", "model-unchanged"))
    foreign = Message.finding("model-unchanged", "add {accept}", accept=Message.remedy("accept", "seed-replaced"))
    invented = Message("trust me", kind="warning", name="invented")
    header = encode_header({"kind": "done", "parts": [0], "loss": None, "warnings": [found, foreign, invented]})

    warnings = read_reply(header, 0, TrainReply).warnings

    assert warnings == (found, foreign, invented)
    assert [is_warning(warning) for warning in warnings] == [True, True, False]
    assert [[remedy.value for remedy in warning.remedies] for warning in warnings] == [["model-unchanged"], [], []]
