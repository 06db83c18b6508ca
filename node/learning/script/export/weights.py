"""Compares the tensors that a script has saved with the job's result."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Any

import torch
from blake3 import blake3
from safetensors import safe_open

from node.learning.program.modules import bytes_of
from node.learning.script.export.report import SAFETENSORS
from node.learning.script.export.text import PublicText


@dataclass(frozen=True)
class Result:
    """The script's model with the job's result in it. Libraries rename tensors when they save, so values count."""

    names: list[str]
    known: list[str]
    """The digests of all its tensors."""
    trained: list[str]
    """Those of the averaged parameters."""
    is_pretrained: bool
    """Whether it is a model of Transformers or PEFT."""


class Content(Enum):
    """What a file has."""

    RESULT = auto()
    """Only tensors of the model, among them trained ones."""
    FROZEN = auto()
    """Only its other tensors, as a shard may."""
    DIFFERENT = auto()
    """A model, but other values or further content too."""
    UNRELATED = auto()


def digest_of(value: torch.Tensor) -> str:
    """Empty for a tensor without plain memory, such as a sparse one."""
    if value.layout != torch.strided or value.is_quantized or value.is_meta:
        return ""
    return blake3(bytes_of(value.as_subclass(torch.Tensor))).hexdigest(16)


def content_of(file: Path, result: Result, public: PublicText) -> Content:
    """Classify a file of safetensors or of `torch.save`."""
    tensors: list[tuple[str, torch.Tensor]] = []
    try:
        rest = _without_tensors(_read(file), "", tensors)
    except Exception:
        # A damaged file, or a pickle of other objects, can raise anything.
        return Content.UNRELATED
    digests = {digest_of(value) for _, value in tensors}
    # A checkpoint may also have a single number, such as a score.
    unknown = digests.difference(result.known, (digest_of(value) for _, value in tensors if value.numel() <= 1))
    has_result = not digests.isdisjoint(result.trained)
    if not has_result and {name for name, _ in tensors}.isdisjoint(result.names):
        return Content.UNRELATED
    if unknown or "" in digests or public.foreign_sample(rest):
        return Content.DIFFERENT
    return Content.RESULT if has_result else Content.FROZEN


def _read(file: Path) -> Any:
    if file.suffix != SAFETENSORS:
        return torch.load(file, "cpu", weights_only=True, mmap=True)
    with safe_open(file, "pt") as opened:
        return [opened.metadata(), {name: opened.get_tensor(name) for name in opened.keys()}]  # noqa: SIM118


def _without_tensors(value: Any, name: str, tensors: list[tuple[str, torch.Tensor]]) -> Any:
    """The value as plain containers. Its tensors are added to the list with their keys."""
    if isinstance(value, torch.Tensor):
        tensors.append((name, value))
        return value.item() if value.numel() == 1 else None
    if isinstance(value, Mapping):
        return dict(_entries(value, tensors))
    if isinstance(value, list | tuple | set):
        return [_without_tensors(item, name, tensors) for item in value]
    return value


def _entries(mapping: Mapping[Any, Any], tensors: list[tuple[str, torch.Tensor]]) -> Iterator[tuple[str, Any]]:
    for key, value in mapping.items():
        rest = _without_tensors(value, str(key), tensors)
        if rest is not None:
            yield str(key), rest
