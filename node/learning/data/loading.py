"""Calls a program's `load_data`, and interprets what it returns."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from numbers import Integral
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch.utils.data import DataLoader, IterableDataset, RandomSampler, default_collate

from node.learning.data.batch_format import expects_stacked_tuples, gets_targets, require_paired_targets
from node.learning.data.class_names import class_mismatch
from node.learning.data.collation import collate_stacked
from node.learning.data.dataloader import TrainingLoader, lookup_of, training_options, worker_options
from node.learning.data.datasets import Examples, Pairs, combiner, set_training
from node.learning.data.mixing import alters_examples
from node.learning.data.rows import Rows
from node.learning.data.sampling import Sampling
from node.learning.data.scan import scan
from node.learning.data.selection import Placeholders
from node.learning.data.streams import SHUFFLED_STREAM, Stream, Survey, survey
from node.learning.data.usage_notes import usage_notes
from node.learning.program.errors import ProgramError
from node.learning.program.loader import config_of, program_function, wrap_program_errors
from node.learning.program.seeding import seed_everything
from node.learning.spec.recipe import Recipe


def load_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    """Call `load_data`. With `labelled`, also read every example once to validate it. Raises `ProgramError`."""
    loaded, examples = _load(recipe, path, labelled=labelled)
    if not len(examples):
        raise ProgramError("load_data returned no examples.")
    if not isinstance(loaded, DataLoader) and expects_stacked_tuples(recipe, examples):
        examples = replace(examples, collate=collate_stacked)
    if not labelled:
        if isinstance(loaded, DataLoader):
            # A sampler's subset is for training. Predictions must line up with all of the data set's examples.
            examples = replace(examples, indices=np.arange(len(examples.dataset)))
        return Rows(len(examples), {}, {}, None, (), examples=examples)
    if not recipe.is_version_1 and (groups := _groups(recipe, loaded, examples)) is not None:
        examples = replace(examples, groups=groups)
    rows = scan(recipe, examples)
    kept = rows.examples
    assert isinstance(kept, Examples), "the scan keeps them"
    if rows.labels is not None and recipe.is_classification:
        kept = replace(kept, class_mismatch=class_mismatch(recipe.classes or ("0", "1"), loaded))
    if kept.has_column_targets and rows.labels is not None:
        require_paired_targets(recipe, kept, rows.labels)
        kept = replace(kept, has_column_targets=gets_targets(recipe))
    kept = replace(kept, is_mixed=alters_examples(kept))
    return replace(rows, notes=(*rows.notes, *usage_notes(recipe, loaded, kept)), examples=kept)


def _load(recipe: Recipe, path: Path, *, labelled: bool) -> tuple[Any, Examples]:
    function = program_function(recipe, "load_data")
    if function is None:
        raise ProgramError("The recipe has no columns, so the program must define load_data(path, config).")

    def call() -> Any:
        # Not the job's seed: a program that shuffles its files must get the same order, and split, in every job.
        seed_everything(0)
        return function(str(path), config_of(recipe))

    with wrap_program_errors("load_data"):
        loaded = call()
        if recipe.is_version_1:
            return loaded, _version_1_examples(loaded)
        if isinstance(_dataset_of(loaded), IterableDataset) and recipe.follows_pytorch:
            if (streamed := _streamed_examples(recipe, loaded, labelled=labelled)) is not None:
                return loaded, streamed
            # The attempt may have used up the stream.
            loaded = call()
        examples = _examples(recipe, loaded)
        if recipe.follows_pytorch and labelled:
            _require_same_length(examples.dataset)
        return loaded, examples


def _require_same_length(dataset: Any) -> None:
    lengths = set()
    for training in (True, False):
        set_training(dataset, training)
        lengths.add(len(dataset))
    if len(lengths) > 1:
        raise ProgramError(
            "The data set's length depends on its attribute `training`, which Lepton sets to switch augmentation off "
            "for validation. Rename the attribute if it selects a split."
        )


def _dataset_of(loaded: Any) -> Any:
    return loaded.dataset if isinstance(loaded, DataLoader) else loaded


def _collate_of(recipe: Recipe, loaded: Any) -> Any:
    collate = program_function(recipe, "collate")
    if isinstance(loaded, DataLoader) and (collate is None or lookup_of(loaded) != "each"):
        collate = None if loaded.collate_fn is default_collate and lookup_of(loaded) == "each" else loaded.collate_fn
    if collate is not None and recipe.privacy is not None:
        raise ProgramError("A private job cannot use a collate function, because it can mix examples. Remove it.")
    return collate


def _examples(recipe: Recipe, loaded: Any) -> Examples:
    dataset = _dataset_of(loaded)
    if isinstance(dataset, IterableDataset):
        dataset = list(dataset)
    else:
        dataset = list(dataset) if isinstance(dataset, Iterator) else dataset
        # A loader's data set is indexed as it is.
        is_indexed = isinstance(loaded, DataLoader) and recipe.follows_pytorch
        is_pair = isinstance(dataset, tuple | list) and len(dataset) == 2 and not is_indexed
        if is_pair and not _is_example_list(recipe, dataset):
            dataset = _pairs(*dataset)
    if isinstance(dataset, dict | str | tuple) or not (hasattr(dataset, "__len__") and hasattr(dataset, "__getitem__")):
        raise ProgramError(
            "load_data must return a Dataset with a length, a DataLoader, a list of examples or a pair "
            f"(inputs, targets), got {type(dataset).__name__}."
        )
    examples = Examples(dataset, np.arange(len(dataset)))
    if isinstance(loaded, Placeholders):
        examples = Examples(dataset, loaded.used_indices(holds_out=bool(recipe.held_out)))
    if isinstance(loaded, DataLoader):
        examples = _with_loader(recipe, loaded, examples)
    return replace(examples, collate=_collate_of(recipe, loaded))


def _with_loader(recipe: Recipe, loader: DataLoader[Any], examples: Examples) -> Examples:
    is_stream, count = isinstance(loader.dataset, IterableDataset), len(examples)
    sampling = Sampling.of(loader)
    if is_stream:
        # It is in memory now, without the order that it may have in later passes.
        sampling = Sampling(RandomSampler(range(count)), loader.drop_last, None if loader.batch_size else 1)
    # A stream's `worker_init_fn` expects the stream.
    options = {} if is_stream and recipe.follows_pytorch else worker_options(loader)
    if recipe.privacy is not None:
        # Earlier versions accept and ignore the arguments of a `RandomSampler`.
        if not sampling.is_one_pass(count) and (recipe.follows_pytorch or not sampling.is_standard):
            raise ProgramError(
                "A private job cannot use a sampler, a batch_sampler or batch_size=None, because its guarantee needs "
                "every example exactly once in each step. Remove it, and weight the examples with class_weights."
            )
    elif not recipe.follows_pytorch:
        options.pop("timeout", None)
        if not sampling.is_standard:
            raise ProgramError(
                "In this job, Lepton chooses the batches, so the DataLoader from load_data cannot have "
                "its own sampler, a batch_sampler or batch_size=None. Propose a new job, or use Subset or "
                "SubsetRandomSampler to select examples, and class_weights or the loss to weight them."
            )
    else:
        own = TrainingLoader(sampling, {} if is_stream else training_options(loader))
        examples = replace(examples, loader=own, lookup=lookup_of(loader))
    subset = sampling.subset(count)
    indices = examples.indices if subset is None else np.unique(np.array(subset, np.int64))
    return replace(examples, indices=indices, loader_options=options)


def _streamed_examples(recipe: Recipe, loaded: Any, *, labelled: bool) -> Examples | None:
    """Examples that are streamed. None if the job needs them in memory, to index them or to keep them apart."""
    loader = loaded if isinstance(loaded, DataLoader) else DataLoader(loaded)
    dataset, collate, lookup = loader.dataset, _collate_of(recipe, loaded), lookup_of(loader)
    sampling = Sampling(dataset, loader.drop_last, None if loader.batch_size else 1)
    # Workers would interleave the predictions.
    options = worker_options(loader) if labelled else {}
    combine = combiner(collate, is_one_item=lookup == "item")

    def survey_of(epoch: int, *, training: bool) -> Survey:
        set_training(dataset, training)
        sampling.set_epoch(epoch)
        return survey(dataset, combine, options, has_labels=recipe.label is not None)

    reference = survey_of(0, training=False)
    if recipe.privacy is not None or not len(reference.contents):
        return None
    later = survey_of(1, training=labelled)
    if not len(later.contents):
        return None
    identity = reference.identity_in(later) if labelled else "unknown"
    has_groups = labelled and program_function(recipe, "group_ids") is not None
    shuffles = reference.is_shuffled_in(later) and (
        not labelled or reference.is_shuffled_in(survey_of(1, training=False))
    )
    if has_groups and shuffles:
        raise ProgramError(f"group_ids needs the examples in a fixed order. {SHUFFLED_STREAM}")
    if labelled and recipe.held_out and (identity == "unknown" or (has_groups and len(reference.counts) > 1)):
        return None
    stream = Stream(dataset, combine, reference, identity, has_classes=recipe.is_classification, shuffles=shuffles)
    groups = _Contents(reference.contents) if identity == "content" else None
    own = TrainingLoader(sampling, training_options(loader))
    return Examples(stream, np.arange(len(stream)), collate, options, groups=groups, lookup=lookup, loader=own)


def _pairs(inputs: Any, targets: Any) -> Pairs:
    """A tuple with one entry per target, as `zip(*examples)` gives, holds examples rather than fields."""
    has_fields = isinstance(targets, dict) or (isinstance(targets, tuple) and any(map(np.ndim, targets[:1])))
    if isinstance(inputs, tuple) and not has_fields and len(inputs) == len(targets):
        return Pairs(list(inputs), list(targets))
    return Pairs(inputs, targets)


def _is_example_list(recipe: Recipe, loaded: Any) -> bool:
    """Whether a sequence of length two holds two examples, rather than [inputs, targets]."""
    if recipe.label is not None and isinstance(loaded[0], tuple) and len(loaded[0]) != 2:
        return False
    return isinstance(loaded, list) and isinstance(loaded[0], tuple | dict) and isinstance(loaded[1], tuple | dict)


def _version_1_examples(loaded: Any) -> Examples:
    """Jobs and models from before lazy loading keep their stacked inputs, and their split by content."""
    if isinstance(loaded, torch.utils.data.Dataset):
        source: Any = loaded
        pairs = list(source) if isinstance(source, IterableDataset) else [source[at] for at in range(len(source))]
        loaded = [np.asarray(example) for example, _ in pairs], [float(target) for _, target in pairs]
    inputs, targets = (np.asarray(part) for part in loaded)
    return Examples(Pairs(inputs, targets), np.arange(len(inputs)), groups=_Contents(inputs))


class _Contents(Sequence[bytes]):
    """The bytes of each row of an array, without a copy of all of them."""

    def __init__(self, rows: np.ndarray[Any, Any]) -> None:
        self._rows = rows

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        return self._rows[index].tobytes()


def _groups(recipe: Recipe, loaded: Any, examples: Examples) -> list[bytes] | None:
    if (function := program_function(recipe, "group_ids")) is None:
        return None
    with wrap_program_errors("group_ids"):
        ids = function(loaded, config_of(recipe))
        ids = list(ids.tolist() if hasattr(ids, "tolist") else ids)
    if len(ids) != (count := len(examples.dataset)):
        raise ProgramError(f"group_ids returned {len(ids)} ids for {count} examples.")
    # The text of other objects, such as an address or a path in the sandbox, may differ between runs.
    if invalid := [type(id_).__name__ for id_ in ids if not isinstance(id_, str | Integral)]:
        raise ProgramError(f"group_ids must return strings or integers, got {invalid[0]}.")
    return [str(id_).encode("utf-8", "surrogateescape") for id_ in ids]
