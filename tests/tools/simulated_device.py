"""A simulated GPU for a CPU build of torch. The CPU computes the values, and a tag on each storage says where it is.

It enforces these rules of PyTorch:

- An operation's tensors are on one device, except for CPU scalars, CPU indices and `copy_`.
- A tensor on the device has no `numpy()`.
- MPS has no float64.
- cuDNN cannot backpropagate through an RNN in eval mode.

It covers this thread only, and neither kernels nor NCCL. One test uses it with `simulated("cuda")` or the
`simulated_device` fixture, and all selected tests with `pytest --device cuda`.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from unittest import mock

import torch
from torch._C import _functorch
from torch.nn.parameter import UninitializedTensorMixin
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode

from node.learning.program import devices, instance
from node.learning.spec.recipe import DEVICE_VARIABLE

_MIXING_ALLOWED = {
    *("copy_", "__set__", "_has_compatible_shallow_copy_type", "is_set_to", "view_as", "reshape_as", "expand_as"),
    *("__getitem__", "__setitem__", "_pack_padded_sequence", "_pad_packed_sequence", "ctc_loss", "tensor_split"),
}
_PLAIN_ATTRIBUTES = {"shape", "ndim", "dtype", "requires_grad", "is_sparse", "layout"}
_RNNS = {"lstm", "gru", "rnn_tanh", "rnn_relu"}
_NO_FLOAT64 = "Cannot convert a MPS Tensor to float64 dtype as the MPS framework doesn't support float64."


@contextmanager
def simulated(kind: str) -> Iterator[None]:
    """Act as a member with `device = kind`, which is "cuda" or "mps". Models of every size go to that device."""
    # A module that is cached from outside would be on the wrong device, and the other way round.
    instance.restart_program()
    with (
        mock.patch.dict(os.environ, {DEVICE_VARIABLE: kind}),
        mock.patch.object(devices, "why_unavailable", lambda asked: None if asked in (kind, "cpu") else "it is absent"),
        mock.patch.object(torch.backends.cudnn, "is_acceptable", return_value=False),
        mock.patch.object(devices, "_selected", []),
        mock.patch.object(torch.cuda, "get_device_name", return_value="simulated"),
        _Placement(kind),
    ):
        try:
            yield
        finally:
            instance.restart_program()


def is_on_device(tensor: torch.Tensor) -> bool:
    """Whether the tensor is on the simulated device."""
    return getattr(_storage_of(tensor), "is_simulated", False)


class _Placement(TorchFunctionMode):
    """Tracks and checks the devices in each call of torch's Python API."""

    def __init__(self, kind):
        super().__init__()
        self._device = torch.device(kind, 0)

    def __torch_function__(self, function, _types, args=(), kwargs=None):
        kwargs, name = kwargs or {}, getattr(function, "__name__", "")
        if name == "__get__":
            return self._attribute(function, args[0])
        if name in ("to", "cpu", "cuda", "type_as"):
            return self._move(function, args, kwargs)
        if name == "_parse_to":
            return function(*args, **kwargs)
        if kwargs.get("device") is not None:
            if not self._is_meant(torch.device(kwargs["device"])):
                return function(*args, **kwargs)
            return self._tag(function(*args, **kwargs | {"device": "cpu"}), args)
        tensors = _tensors_in((args, kwargs))
        if not any(map(is_on_device, tensors)):
            return function(*args, **kwargs)
        if name in ("backward", "grad"):
            with _Gradients():
                return function(*args, **kwargs)
        if name in ("numpy", "__array__") and not kwargs.get("force"):
            raise TypeError(f"can't convert {self._device} device type tensor to numpy. Use Tensor.cpu() first.")
        if name in _RNNS:
            return self._run_rnn(function, args)
        if name in ("__getitem__", "__setitem__") and not is_on_device(args[0]):
            if any(is_on_device(index) and index.ndim for index in _tensors_in(args[1])):
                raise RuntimeError("indices should be either on cpu or on the same device as the indexed tensor (cpu)")
            return function(*args, **kwargs)
        if name not in _MIXING_ALLOWED:
            self._require_one_device(name, tensors)
        result = function(*args, **kwargs)
        if name in ("_pack_padded_sequence", "_pad_packed_sequence"):
            # The lengths stay on the CPU.
            return self._tag(result[0]), result[1]
        return result if name in ("copy_", "__set__") else self._tag(result)

    def _attribute(self, getter, tensor):
        value, name = getter(tensor), getattr(getter.__self__, "__name__", "")
        if name in _PLAIN_ATTRIBUTES or not is_on_device(tensor):
            return value
        kind = self._device.type
        simulated = {"device": self._device, "is_cpu": False, "is_cuda": kind == "cuda", "is_mps": kind == "mps"}
        return simulated[name] if name in simulated else self._tag(value)

    def _move(self, function, args, kwargs):
        tensor, name = args[0], function.__name__
        is_wanted = self._is_meant(torch.device(name)) if name in ("cpu", "cuda") else is_on_device(tensor)
        dtype = tensor.dtype
        for value in (*args[1:], *kwargs.values()):
            if isinstance(value, torch.Tensor):
                is_wanted, dtype = is_on_device(value), value.dtype
            elif isinstance(value, torch.dtype):
                dtype = value
            elif isinstance(value, str | torch.device):
                if torch.device(value).type == "meta":
                    return function(*args, **kwargs)
                is_wanted = self._is_meant(torch.device(value))
        layout = kwargs.get("memory_format", torch.preserve_format)
        is_copy = is_wanted != is_on_device(tensor) or kwargs.get("copy", False)
        moved = tensor.to(dtype=dtype, copy=is_copy, memory_format=layout)
        return self._tag(moved) if is_wanted else moved

    def _run_rnn(self, function, args):
        # A packed sequence has its batch sizes, which stay on the CPU, as the second argument.
        is_packed = isinstance(args[3], list | tuple)
        self._require_one_device(function.__name__, _tensors_in((args[0], args[1 + is_packed :])))
        outputs = self._tag(function(*args))
        if self._device.type == "cuda" and not args[6 + is_packed] and torch.backends.cudnn.enabled:
            for output in outputs:
                if output.requires_grad:
                    output.register_hook(_reject_rnn_backward)
        return outputs

    def _is_meant(self, device):
        if device.type not in ("cpu", "meta", self._device.type):
            raise RuntimeError(f"This machine has no {device.type} device")
        return device.type == self._device.type

    def _require_one_device(self, name, tensors):
        if any(not is_on_device(tensor) and tensor.ndim and _storage_of(tensor) is not None for tensor in tensors):
            raise RuntimeError(
                f"Expected all tensors to be on the same device, but found {self._device} and cpu! (in {name})"
            )

    def _tag(self, result, sources=()):
        """Put a result on the device. It is copied if it shares memory with one of the `sources` on the CPU."""
        if isinstance(result, torch.Tensor) and any(
            _storage_of(source) is _storage_of(result) and not is_on_device(source) for source in _tensors_in(sources)
        ):
            result = result.clone()
        if self._device.type == "mps" and any(tensor.dtype == torch.float64 for tensor in _tensors_in(result)):
            raise TypeError(_NO_FLOAT64)
        return _tag(result)


class _Gradients(TorchDispatchMode):
    """Tags what the backward pass and its hooks compute, which `_Placement` does not see."""

    @classmethod
    def _should_skip_dynamo(cls):
        # Otherwise torch imports its compiler, which takes seconds.
        return False

    def __torch_dispatch__(self, function, _types, args=(), kwargs=None):
        result = function(*args, **kwargs or {})
        # A copy may lead back to the CPU. A parameter's gradient is tagged when it is read.
        is_copy = function is torch.ops.aten.copy_.default
        return _tag(result) if not is_copy and any(map(is_on_device, _tensors_in(args))) else result


def _reject_rnn_backward(_gradient):
    raise RuntimeError("cudnn RNN backward can only be called in training mode")


def _tag(result):
    for tensor in _tensors_in(result):
        if (storage := _storage_of(tensor)) is not None:
            storage.is_simulated = True
    return result


def _tensors_in(value):
    if isinstance(value, torch.Tensor):
        return [value]
    if isinstance(value, tuple | list | dict):
        parts = value.values() if isinstance(value, dict) else value
        return [tensor for part in parts if not isinstance(part, int | float) for tensor in _tensors_in(part)]
    return []


def _storage_of(tensor):
    while _functorch.is_functorch_wrapped_tensor(tensor):
        tensor = _functorch.get_unwrapped(tensor)
    with torch._C.DisableTorchFunction():
        if isinstance(tensor, UninitializedTensorMixin) or tensor.is_meta:
            return None
        if tensor.layout == torch.strided and not tensor.is_nested:
            return tensor.untyped_storage()
        with torch._C._DisableFuncTorch(), suppress(RuntimeError, NotImplementedError):
            return tensor._values().untyped_storage()
    return None
