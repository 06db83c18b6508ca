"""Stands in for Flower's server runtime: intercepts a ServerApp's strategy, and runs it against probe nodes.

Like `runtime`, it imports Flower's private names. Import it only in a child process.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from inspect import Parameter, signature
from types import SimpleNamespace
from typing import Any, Final, NoReturn

from flwr import common
from flwr.app import Array, ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.server import SimpleClientManager, workflow
from flwr.server import strategy as legacy_strategies
from flwr.server.workflow import default_workflows
from flwr.serverapp import server_app
from flwr.serverapp import strategy as strategies
from flwr.serverapp.strategy.strategy_utils import aggregate_metricrecords

from node.learning.flower import runtime  # isort: split - it sets variables that Flower reads when it is imported
from node.learning.flower.app import Config, FlowerError
from node.learning.flower.isolation import report_progress
from node.learning.flower.probe import Arrays, Nodes, Stopped

SUPPORTED: Final = ("FedAvg", "FedProx", "FedAvgM", "FedAdam", "FedYogi", "FedAdagrad", "FedMedian", "FedTrimmedAvg")
TYPES: Final = (strategies.Strategy, legacy_strategies.Strategy)
NAMES: Final = {getattr(module, name): name for module in (strategies, legacy_strategies) for name in SUPPORTED}
_FIRST_NODE_ID: Final = 2
_OK: Final = common.Status(common.Code.OK, "")


@dataclass(frozen=True, slots=True)
class Run:
    """How a ServerApp starts its strategy."""

    strategy: Any
    rounds: int
    arrays: Arrays | None
    is_legacy: bool
    arguments: Config = field(default_factory=dict)
    """Those of `start`, by name. A legacy strategy has none."""

    @property
    def parts(self) -> list[Any]:
        """The strategy, and the strategies that it wraps."""
        parts = [self.strategy]
        for part in parts:
            parts += [value for value in vars(part).values() if isinstance(value, TYPES) and value not in parts]
        return parts

    @property
    def has_own_code(self) -> bool:
        """Whether any of the app's code takes part in the rounds, apart from `evaluate_fn`."""
        callbacks = [value for name, value in vars(self.strategy).items() if callable(value) and name != "evaluate_fn"]
        return type(self.strategy) not in NAMES or any(value is not aggregate_metricrecords for value in callbacks)

    def setting(self, name: str, default: Any = None) -> Any:
        """An attribute of the outermost strategy that has it."""
        return next((getattr(part, name) for part in self.parts if hasattr(part, name)), default)


def intercept(on_start: Callable[[Run], NoReturn]) -> None:
    """Make every ServerApp in this process call `on_start` instead of running its strategy."""

    def attribute(strategy: Any, name: str) -> Any:
        value = object.__getattribute__(strategy, name)
        if name != "start":
            return value
        return lambda *arguments, **keywords: on_start(_run_of(strategy, value, arguments, keywords))

    def start_grid(*, server: Any, config: Any, strategy: Any, client_manager: Any, grid: Any) -> NoReturn:
        if (custom := client_manager if server is None else server) is not None:
            raise FlowerError(f"The ServerApp uses its own {type(custom).__name__}, which Lepton cannot reproduce.")
        strategy = strategy or legacy_strategies.FedAvg()
        initial = getattr(strategy, "initial_parameters", None)
        if (own := strategy.initialize_parameters(_ClientManager())) is not None:
            initial = own
        arrays = None if initial is None else runtime.numbered(initial)
        on_start(Run(strategy, 1 if config is None else config.num_rounds, arrays, True))

    def start_workflow(flow: Any, grid: Any, context: Any) -> NoReturn:
        _require_default_steps(flow, context.strategy)
        manager = None if type(context.client_manager) is SimpleClientManager else context.client_manager
        start_grid(server=None, config=context.config, strategy=context.strategy, client_manager=manager, grid=grid)

    # Replacing `start` itself would miss the subclasses that override it.
    strategies.Strategy.__getattribute__ = attribute
    server_app.start_grid, workflow.DefaultWorkflow.__call__ = start_grid, start_workflow


def _run_of(strategy: Any, start: Any, arguments: tuple[Any, ...], keywords: Config) -> Run:
    own = signature(start).parameters
    inherited = dict(list(signature(strategies.Strategy.start).parameters.items())[1:])
    is_forwarding = any(parameter.kind is Parameter.VAR_POSITIONAL for parameter in own.values())
    given = dict(zip(inherited if is_forwarding else own, arguments, strict=False)) | keywords
    if missing := [name for name in ("grid", "initial_arrays") if name not in given]:
        raise FlowerError(f"{type(strategy).__name__}.start must take `{missing[0]}`, as Flower's Strategy.start does.")
    if given.get("should_stop") is not None:
        raise FlowerError("No server calls the ServerApp's should_stop. Remove it, and set `patience` in the job file.")
    rounds = given.get("num_rounds", (inherited | dict(own))["num_rounds"].default)
    return Run(strategy, rounds, runtime.arrays_of(given["initial_arrays"]), False, given)


def _require_default_steps(flow: Any, strategy: Any) -> None:
    if isinstance(flow.fit_workflow, workflow.SecAggPlusWorkflow):
        is_private = type(strategy).__name__.startswith(("DifferentialPrivacy", "DPFedAvg"))
        advice = f" Remove {type(strategy).__name__} and its mod too: no server adds the noise." if is_private else ""
        raise FlowerError(
            f"The ServerApp uses {type(flow.fit_workflow).__name__}, but Lepton cannot run Flower's SecAgg+ protocol, "
            "which needs a server. Lepton's own secure aggregation is on with four or more participants. Use "
            "DefaultWorkflow() without fit_workflow, and remove secaggplus_mod or secagg_mod from the ClientApp's mods."
            + advice
        )
    defaults = (default_workflows.default_fit_workflow, default_workflows.default_evaluate_workflow)
    if (flow.fit_workflow, flow.evaluate_workflow) != defaults:
        raise FlowerError("The ServerApp has its own fit_workflow or evaluate_workflow, which Lepton cannot reproduce.")


def play(run: Run, arrays: Arrays, nodes: Nodes) -> None:
    """Run all rounds against the nodes. It changes the strategy and Flower, so call it in a fork. Raises `Stopped`."""
    del strategies.Strategy.__getattribute__
    # Flower's own function polls for the replies.
    strategies.strategy.send_and_receive = lambda grid, messages, timeout: grid.send_and_receive(messages)
    for part in run.parts:
        _prepare(part, nodes)
    if run.is_legacy:
        _play_legacy(run, arrays, nodes)
        return
    arguments = run.arguments | {"grid": _Grid(nodes, run.setting("weighted_by_key", "num-examples"))}
    if arguments.get("evaluate_fn"):
        arguments["evaluate_fn"] = lambda *_: MetricRecord(nodes.metrics(0))
    result = run.strategy.start(**arguments | {"initial_arrays": _record(arrays)})
    if not nodes.is_checked and nodes.observation.train:
        nodes.check(runtime.arrays_of(getattr(result, "arrays", {})))


def _prepare(strategy: Any, nodes: Nodes) -> None:
    """Make the strategy use every node, and do without the server's data and the clients' real metrics."""
    for name, value in list(vars(strategy).items()):
        if name.startswith("min_") and name.endswith(("_nodes", "_clients")):
            setattr(strategy, name, min(value, 1))
        elif value and name in ("fraction_train", "fraction_fit", "fraction_evaluate"):
            setattr(strategy, name, 1.0)
        elif value and name == "evaluate_fn":
            strategy.evaluate_fn = lambda *_: (nodes.metrics(0)["loss"], nodes.metrics(0))
        elif value and name.endswith("_metrics_aggr_fn"):
            setattr(strategy, name, _or_else(value, aggregate_metricrecords))
        elif value and name.endswith("_metrics_aggregation_fn"):
            setattr(strategy, name, _or_else(value, lambda _: nodes.metrics(0)))


def _or_else(function: Any, fallback: Any) -> Any:
    def call(*arguments: Any) -> Any:
        try:
            return function(*arguments)
        except Exception:
            # The app's function may expect text or lists, which probe replies lack.
            return fallback(*arguments)

    return call


class _ReplyContent(RecordDict):  # type: ignore[misc]
    """Finds its records under any name, because only the ClientApp knows the real ones."""

    def __getitem__(self, key: str) -> Any:
        if key not in list(self):
            key = "metrics" if "metric" in key else "arrays" if "arrays" in list(self) else key
        return super().__getitem__(key)


class _Grid:
    """Delivers a strategy's messages to the probe nodes."""

    run = SimpleNamespace(run_id=1)

    def __init__(self, nodes: Nodes, weight_key: str) -> None:
        self._nodes, self._weight_key = nodes, weight_key

    def get_node_ids(self) -> list[int]:
        return [_FIRST_NODE_ID + node for node in range(len(self._nodes.probe.examples))]

    def send_and_receive(self, messages: Iterable[Any], *, timeout: float | None = None) -> list[Any]:
        if not (messages := list(messages)):
            return []
        report_progress()
        kinds = {message.metadata.message_type.removesuffix(".default") for message in messages}
        if kinds not in ({"train"}, {"evaluate"}):
            raise Stopped(f"sends {' and '.join(sorted(kinds))} messages, but Lepton sends only train, then evaluate")
        nodes = [message.metadata.dst_node_id - _FIRST_NODE_ID for message in messages]
        records, configs = zip(*(self._read(message.content) for message in messages), strict=True)
        models = [runtime.arrays_of(record) for record in _distinct(records)]
        contents = [self._content(node) for node in nodes]
        if kinds == {"train"}:
            for content, arrays in zip(contents, self._nodes.train(nodes, models, configs), strict=True):
                content["arrays"] = _record(arrays)
        else:
            self._nodes.evaluate(nodes, models, configs)
        return [Message(content, reply_to=message) for content, message in zip(contents, messages, strict=True)]

    def __getattr__(self, name: str) -> NoReturn:
        raise Stopped(f"uses grid.{name} rather than grid.send_and_receive")

    def _read(self, content: Any) -> tuple[Any, Config]:
        if len(content.array_records) != 1 or len(content.config_records) > 1 or content.metric_records:
            raise Stopped(f"sends the records {', '.join(content)}, but Lepton sends one ArrayRecord and one config")
        ((arrays_key, arrays),) = content.array_records.items()
        config_key, config = next(iter(content.config_records.items()), ("config", {}))
        keys = {"arrays_key": arrays_key, "config_key": config_key, "weight_key": self._weight_key}
        if self._nodes.observation.keys not in ({}, keys):
            raise Stopped("changes the names of the records between its messages")
        self._nodes.observation.keys = keys
        return arrays, _copy(config)

    def _content(self, node: int) -> Any:
        probe, metrics = self._nodes.probe, self._nodes.metrics(node)
        flags = ConfigRecord(dict.fromkeys(metrics, node > 0 or not probe.has_false_flags))
        record = MetricRecord(metrics | {self._weight_key: probe.examples[node]})
        return _ReplyContent({"metrics": record, "config": flags})


class _ClientManager(SimpleClientManager):  # type: ignore[misc]
    """Never waits for more clients."""

    def wait_for(self, num_clients: int, timeout: int = 0) -> bool:
        return True

    def sample(self, num_clients: int, min_num_clients: int | None = None, criterion: Any = None) -> Any:
        return super().sample(min(num_clients, len(self)), min_num_clients, criterion)


@dataclass(frozen=True, slots=True)
class _Proxy:
    """A legacy strategy's handle on a probe node."""

    node_id: int
    cid: str


def _play_legacy(run: Run, arrays: Arrays, nodes: Nodes) -> None:
    """The steps of Flower's `Server.fit`."""
    strategy, manager, examples = run.strategy, _ClientManager(), nodes.probe.examples
    for node in range(len(examples)):
        manager.register(_Proxy(node, str(node)))
    parameters = common.ndarrays_to_parameters(list(arrays.values()))
    for part in run.parts:
        part.initial_parameters = parameters
    strategy.evaluate(0, parameters=parameters)
    for number in range(1, run.rounds + 1):
        report_progress()
        if orders := strategy.configure_fit(server_round=number, parameters=parameters, client_manager=manager):
            results = []
            for (proxy, _), reply in zip(orders, nodes.train(*_read_legacy(orders)), strict=True):
                trained, node = common.ndarrays_to_parameters(list(reply.values())), proxy.node_id
                results.append((proxy, common.FitRes(_OK, trained, examples[node], nodes.metrics(node))))
            parameters = strategy.aggregate_fit(number, results, [])[0] or parameters
        strategy.evaluate(number, parameters=parameters)
        if orders := strategy.configure_evaluate(server_round=number, parameters=parameters, client_manager=manager):
            nodes.evaluate(*_read_legacy(orders))
            metrics = {proxy: nodes.metrics(proxy.node_id) for proxy, _ in orders}
            results = [
                (proxy, common.EvaluateRes(_OK, own["loss"], examples[proxy.node_id], own))
                for proxy, own in metrics.items()
            ]
            strategy.aggregate_evaluate(number, results, [])
    nodes.check(runtime.numbered(parameters))


def _read_legacy(orders: list[tuple[Any, Any]]) -> tuple[list[int], list[Arrays], list[Config]]:
    models = [runtime.numbered(parameters) for parameters in _distinct(order.parameters for _, order in orders)]
    return [proxy.node_id for proxy, _ in orders], models, [_copy(order.config) for _, order in orders]


def _distinct(values: Iterable[Any]) -> list[Any]:
    return list({id(value): value for value in values}.values())


def _copy(config: Any) -> Config:
    return {key: list(value) if isinstance(value, list) else value for key, value in config.items()}


def _record(arrays: Arrays) -> Any:
    return ArrayRecord({key: Array(value) for key, value in arrays.items()})
