"""The local report on clipping and underflow."""

import numpy as np
import pytest

from node.base.ml.normalization import NormLayer
from node.base.ml.precision import TensorPrecision, precision_notes, precision_report, with_clipping_stop

TENSORS = {
    "fine": [0.1, -3.0, 1e-9, 0.0],
    "large": [5.0, -7.5, 1.0],
    "tiny": [1e-7, -1e-6, 1e-3, 0.0, 0.0],
    "unused": [0.0, 0.0],
    "mean": [90.0],
    "variance": [1e-9],
}


def notes(max_update):
    new = np.concatenate(list(TENSORS.values())).astype(np.float32)
    sizes = [(name, len(values)) for name, values in TENSORS.items()]
    report = precision_report(np.zeros_like(new), new, sizes, max_update, [NormLayer(14, 15, 1)])
    return precision_notes(report, max_update)


def test_the_notes_name_clipped_and_underflowing_tensors_except_batch_norm_statistics():
    clipping, underflow = notes(4.0)

    assert clipping.startswith("WARNING: changes of up to 7.5 are clipped to max_update = 4 in large (2 of 3), so")
    assert "Set max_update = 16 in" in clipping
    assert underflow.startswith("Changes are below the finest resolution, 1.9e-06, in tiny (2 of 3). ")


def test_a_suitable_max_update_removes_its_note():
    assert ["resolution" in note for note in notes(8.0)] == [True]
    assert ["resolution" in note for note in notes(0.01)] == [False]


def test_a_lower_max_update_is_suggested_only_above_the_default():
    assert "max_update" not in notes(4.0)[-1]
    assert notes(8.0)[-1].endswith("bring max_update = 8 closer to its default of 4.")


def test_a_bias_underflows_only_if_its_weight_does_not_learn():
    changes = {"a.weight": 0.1, "a.bias": 1e-9, "b.weight": 1e-9, "b.bias": 1e-9, "c.weight": 0, "c.bias": 1e-9}
    new = np.array(list(changes.values()), np.float32)

    report = precision_report(np.zeros_like(new), new, [(name, 1) for name in changes], 4.0)

    assert [tensor.name for tensor in report] == ["b.weight", "b.bias", "c.bias"]


@pytest.mark.parametrize(
    ("clipped", "peak", "code"),
    [(2, 5.2, "update-clipped"), (2, 9.0, "max-update-too-low"), (500, 5.2, "max-update-too-low")],
)
def test_only_heavy_clipping_stops_a_check(clipped, peak, code):
    report = [TensorPrecision("decoder.bias", 2_001, clipped, 0, peak)]

    (note,) = with_clipping_stop(precision_notes(report, 4), report, 4)

    assert note.code == code
