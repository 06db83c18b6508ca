"""The functions of a Flower app's program. Jobs and model files import this module, so its names must stay."""

import copy
import errno
import json
import math
import os
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

import safetensors.numpy
import torch
from blake3 import blake3

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.sandbox.dataset_cache import temporary_dataset_cache
from node.learning.adapter.results import (
    NETWORK_EVENTS,
    OFFLINE_ENVIRONMENT,
    describe_failure,
    from_own_code,
    is_offline_error,
    numbers_in,
)
from node.learning.data.rows import PARTITION_VARIABLE
from node.learning.data.selection import Placeholders
from node.learning.flower import runtime
from node.learning.flower.app import (
    APP_FOLDER,
    DEPLOYMENT,
    SETTINGS_FILE,
    Config,
    FlowerError,
    NodeConfig,
    Settings,
    imported,
)
from node.learning.flower.arrays import ArrayModule
from node.learning.program.embedding_tables import watching_tables
from node.learning.program.errors import NoPredictionsError, ProgramError
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.statistics import CATEGORY_ROWS_MIN


@dataclass(slots=True)
class _Node:
    """The member as a Flower node."""

    examples: Placeholders
    context: Any
    trial_context: Any
    """The context after the trial round, for evaluations that precede training."""
    trained_round: int = 0
    validation_loss: float | None = None


_nodes: list[_Node] = []
"""The node of the last `load_data`. It is kept here because Lepton may import the program again."""
_network_use: set[str] = set()


def _note_network_use(event: str, _arguments: Any) -> None:
    if event in NETWORK_EVENTS:
        _network_use.add(event)


sys.addaudithook(_note_network_use)
os.environ.update(OFFLINE_ENVIRONMENT)


class FlowerProgram:
    """Implements a program's functions with the ClientApp next to the entry module."""

    def __init__(self, entry: str) -> None:
        self._folder = Path(entry).with_name(APP_FOLDER)
        self._settings = Settings(**json.loads(Path(entry).with_name(SETTINGS_FILE).read_text()))
        self.tables: list[str] = []
        """The arrays that the last trial round used as embedding tables."""

    def build_model(self, config: Config) -> ArrayModule:
        """A module with the proposer's initial arrays."""
        arrays = safetensors.numpy.load_file(config["files"][config["initial_arrays"]])
        return ArrayModule({key: arrays[key] for key in self._settings.array_keys})

    def load_data(self, path: str, config: Config) -> Placeholders:
        """Run a trial round, whose result is discarded. It is the only way to learn the numbers of examples."""
        files, deployment = os.environ[FILES_VARIABLE], bool(config.get(DEPLOYMENT))
        node_config = NodeConfig(self._settings, path, files, self._partition(), deployment=deployment)
        context, trial = (runtime.new_context(self._settings.run_config, node_config) for _ in range(2))
        model = self.build_model(config)
        with watching_tables(dict(model.named_parameters())) as self.tables:
            trained = self._call(trial, model, 1, training=True)
        if trained.examples < CATEGORY_ROWS_MIN:
            key = "the count that `fit` returns" if self._settings.is_legacy else f"`{self._settings.weight_key}`"
            raise FlowerError(
                f"The ClientApp reports {trained.examples} as its number of training examples, but at least "
                f"{CATEGORY_ROWS_MIN} are needed. If {key} is a constant or a number of batches, such as len(loader), "
                "report len(loader.dataset) instead, and draft the job again. Otherwise, add data."
            )
        model.assign(trained.arrays)
        held_out = 0 if self._settings.evaluate_config is None else self._call(trial, model, 1, training=False).examples
        # The examples seed a reproducible job's rounds, and other members must not be able to predict its batches.
        digest = blake3()
        for value in trained.arrays.values():
            digest.update(value.tobytes())
        _nodes[:] = [_Node(Placeholders(trained.examples, held_out, int.from_bytes(digest.digest(7))), context, trial)]
        return _nodes[0].examples

    def train(self, model: ArrayModule, batches: Iterable[torch.Tensor], config: Config) -> float | None:
        """Send a train message. Returns the loss that the app reports, or else its last validation loss."""
        (node,) = _nodes
        _require_all(batches, node.examples.training_values)
        with model.measuring_progress():
            reply = self._call(node.context, model, config["round"], training=True)
            model.assign(reply.arrays)
        if reply.examples != len(node.examples.training_values):
            raise FlowerError(
                f"The ClientApp trained on {reply.examples} examples, but on {len(node.examples.training_values)} "
                "when the data was loaded. A member's weight is fixed, so report the same number in every round."
            )
        node.trained_round = config["round"]
        return numbers_in(reply.metrics).get("loss", node.validation_loss)

    def evaluate(self, model: ArrayModule, batches: Iterable[torch.Tensor], config: Config) -> dict[str, float]:
        """Send an evaluate message, and return the metrics that are single numbers."""
        (node,) = _nodes
        if next(iter(batches), None) is None:
            return {"loss": math.nan}
        _require_all(batches, node.examples.validation_values)
        context = node.context if node.trained_round else copy.deepcopy(node.trial_context)
        with torch.enable_grad():
            metrics = numbers_in(self._call(context, model, max(1, node.trained_round), training=False).metrics)
        if math.isfinite(metrics.get("loss", math.nan)):
            node.validation_loss = metrics["loss"]
        return metrics

    def loss(self, model: ArrayModule, batch: Any) -> NoReturn:
        """Lepton calls this if the job selects its best model by a loss that `evaluate` did not return."""
        raise FlowerError(
            "The ClientApp's evaluation must return exactly one metric with `loss` in its name. Otherwise, name "
            'another in [recipe] of the job file, such as metric = { name = "accuracy", direction = "maximize" }, '
            "or set held_out = false to skip evaluation."
        )

    def predict(self, model: ArrayModule, batch: Any) -> NoReturn:
        """Flower has no message for predictions."""
        raise NoPredictionsError(
            Message.of(
                "A Flower app cannot predict. Export its arrays, and load them into your model: {lepton model export} "
                "JOB --out model.safetensors"
            )
        )

    def _partition(self) -> tuple[int, int]:
        partition, partitions = map(int, os.environ.get(PARTITION_VARIABLE, "0/1").split("/"))
        if self._settings.trimming is not None and PARTITION_VARIABLE in os.environ:
            beta, trimmed = self._settings.trimming
            if int(beta * partitions) != trimmed:
                raise FlowerError(
                    f"With {partitions} participants, FedTrimmedAvg trims {int(beta * partitions)} values at each "
                    f"end, but this job was drafted for {trimmed}. Draft it again with --members {partitions}."
                )
        return partition, partitions

    def _call(self, context: Any, model: ArrayModule, server_round: int, *, training: bool) -> runtime.Reply:
        _network_use.clear()
        cache = temporary_dataset_cache(context.node_config["data-path"])
        try:
            with cache, imported(self._folder, self._settings.client_app) as app:
                return runtime.call(app, context, self._settings, model.arrays(), server_round, training=training)
        except Exception as error:
            # Libraries report a failed download with all kinds of exceptions.
            if not _network_use and not is_offline_error(error):
                if isinstance(error, LearnerError):
                    raise
                raise ProgramError(
                    f"The ClientApp failed to {'train' if training else 'evaluate'}: "
                    f"{describe_failure(error, self._folder)}{_advice(error, context)}"
                ) from from_own_code(error, self._folder)
            raise FlowerError(
                "The Flower app failed after it tried to use the network, probably to download data. Apps run without "
                'a network. Read local data from context.node_config["data-path"] instead, which is the file or '
                "folder given with --data. For pretrained weights, draft the job with --file, and read them from the "
                'folder context.node_config["files-path"]. '
                f"The error was {type(error).__name__}: {error!s:.200}"
            ) from error


def _advice(error: Exception, context: Any) -> str:
    """The fix for an app that looks for its data where it was under Flower."""
    if isinstance(error, FileNotFoundError) and not str(error.filename).startswith(context.node_config["data-path"]):
        return (
            '. If that is your data, read it from context.node_config["data-path"], the path given with --data. If all '
            'members need it, draft the job with --file, and read it from the folder context.node_config["files-path"].'
        )
    if isinstance(error, OSError) and error.errno in (errno.EROFS, errno.ENOSPC):
        return (
            ". The data is read-only, and /tmp is small. Write to the working directory instead, or with Hugging "
            "Face's datasets, pass keep_in_memory=True to load_from_disk."
        )
    return "".join(f". {note}" for note in getattr(error, "__notes__", ()))


def _require_all(batches: Iterable[torch.Tensor], expected: range) -> None:
    if sorted(value for batch in batches for value in batch.tolist()) != list(expected):
        raise FlowerError(
            "A Flower app reads and splits its own data, so Lepton cannot train or evaluate it on other examples. "
            "Export its model to evaluate or fine-tune it, and remove any [recipe.training] from the job file."
        )
