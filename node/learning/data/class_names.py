"""Compares the classes that a data set declares, as an image folder does, with those of the job."""

from collections.abc import Iterator, Mapping, Sequence
from numbers import Integral
from typing import Any

from torch.utils.data import ChainDataset, ConcatDataset, DataLoader, Subset

from node.learning.program.loader import format_names


def class_mismatch(classes: Sequence[str], loaded: Any) -> str | None:
    """Why the data set's class indices do not mean the job's `classes`, or None if nothing says so."""
    expected = {name.casefold(): index for index, name in enumerate(classes)}
    for declared in declared_classes(loaded):
        if any(name.casefold() in expected for name in declared):
            wrong = [
                name
                for name, index in declared.items()
                if expected.get(name.casefold()) != index and (name.casefold() in expected or 0 <= index < len(classes))
            ]
            if not wrong:
                continue
            index = declared[wrong[0]]
            meaning = f"`{classes[index]}`" if 0 <= index < len(classes) else "not a class"
            cause = f"it numbers `{wrong[0]}` as {index}, which is {meaning} in the job"
        elif len(set(declared.values())) < len(classes):
            # The job may have other names for the same classes, but then they are equally many.
            cause = f"it has only {format_names(list(declared))}, but the job has {len(classes)} classes"
        else:
            continue
        return (
            f"The data set's classes differ from the job's: {cause}. If a class has no folder here, the later ones "
            'shift. In load_data, number the classes by config["classes"], and set class_to_idx accordingly.'
        )
    return None


def declared_classes(dataset: Any) -> Iterator[dict[str, int]]:
    """The index of each class by its name, for each part of a data set that declares them."""
    if isinstance(dataset, DataLoader | Subset):
        yield from declared_classes(dataset.dataset)
    elif isinstance(dataset, ConcatDataset | ChainDataset):
        for part in dataset.datasets:
            yield from declared_classes(part)
    # A `target_transform` may renumber the classes.
    elif getattr(dataset, "target_transform", None) is None:
        indices, names = getattr(dataset, "class_to_idx", None), getattr(dataset, "classes", None)
        if isinstance(indices, Mapping) and indices and all(isinstance(index, Integral) for index in indices.values()):
            yield {str(name): int(index) for name, index in indices.items()}
        # A list with repeats holds each example's class.
        elif isinstance(names, list | tuple) and set(map(type, names)) == {str} and len(set(names)) == len(names):
            yield {name: index for index, name in enumerate(names)}
