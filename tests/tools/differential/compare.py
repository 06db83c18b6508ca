"""Asserts that what Lepton did agrees with plain PyTorch."""

import numpy as np
import pytest
import safetensors.torch
import torch
from torch.utils.data import BatchSampler

from tests.tools.differential.plain import BUFFER, BUFFER_SCALE, VARIANCE, PlainLoop

_BATCH_MIN = 5


def compare(case, observed):
    """Check each round's batches, parameters and metrics, and then every row's prediction."""
    plain = PlainLoop(case, observed.final)
    keys = np.array([float((inputs["x"] if isinstance(inputs, dict) else inputs)[0]) for inputs, _ in plain.examples])
    # The result of 16-bit arithmetic depends on the size of the batch.
    tolerance = 0.05 if case.has["dtype"] == "bfloat16" else 1e-5
    results = [*(one.base for one in observed.rounds[1:]), observed.final]
    splits = set()
    for number, (round_, result) in enumerate(zip(observed.rounds, results, strict=True), 1):
        passes = [(is_training, _rows_of(keys, seen)) for is_training, seen in round_.passes]
        first = next(index for index, (is_training, _) in enumerate(passes) if is_training)
        held_out = sorted({row for _, rows in passes[:first] for row in rows})
        training = sorted(set(range(len(keys))) - set(held_out))
        batches = [rows for is_training, rows in passes if is_training]
        splits.add(tuple(held_out))
        _check_split(case, held_out)
        _check_batches(case, plain, batches, training)
        if held_out:
            plain.load(round_.base)
            expected, reported = plain.metrics(held_out), round_.evaluation | round_.evaluation["metrics"]
            assert {name: reported[name] for name in expected} == pytest.approx(expected, rel=tolerance, abs=tolerance)
        base, actual = safetensors.torch.load(round_.base), safetensors.torch.load(result)
        for name, tensor in plain.train(round_.base, number, batches, training).items():
            message = f"round {number}, {name}: {{}}".format
            clipped = tensor.clamp(base[name] - round_.limit, base[name] + round_.limit)
            if observed.is_aggregated and name.endswith(VARIANCE):
                clipped = clipped.maximum(plain.lowest_variance(name, base[name], len(batches)))
            # The file holds a buffer divided by 1024. It must be as precise as a parameter.
            step = round_.limit * 2**-21 / (BUFFER_SCALE if name.endswith(BUFFER) else 1)
            torch.testing.assert_close(actual[name], clipped, atol=step, rtol=2**-23, msg=message)
        assert result != round_.base
    assert len(splits) == 1
    plain.load(observed.predicting)
    predictions = [list(one.values()) if isinstance(one, dict) else one for one in observed.predictions]
    np.testing.assert_allclose(predictions, plain.predictions(range(len(keys))), rtol=tolerance, atol=tolerance)


def _rows_of(keys, seen):
    distances = np.abs(keys - np.array(seen)[:, None])
    assert distances.min(1).max() < 1e-5, "the model got a value that is not in the data"
    return distances.argmin(1).tolist()


def _check_split(case, held_out):
    assert bool(held_out) == case.recipe["held_out"]
    if "group_ids" in case.has["functions"]:
        groups = {case.rows[row]["group"] for row in held_out}
        assert held_out == [index for index, row in enumerate(case.rows) if row["group"] in groups]


def _check_batches(case, plain, batches, training):
    """The batches are those of the program's own loader, over the training rows and with the job's batch size."""
    has, settings = case.has, case.recipe["training"]
    assert {row for rows in batches for row in rows} <= set(training)
    if has["order"] == "batch sampler":
        loader = plain.program.load_data(case.data, {})
        epoch = [[row for row in rows if row in training] for rows in loader.batch_sampler]
    else:
        order = training[::-1] if has["order"] == "reversed" else training
        epoch = list(BatchSampler(order, settings["batch_rows"], has["drop last"]))
    needs_two = bool({"batch norm", "cumulative batch norm"} & set(has["layers"]))
    if len(epoch[-1]) < (1 + needs_two if has["source"] in ("loader", "stream") else _BATCH_MIN):
        epoch[-2:] = [epoch[-2] + epoch[-1]]
    assert [len(rows) for rows in batches] == [len(rows) for rows in epoch] * settings["epochs"]
    for start in range(0, len(batches), len(epoch)):
        actual = batches[start : start + len(epoch)]
        drawn = [row for rows in actual for row in rows]
        if has["order"] == "weighted":
            assert all(row % 4 for row in drawn), "an example with weight 0 was drawn"
        elif has["order"] == "shuffled":
            assert len(set(drawn)) == len(drawn)
            assert drawn != sorted(drawn)
        else:
            # A collate function may reorder a batch.
            in_order = sorted if has["inputs"] == "sequence" else list
            assert list(map(in_order, actual)) == list(map(in_order, epoch))
