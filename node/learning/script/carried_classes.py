"""Finds the names of classes that a script's model and data sets carry. See `node.learning.spec.class_lists`."""

import gc
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from torch import nn
from torch.utils.data import Dataset

from node.learning.data.class_names import declared_classes
from node.learning.spec.class_lists import CLASSES_MAX, ClassList


def carried_classes(model: nn.Module) -> list[ClassList]:
    """The distinct lists of names, in a fixed order."""
    lists: set[tuple[str, ...]] = set()
    for owner in (*model.modules(), *_data_sets()):
        # These are any objects of the script, whose properties may fail.
        with suppress(Exception):
            lists.update(map(tuple, _lists_of(owner)))
    return [list(names) for names in sorted(lists) if 1 <= len(names) <= CLASSES_MAX and not _are_placeholders(names)]


def _data_sets() -> list[Any]:
    """All that exist, because a script gives Lepton only its model."""
    kinds: tuple[type, ...] = (Dataset,)
    if (features := sys.modules.get("datasets.features.features")) is not None:
        kinds += (features.ClassLabel,)
    # Unlike `isinstance`, this doesn't wake a lazy proxy. A subclass check by an ABC could fail.
    return [value for value in gc.get_objects() if any(kind in type(value).__mro__ for kind in kinds)]


def _lists_of(owner: Any) -> Iterator[ClassList]:
    if isinstance(owner, nn.Module):
        labels = getattr(getattr(owner, "config", None), "id2label", None)
        if isinstance(labels, Mapping):
            yield from _by_index({int(index): str(name) for index, name in labels.items()})
    elif isinstance(owner, Dataset):
        for indices in declared_classes(owner):
            yield from _by_index({index: name for name, index in sorted(indices.items())})
    else:
        yield [str(name) for name in owner.names]


def _by_index(names: Mapping[int, str]) -> Iterator[ClassList]:
    """Indices with gaps come from a fixed numbering, and not from the classes that this member happens to have."""
    if set(names) == set(range(len(names))):
        yield [names[index] for index in range(len(names))]


def _are_placeholders(names: tuple[str, ...]) -> bool:
    """Transformers gives these to a model whose script names no classes."""
    return all(name == f"LABEL_{index}" for index, name in enumerate(names))
