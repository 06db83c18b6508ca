"""An exported state dict has the types and values that PyTorch would give it."""

import io

import numpy as np
import pytest
import safetensors.torch
import torch

from node.base.ml.ports import LearnerError
from node.learning.backends.trained_export import _has_learned
from node.learning.script.export.state_dict import stored_state_dict
from node.learning.script.layout import Layout
from node.learning.training.state_file import encode_state, to_torch_format
from node.learning.training.tensor_file import read_raw

DTYPES = (
    "float64 float32 float16 bfloat16 int64 int32 int16 int8 uint8 bool complex64 uint64 uint32 uint16 "
    "float8_e4m3fn float8_e4m3fnuz float8_e5m2 float8_e5m2fnuz"
)
SHAPES = [(), (0,), (2, 0, 3), (5,), (2, 3, 4)]


def bits(value):
    return value.dtype, value.shape, value.stride(), value.reshape(-1).view(torch.uint8).tolist()


def test_torch_loads_every_type_and_shape():
    state = {
        f"{dtype}.é{index}": torch.arange(1, int(np.prod(shape)) + 1).to(getattr(torch, dtype)).reshape(shape)
        for dtype in DTYPES.split()
        for index, shape in enumerate(SHAPES)
    }
    extra = {"name": "x", "again": ["x", 1.5, None, True, {"name": 2**70}]}
    file = to_torch_format(encode_state(state | {"_extra_state": extra}))

    loaded = torch.load(io.BytesIO(file), weights_only=True)

    assert loaded.pop("_extra_state") == extra
    assert list(loaded) == sorted(state)
    assert {name: bits(value) for name, value in loaded.items()} == {name: bits(value) for name, value in state.items()}
    assert not any(value.requires_grad for value in loaded.values())


@pytest.mark.parametrize(
    "content", [b"", encode_state({"weight": torch.ones(2)})[:-1], safetensors.torch.save({}, {"extra_state": "[1]"})]
)
def test_an_invalid_state_dict_is_refused(content):
    with pytest.raises(LearnerError, match="sent an invalid state dict"):
        to_torch_format(content)


@pytest.mark.parametrize("dtype", ["bfloat16", "float16", "float32", "float64"])
def test_a_scripts_tensors_are_rounded_to_their_type_as_torch_does(dtype):
    # Every finite upper half, with lower halves around the ties of both 16-bit types.
    lower = [0, 1, 0x0FFF, 0x1000, 0x1001, 0x3000, 0x7FFF, 0x8000, 0x8001, 0xFFFF]
    values = (np.arange(1 << 16)[:, None] << 16 | lower).astype(np.uint32).view(np.float32)
    values = values[np.isfinite(values)]
    averaged = {"weight": values, "scale": np.array(1 / 3, np.float32)}
    types = {name: f"{dtype}{list(array.shape)}" for name, array in averaged.items()}
    own = {"head": torch.tensor([0.1, 3]).bfloat16()}
    layout = Layout(types, {}, {"tied": "weight"}, ["head"], ["num_batches_tracked"], None, True)

    state = safetensors.torch.load(stored_state_dict(layout, averaged, safetensors.torch.save(own)))

    expected = {name: torch.from_numpy(array).to(getattr(torch, dtype)) for name, array in averaged.items()}
    expected |= own | {"tied": expected["weight"], "num_batches_tracked": torch.tensor(0)}
    torch.testing.assert_close(state, expected, rtol=0, atol=0)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16, torch.float32, torch.float64, torch.int64])
@pytest.mark.parametrize("values", [[], [0.0, -0.0], [0.0, -2.0], [2.0**-24]])
def test_only_a_float_tensor_that_is_not_zero_is_missed_in_an_adapter(dtype, values):
    value = torch.tensor(values).to(dtype)

    (tensor,) = read_raw(encode_state({"bias": value})).values()

    assert _has_learned(tensor) is (value.is_floating_point() and bool(value.any()))
