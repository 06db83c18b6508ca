"""Finds the embedding tables of a model that its job must declare. See `node.learning.spec.shared_tables`."""

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import torch
from torch import nn
from torch.nn.modules.module import register_module_forward_pre_hook

from node.learning.spec.shared_tables import ROWS_MIN

_POSITIONS: Final = re.compile(r"position|(^|\.)wpe\.")
_TEXT: Final = re.compile(r"word|token|segment|(^|\.)(wte|shared|embed_in|rel\w+|pos_emb\w*|seg_emb\w*)\.")
"""How Transformers' models name their tables of words, token types and relative positions."""
_LIBRARIES: Final = ("torch.", "transformers.", "peft.")


def embedding_tables(model: nn.Module, parameters: Mapping[str, torch.Tensor]) -> list[str]:
    """The names of those `parameters` that are the weights of embedding layers, unless their rows are no persons."""
    weights = {id(layer.weight) for layer in _embeddings(model).values()} - set(map(id, _impersonal_tables(model)))
    return [name for name, value in parameters.items() if id(value) in weights and len(value) >= ROWS_MIN]


def bare_parameters(model: nn.Module, parameters: Mapping[str, torch.Tensor]) -> list[str]:
    """The names of those `parameters` that are tables if the code looks up their rows. See `indexed_tables`."""
    known = set()
    for layer in model.modules():
        if isinstance(layer, nn.Embedding | nn.EmbeddingBag) or type(layer).__module__.startswith(_LIBRARIES):
            known |= {id(value) for name, value in layer.named_parameters(recurse=False) if name in ("weight", "bias")}
    others = {name: value for name, value in parameters.items() if id(value) not in known and value.dim()}
    return [name for name, value in others.items() if len(value) >= ROWS_MIN and not _POSITIONS.search(name)]


@contextmanager
def watching_tables(arrays: Mapping[str, torch.Tensor]) -> Iterator[list[str]]:
    """Collect the names of those `arrays` that code in this block uses as embedding tables.

    The code builds its own model, so a table is recognized by the values that it has before it is trained.
    """
    names: list[str] = []
    seen: set[nn.Module] = set()

    def before_call(model: nn.Module, _inputs: Any) -> None:
        if torch.compiler.is_compiling() or model in seen:
            return
        seen.update(model.modules())
        trainable = trainable_parameters(model)
        for table in (trainable[name].detach().cpu().float() for name in embedding_tables(model, trainable)):
            names.extend(name for name, array in arrays.items() if name not in names and table.equal(array.float()))

    with register_module_forward_pre_hook(before_call):
        yield names


def trainable_parameters(model: nn.Module) -> dict[str, torch.Tensor]:
    """The parameters that a program averages."""
    return {name: value for name, value in model.named_parameters() if value.requires_grad}


def _embeddings(model: nn.Module) -> dict[str, nn.Embedding | nn.EmbeddingBag]:
    layers = model.named_modules(remove_duplicate=False)
    return {f"{path}.": layer for path, layer in layers if isinstance(layer, nn.Embedding | nn.EmbeddingBag)}


def _impersonal_tables(model: nn.Module) -> Iterator[torch.Tensor]:
    """The tables of positions, of a prompt's virtual tokens, and of a pretrained model's words and token types."""
    yield from (layer.weight for path, layer in _embeddings(model).items() if _POSITIONS.search(path))
    for part in model.modules():
        if type(part).__module__.startswith("peft.") and type(part).__name__.startswith(("Prompt", "Prefix")):
            yield from (layer.weight for layer in _embeddings(part).values())
        elif _is_pretrained(part):
            yield from (layer.weight for path, layer in _embeddings(part).items() if _TEXT.search(path))
            yield from (layer.weight for layer in _input_embeddings(part))


def _is_pretrained(model: Any) -> bool:
    """A model that is built from a new configuration can have any vocabulary, such as customers."""
    # Any such model has imported this module, which takes seconds.
    library = sys.modules.get("transformers.modeling_utils")
    return library is not None and isinstance(model, library.PreTrainedModel) and bool(model.config.name_or_path)


def _input_embeddings(model: Any) -> list[nn.Embedding | nn.EmbeddingBag]:
    try:
        layer = model.get_input_embeddings()
    except AttributeError, NotImplementedError:
        return []
    return list(_embeddings(layer).values()) if isinstance(layer, nn.Module) else []
