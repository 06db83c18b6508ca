"""Stands in for Flower's client runtime: sends messages to a ClientApp.

Only this module and `strategy` import Flower, including its private names. Import them only in a child process.
"""

import copy
import os
from dataclasses import dataclass
from typing import Any

# Flower reads these when it is imported.
os.environ.update(FLWR_TELEMETRY_ENABLED="0", FLWR_DISABLE_UPDATE_CHECK="1")

from flwr import common
from flwr.app import Array, ArrayRecord, ConfigRecord, Context, Message, RecordDict
from flwr.compat.common import recorddict_compat as compat
from flwr.supercore.task_identity import TaskIdentity
from numpy.typing import NDArray

from node.learning.flower.app import Config, FlowerError, Settings

Arrays = dict[str, NDArray[Any]]
TaskIdentity.task_id = TaskIdentity.run_id = TaskIdentity.node_id = 1


@dataclass(frozen=True, slots=True)
class Reply:
    """A ClientApp's result."""

    arrays: Arrays
    examples: int
    metrics: Config


def new_context(run_config: Config, node_config: Config) -> Any:
    """A node's context, with an empty state."""
    return Context(1, 2 + node_config.get("partition-id", -1), copy.copy(node_config), RecordDict(), dict(run_config))


def initial_arrays(app: Any, context: Any) -> Arrays:
    """Ask a legacy client for its parameters, as Flower does if the strategy has none."""
    content = compat.getparametersins_to_recorddict(common.GetParametersIns({}))
    return numbered(
        compat.recorddict_to_getparametersres(_send(app, context, "get_parameters", content, "0"), True).parameters
    )


def call(app: Any, context: Any, settings: Settings, arrays: Arrays, server_round: int, *, training: bool) -> Reply:
    """Send a train or evaluate message. A ClientApp that doesn't evaluate replies with no examples."""
    kind, config = "train" if training else "evaluate", settings.config_for(server_round, training=training)
    if settings.is_legacy:
        return _call_legacy(app, context, arrays, config, str(server_round), training)
    if not training and app._call is None and "evaluate.default" not in app._registered_funcs:
        return Reply({}, 0, {})
    record = ArrayRecord({key: Array(value) for key, value in arrays.items()})
    reply = _send(
        app, context, kind, RecordDict({settings.arrays_key: record, settings.config_key: ConfigRecord(config)})
    )
    records, metrics = list(reply.array_records.values()), [dict(one) for one in reply.metric_records.values()]
    if len(metrics) != 1 or settings.weight_key not in metrics[0] or (training and len(records) != 1):
        needs = "one ArrayRecord and one MetricRecord" if training else "one MetricRecord"
        raise FlowerError(f"The ClientApp's reply to {kind} must have {needs} with `{settings.weight_key}`.")
    examples = metrics[0].pop(settings.weight_key)
    if not isinstance(examples, int | float) or examples < 0 or examples % 1:
        raise FlowerError(f"The ClientApp's `{settings.weight_key}` must be a number of examples, got {examples}.")
    return Reply(arrays_of(records[0]) if training else {}, int(examples), metrics[0])


def _call_legacy(app: Any, context: Any, arrays: Arrays, config: Config, group: str, training: bool) -> Reply:
    parameters = common.ndarrays_to_parameters(list(arrays.values()))
    if training:
        content = compat.fitins_to_recorddict(common.FitIns(parameters, config), True)
        result = compat.recorddict_to_fitres(_send(app, context, "train", content, group), True)
        reply = Reply(numbered(result.parameters), result.num_examples, result.metrics)
    else:
        content = compat.evaluateins_to_recorddict(common.EvaluateIns(parameters, config), True)
        result = compat.recorddict_to_evaluateres(_send(app, context, "evaluate", content, group))
        reply = Reply({}, result.num_examples, {**result.metrics, "loss": result.loss})
    if result.status.code not in (common.Code.OK, common.Code.EVALUATE_NOT_IMPLEMENTED):
        raise FlowerError(f"The ClientApp replied with an error: {result.status.message}")
    return reply


def _send(app: Any, context: Any, kind: str, content: Any, group: str = "") -> Any:
    """Flower's legacy server puts the round into `group_id`. Its newer strategies leave that empty."""
    if masking := {getattr(mod, "__name__", "") for mod in app._mods} & {"secagg_mod", "secaggplus_mod"}:
        raise FlowerError(
            f"The ClientApp uses {min(masking)}, but Lepton cannot run Flower's SecAgg+ protocol, which needs a "
            "server. Remove the mod, and draft the job again. Lepton's own secure aggregation is on with four or more "
            "participants."
        )
    reply = app(Message(content, dst_node_id=context.node_id, message_type=kind, group_id=group), context)
    if reply.has_error():
        raise FlowerError(f"The ClientApp replied with an error: {reply.error.reason}")
    return reply.content


def arrays_of(record: Any) -> Arrays:
    """The arrays of an ArrayRecord."""
    return {key: array.numpy() for key, array in record.items()}


def numbered(parameters: Any) -> Arrays:
    """The arrays of legacy `Parameters`, by position."""
    return {str(index): array for index, array in enumerate(common.parameters_to_ndarrays(parameters))}
