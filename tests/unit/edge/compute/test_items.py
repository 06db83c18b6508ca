"""What one item of a task finds and returns: its own files and settings, seeded generators, and numpy's values."""

import json
from dataclasses import replace

import numpy as np
import pytest

from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.local import LocalEngine
from node.edge.compute.values import to_json

DRAWS = """
import random
{above}
def run(item, data, config):
    {inside}
    return {draws}
"""


async def run(source, items, cores=1, **options):
    """The items' results, from a new engine."""
    engine, found = LocalEngine(Resources(cores, 4 << 30), needs_sandbox=lambda _program: False), []
    try:
        await engine.run(WorkRange(WorkProgram("test", source), items, **options), found.append)
    finally:
        await engine.close()
    return sorted(found, key=lambda one: one.index)


@pytest.mark.parametrize("failure", ["raise SystemExit('bad')", "return {1}"])
async def test_an_item_finds_nothing_of_a_failed_one(tmp_path, failure):
    source = f"""
def run(item, data, config):
    with open(config["out"] + "/lines.txt", "a") as file:
        file.write(f"item {{item}}")
    config["seen"].append(item)
    if item == 0:
        open(config["out"] + "/.partial", "w").close()
        {failure}
    return config["seen"]
"""
    failed, following = await run(source, [0, 1], config={"seen": []}, out=tmp_path)

    assert failed.failure is not None
    assert (following.value, following.files) == ([1], ("lines.txt",))
    assert (tmp_path / "1" / "lines.txt").read_text() == "item 1"


@pytest.mark.slow
async def test_an_item_draws_the_same_numbers_in_any_process_and_other_ones_than_its_neighbours():
    draws = "[random.random(), np.random.rand(), np.random.default_rng().random(), torch.rand(1).item()]"
    early = DRAWS.format(above="import numpy as np, torch", inside="", draws=draws)
    late = DRAWS.format(above="", inside="import numpy as np, torch", draws=draws)
    needs = Resources(1, 4 << 30)

    first, second = await run(early, [None, None], seed=7, needs=needs)
    (again,) = await run(late, [None], seed=8, needs=needs)

    assert second.failure is None
    assert again.value == second.value
    assert not set(first.value) & set(second.value)


async def test_the_order_of_a_set_is_the_same_in_any_process_and_unseeded_numbers_are_not():
    source = DRAWS.format(above="", inside="", draws="[list(set('abcdefghijklmnop')), random.random()]")

    (one,), (other,) = await run(source, [None]), await run(source, [None])

    assert one.value[0] == other.value[0]
    assert one.value[1] != other.value[1]


async def test_numpy_values_are_results():
    (found,) = await run("import numpy as np\ndef run(item, data, config): return np.arange(item).sum()", [4])
    assert (found.failure, found.value) == (None, 6)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        ({"sum": np.int64(2**62), "first": np.arange(4).reshape(2, 2)}, {"sum": 2**62, "first": [[0, 1], [2, 3]]}),
        ((np.bool_(True), np.float32(0.5), np.longdouble(2), np.array(3)), [True, 0.5, 2.0, 3]),
        ({np.int64(1): np.array(["a"])}, {"1": ["a"]}),
        (np.array([np.int8(1), None], dtype=object), [1, None]),
        (np.array(["2024-05-01T10:00"], "datetime64[ns]"), ["2024-05-01T10:00:00.000000000"]),
    ],
)
def test_numpy_values_become_plain_json(value, plain):
    assert to_json(value) == json.dumps(plain).encode()


@pytest.mark.parametrize("value", [np.float32("nan"), np.array([1j]), {1}])
def test_values_without_a_json_form_are_rejected(value):
    with pytest.raises((TypeError, ValueError)):
        to_json(value)


async def test_repetitions_share_a_seed_and_one_new_process():
    source = DRAWS.format(above="CALLS = []", inside="CALLS.append(item)", draws="[len(CALLS), random.random()]")
    engine, found = LocalEngine(Resources(2, 4 << 30), needs_sandbox=lambda _program: False), []
    work = WorkRange(WorkProgram("test", source), [None], seed=7)
    try:
        await engine.run(work, found.append)
        await engine.run(replace(work, items=[None] * 3, is_repeat=True), found.append)
    finally:
        await engine.close()

    assert [one.value for one in found] == [[calls, found[0].value[1]] for calls in (1, 1, 2, 3)]
