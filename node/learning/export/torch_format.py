"""Writes a state dict in the format of `torch.save`. This module must not import torch.

The format is an uncompressed zip archive. `data.pkl` is a pickle that rebuilds each tensor from a storage, and
`data/KEY` has that storage's bytes. See "Serialized file format for torch.save" in PyTorch's notes. `pickle` refuses
to name a function that it cannot import, so the tensors' opcodes are assembled here.
"""

import io
import math
import pickle
import struct
import zipfile
from typing import Final

from node.base.buffers.views import Buffer
from node.base.documents import read_object
from node.base.ml.ports import LearnerError
from node.learning.training.tensor_file import EXTRA_STATE_KEY, RawTensor, metadata_of, read_raw

_PROTOCOL: Final = 2
"""`torch.load` reads no other with `weights_only`."""
_STORAGES: Final = {
    "F64": "DoubleStorage",
    "F32": "FloatStorage",
    "F16": "HalfStorage",
    "BF16": "BFloat16Storage",
    "I64": "LongStorage",
    "I32": "IntStorage",
    "I16": "ShortStorage",
    "I8": "CharStorage",
    "U8": "ByteStorage",
    "BOOL": "BoolStorage",
    "C64": "ComplexFloatStorage",
}
_UNTYPED: Final = {
    "U64": "uint64",
    "U32": "uint32",
    "U16": "uint16",
    "F8_E4M3": "float8_e4m3fn",
    "F8_E4M3FNUZ": "float8_e4m3fnuz",
    "F8_E5M2": "float8_e5m2",
    "F8_E5M2FNUZ": "float8_e5m2fnuz",
    "F8_E8M0": "float8_e8m0fnu",
}
"""The newer types, which have no storage class of their own."""
_ALIGNMENT_BYTES: Final = 64
"""With `mmap=True`, PyTorch uses a storage where it lies in the file."""
_ZIP64_BYTES_MIN: Final = 1 << 30
_PADDING_FIELD: Final = struct.Struct("<2sH")


def to_torch_format(content: bytes) -> bytes:
    """Convert a state dict from safetensors format. Raises `LearnerError`.

    The result has a pickle, so it must be written outside the program's process, which could put code into it.
    """
    try:
        tensors = read_raw(content)
        extra = read_object(metadata_of(content).get(EXTRA_STATE_KEY, "{}").encode())
    except ValueError as error:
        raise LearnerError(f"The program's process sent an invalid state dict: {error!s:.200}.") from error
    entries = {name: _value(value) for name, value in extra.items()}
    entries |= {name: _tensor(tensor, str(key)) for key, (name, tensor) in enumerate(tensors.items())}
    items = b"".join(_value(name) + entries[name] + pickle.SETITEM for name in sorted(entries))
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        pickled = pickle.PROTO + bytes([_PROTOCOL]) + pickle.EMPTY_DICT + items + pickle.STOP
        _add(archive, file.tell(), "data.pkl", pickled)
        _add(archive, file.tell(), "byteorder", b"little")
        for key, tensor in enumerate(tensors.values()):
            _add(archive, file.tell(), f"data/{key}", tensor.data)
        _add(archive, file.tell(), "version", b"3\n")
    return file.getvalue()


def _tensor(tensor: RawTensor, key: str) -> bytes:
    """The call that rebuilds a tensor from the storage `key`."""
    if tensor.dtype in _STORAGES:
        rebuild = "_rebuild_tensor_v2"
        storage = _storage(_global("torch", _STORAGES[tensor.dtype]), key, math.prod(tensor.shape))
        dtype = b""
    elif tensor.dtype in _UNTYPED:
        rebuild = "_rebuild_tensor_v3"
        storage = _storage(_global("torch.storage", "UntypedStorage"), key, len(tensor.data))
        dtype = _global("torch", _UNTYPED[tensor.dtype])
    else:
        raise LearnerError(f"Cannot write a tensor of type {tensor.dtype} to this format. Use a .safetensors file.")
    strides = []
    stride = 1
    for size in reversed(tensor.shape):
        strides.append(stride)
        stride *= max(1, size)
    view = _value(0) + _value(tensor.shape) + _value(tuple(reversed(strides)))
    requires_grad = _value(False)
    hooks = _call(_global("collections", "OrderedDict"))
    return _call(_global("torch._utils", rebuild), storage, view, requires_grad, hooks, dtype)


def _storage(kind: bytes, key: str, length: int) -> bytes:
    return _tuple(_value("storage"), kind, _value(key), _value("cpu"), _value(length)) + pickle.BINPERSID


def _call(function: bytes, *arguments: bytes) -> bytes:
    return function + _tuple(*arguments) + pickle.REDUCE


def _tuple(*items: bytes) -> bytes:
    return pickle.MARK + b"".join(items) + pickle.TUPLE


def _global(module: str, name: str) -> bytes:
    return pickle.GLOBAL + f"{module}\n{name}\n".encode()


def _value(value: object) -> bytes:
    """The opcodes of plain data, without those that begin and end a pickle."""
    return pickle.dumps(value, _PROTOCOL)[2:-1]


def _add(archive: zipfile.ZipFile, offset: int, name: str, content: Buffer) -> None:
    """Add a record at this offset, with a header that is padded so that its content is aligned."""
    record = zipfile.ZipInfo(f"archive/{name}")
    record.CRC = 0
    is_large = len(content) > _ZIP64_BYTES_MIN
    padding = -(offset + len(record.FileHeader(is_large)) + _PADDING_FIELD.size) % _ALIGNMENT_BYTES
    record.extra = _PADDING_FIELD.pack(b"FB", padding) + bytes(padding)
    with archive.open(record, "w", force_zip64=is_large) as stream:
        stream.write(content)
