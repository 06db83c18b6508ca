"""Notes for the member who approves a job, on how Lepton uses what the program's `load_data` returns."""

from collections.abc import Iterator
from typing import Any, Final

import numpy as np
from torch.utils.data import DataLoader, IterableDataset, SequentialSampler

from node.base.messages import Message
from node.learning.data.batch_format import gets_targets
from node.learning.data.datasets import Examples
from node.learning.data.selection import Placeholders, weight_notes
from node.learning.data.streams import SHUFFLED_STREAM, Stream
from node.learning.program.helpers import HOOK_PARAMETERS
from node.learning.program.loader import (
    program_function,
    variables_of,
)
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN, OWN_COUNTS_NOTE

_WHY_NOT_STREAMED: Final = (
    ". To be streamed, it must restart in each pass and keep either its examples or their order, so that validation "
    "examples can be recognized, and with group_ids it can have one worker at most"
)


def usage_notes(recipe: Recipe, loaded: Any, examples: Examples) -> Iterator[str]:
    """Say where Lepton uses the program differently than its author may expect."""
    yield from _loader_notes(recipe, loaded, examples)
    if examples.is_stream:
        yield from _stream_notes(examples.dataset)
    elif isinstance(loaded.dataset if isinstance(loaded, DataLoader) else loaded, IterableDataset):
        yield (
            "load_data returns an IterableDataset, which is read into memory once, so any augmentation is the same in "
            "every epoch: define __len__ and __getitem__ in a Dataset to read it batch by batch"
        ) + (_WHY_NOT_STREAMED if recipe.follows_pytorch and recipe.privacy is None else "")
    if examples.is_mixed:
        yield (
            "collate changes the examples of a batch, as MixUp does, so for validation it gets one at a time: any "
            "augmentation that it applies to a single example still affects the metrics"
        )
    if isinstance(loaded, DataLoader) and (unused := len(examples.dataset) - len(examples) - len(examples.dropped)):
        yield f"the DataLoader's sampler leaves out {unused} examples, which are neither trained on nor evaluated"
    if examples.has_column_targets and gets_targets(recipe):
        yield (
            "the program's functions get targets of shape (batch, 1), as load_data returns them: "
            "check that the outputs have the same shape, or PyTorch broadcasts them silently"
        )
    yield from weight_notes(recipe)
    if isinstance(loaded, Placeholders):
        yield OWN_COUNTS_NOTE
    for name, parameters in HOOK_PARAMETERS.items():
        function = variables_of(recipe).get(name)
        is_used = function is examples.collate or function is getattr(loaded, "collate_fn", None)
        if callable(function) and not is_used and program_function(recipe, name) is None:
            yield (
                f"Lepton does not call the program's `{name}`: it takes other arguments than "
                f"({', '.join(parameters)}), or the program uses it as a helper function"
            )


def _stream_notes(stream: Stream) -> Iterator[str]:
    counts = stream.reference.counts
    epochs = np.split(stream.reference.contents, np.cumsum(counts)) if len(counts) > 1 else []
    if epochs and np.array_equal(epochs[0], epochs[1]):
        yield (
            f"each of the DataLoader's {len(counts)} workers yields the whole IterableDataset, so every example is "
            "repeated: select a shard with torch.utils.data.get_worker_info()"
        )
    if stream.identity == "unknown":
        yield (
            Message.of(
                "the IterableDataset's examples cannot be recognized from one pass to the next, so "
                "`{lepton job check}` may evaluate on examples that it trained on"
            )
        )
    if stream.shuffles:
        yield Message.of("`{lepton model predict}` would fail. {shuffled_stream}", shuffled_stream=SHUFFLED_STREAM)


def _loader_notes(recipe: Recipe, loaded: Any, examples: Examples) -> Iterator[str]:
    if isinstance(loaded, DataLoader) and type(loaded).__iter__ is not DataLoader.__iter__:
        yield f"Lepton uses the settings of your {type(loaded).__name__}, but does not call its __iter__"
    if examples.loader is None:
        return
    sampling, is_stream = examples.loader.sampling, examples.is_stream
    if sampling.batch_rows is not None or not (is_stream or sampling.is_one_pass(len(examples.dataset))):
        yield (
            f"the program's DataLoader chooses the batches, so a step can have fewer than {CATEGORY_ROWS_MIN} distinct "
            "examples: an update can be dominated by an example that is drawn often, and reveal it"
        )
    elif not sampling.drop_last and recipe.training.batch_rows is not None:
        yield (
            f"as in PyTorch, an epoch's last batch can have fewer than {CATEGORY_ROWS_MIN} examples, which an update "
            "could reveal: use a DataLoader with drop_last=True to avoid that"
        )
    if type(sampling.sampler) is SequentialSampler and recipe.training.batch_rows is not None:
        yield "the program's DataLoader does not shuffle, so every epoch has the same batches: set shuffle=True"
