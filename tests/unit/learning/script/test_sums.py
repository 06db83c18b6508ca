"""`lepton.sum` and `lepton.same`, as a script sees them."""

import numpy as np
import pytest
import torch

import lepton
from node.learning.script.environment import DATA_VARIABLE, ScriptError
from node.learning.script.plan import Plan, calls
from node.learning.script.tensors import ModelTensors
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.sums import Sum


@pytest.fixture
def job(tmp_path, monkeypatch):
    """Starts a script anew: as in a draft, or with these fields of a plan."""
    monkeypatch.setenv(DATA_VARIABLE, "data")

    def start(**plan):
        calls.__init__()
        for name, value in Plan(**plan).write(tmp_path / "plan.json").items() if plan else ():
            monkeypatch.setenv(name, value)

    start()
    yield start
    calls.__init__()


def total_of(job, value, total):
    lepton.sum("x", value)
    job(sums=list(calls.sums), totals={"x": total})
    return lepton.sum("x", value)


def test_outside_a_job_both_return_their_argument(monkeypatch):
    monkeypatch.delenv(FILES_VARIABLE, raising=False)
    value, names = torch.ones(2), {}
    exec("from lepton import *", names)

    assert lepton.sum("x", value) is lepton.sum("x", value) is lepton.same("x", value) is value
    assert "sum" not in names


def test_a_program_does_not_mistake_its_local_value_for_a_total(monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, "files")

    with pytest.raises(ScriptError, match="only in a training script"):
        lepton.sum("x", 1)


@pytest.mark.parametrize(
    ("value", "total", "expected"),
    [
        (3, [10**30 + 1], 10**30 + 1),
        (0.5, [1e40], 1e40),
        ([1, 2.5], [2.0, 3.0], [2.0, 3.0]),
        (([1], [np.int64(2)]), [3, 4], ([3], [4])),
        (np.float64(1), [0.1], np.float64(0.1)),
        (np.uint64(1), [2**64 - 1], np.uint64(2**64 - 1)),
        (np.array(1, np.int32), [-5], np.array(-5, np.int32)),
        (np.ones((2, 2), ">f4"), [1.0, 2.0, 3.0, 4.0], np.array([[1, 2], [3, 4]], ">f4")),
        (torch.tensor([1, 2]), [2**62 + 1, -3], torch.tensor([2**62 + 1, -3])),
        (torch.tensor(1.0, dtype=torch.float64), [0.1], torch.tensor(0.1, dtype=torch.float64)),
        (torch.ones(1, dtype=torch.bfloat16, requires_grad=True), [4.0], torch.tensor([4], dtype=torch.bfloat16)),
    ],
)
def test_a_total_has_the_type_of_the_value(job, value, total, expected):
    result = total_of(job, value, total)

    assert (type(result), repr(result)) == (type(expected), repr(expected))
    assert np.all(np.asarray(result == expected))


def test_values_are_in_row_major_order_whatever_their_memory_layout(job):
    lepton.sum("a", np.arange(4).reshape(2, 2).T)
    lepton.sum("b", torch.arange(4).reshape(2, 2).T)

    assert calls.values == {"a": [0, 2, 1, 3], "b": [0, 2, 1, 3]}


def test_a_python_zero_counts_as_a_float_if_the_draft_has_one(job):
    job(sums=[Sum(name="x", shape=(), type="float")], totals={"x": [2.5]})

    assert lepton.sum("x", 0) == 2.5


@pytest.mark.parametrize(
    ("value", "total"),
    [
        (torch.tensor(1, dtype=torch.int32), 10**10),
        (torch.tensor(1), 2**63),
        (np.uint8(1), 256),
        (np.float32(1), 1e39),
        (torch.tensor(1, dtype=torch.float16), 1e5),
    ],
)
def test_a_total_that_overflows_the_dtype_is_refused(job, value, total):
    with pytest.raises(ScriptError, match="does not fit"):
        total_of(job, value, [total])


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (float("nan"), "NaN or infinite"),
        (torch.tensor([1, float("inf")]), "NaN or infinite"),
        (1e50, "above 1e"),
        (10**40, "above 1e"),
        (1e-50, "between 0 and"),
        (torch.tensor([True]), "has a bool"),
        (np.array([1j]), "has a complex"),
        (np.ma.masked_invalid([1, np.nan]), "has a NoneType"),
        ([[1], [1, 2]], "has a list"),
        ([torch.ones(2), torch.ones(3)], "stack"),
        ({"a": 1}, "got dict"),
        (torch.ones(0), r"the shape \[0\]"),
        (torch.ones(300, 300), "Sum over your own examples first"),
    ],
)
def test_a_value_that_cannot_be_summed_exactly_is_refused(job, value, message):
    with pytest.raises(ScriptError, match=message):
        lepton.sum("x", value)


def test_a_later_local_value_may_be_undefined(job):
    counts = lepton.sum("counts", torch.tensor([2, 0]))

    assert lepton.sum("shares", 1 / counts)[1].isinf()


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (lambda: lepton.sum("x", [1, 2, 3]), r"x \(integer\[3\]\) here, but the draft has x \(integer\[2\]\)"),
        (lambda: lepton.sum("x", np.ones(2)), r"x \(float\[2\]\) here"),
        (lambda: lepton.sum("y", [1, 2]), "where the draft has x"),
        (lambda: [lepton.sum(name, [1, 2]) for name in "xy"], "declares no sum y"),
        (lambda: [lepton.sum(name, [1, 2]) for name in "xx"], "x is used twice"),
        (lambda: lepton.sum([1, 2], "x"), "needs a name first"),
        (calls.close, r"without the draft's call of lepton.sum\('x'\)"),
        (lambda: [lepton.sum("x", [1, 2]), calls.close(), lepton.sum("y", 1)], "before lepton.rounds"),
    ],
)
def test_a_member_must_make_the_calls_of_the_draft(job, script, message):
    job(sums=[Sum(name="x", shape=(2,), type="integer")])

    with pytest.raises(ScriptError, match=message):
        script()


@pytest.mark.parametrize(
    ("drafted", "own", "message"),
    [
        (["cat", "dog"], ("cat", "dog"), None),
        ({"a": 0, "b": np.int64(1)}, {"b": 1.0, "a": 0}, None),
        ({"a", "b"}, frozenset("ba"), None),
        (np.arange(5000), torch.arange(5000), None),
        (["cat", "dog"], ["dog", "cat"], "item 0 is 'dog' here, but 'cat' in the draft"),
        (["cat", "dog"], ["cat"], "its length is 1 here, but 2"),
        ({1: "a"}, {"1": "a"}, "differs"),
        (1.5, 1.25, "it is 1.25 here, but 1.5"),
        (np.arange(5000), np.arange(5000) % 4999, r"differs from the draft's\. "),
        (1, object(), "cannot compare"),
    ],
)
def test_same_compares_with_the_draft(job, drafted, own, message):
    lepton.same("x", drafted)
    job(same=dict(calls.same))

    if message is None:
        assert lepton.same("x", own) is own
    else:
        with pytest.raises(ScriptError, match=message):
            lepton.same("x", own)


def test_a_member_cannot_skip_a_check(job):
    job(same={"classes": "[]"})

    with pytest.raises(ScriptError, match=r"lepton.same\('classes'\)"):
        calls.close()


def test_training_must_not_change_a_buffer_that_depends_on_a_sum(job):
    job(from_sums=["running_mean"])
    model = torch.nn.BatchNorm1d(2)
    tensors = ModelTensors(model, ())
    assert list(tensors.describe().buffers) == ["running_var"]

    model(torch.rand(4, 2))

    with pytest.raises(ScriptError, match="`running_mean`, which depends on"):
        tensors.averaged()
    assert ModelTensors(model, ["running_mean"]).describe().excluded == ["running_mean"]
