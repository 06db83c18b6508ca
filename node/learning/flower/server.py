"""The child process of `job new --flower`. It runs the proposer's ServerApp until the strategy starts."""

import ast
import json
import sys
import traceback
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
import safetensors.numpy

from node.base.messages import Message
from node.learning.adapter.results import describe_failure
from node.learning.flower import runtime, strategy
from node.learning.flower.app import Config, FlowerError, NodeConfig, Settings, imported
from node.learning.flower.behaviour import ADVICE, Behaviour, declared_rule, judge, overridden_methods
from node.learning.spec.settings import PARAMETERS_MAX

_TAU_MIN = 1e-5
"""A few times the precision of an update in a secure job with the default `max_update`."""


class _Started(BaseException):
    """Unwinds the ServerApp, past its own `except Exception`."""


class _NoGrid:
    """Rejects a ServerApp that talks to the nodes itself."""

    def __getattr__(self, name: str) -> NoReturn:
        raise FlowerError(
            f"The ServerApp exchanges its own messages with the nodes: it uses grid.{name} outside of a strategy's "
            f"`start`. {ADVICE}"
        )


def main() -> None:
    """Read the request in the file that the argument names, and replace it with the result."""
    file = Path(sys.argv[1])
    request = json.loads(file.read_text())
    try:
        result = _describe(request)
    except FlowerError as error:
        result = {"error": str(error)}
    except Exception as error:
        # The app's code can raise anything.
        failure = describe_failure(error, Path(request["folder"]))
        result = {"error": f"The app failed before its strategy started: {failure}"}
        if isinstance(error, ModuleNotFoundError):
            result["missing"] = str(error.name).partition(".")[0]
    file.write_text(json.dumps(result))


def _describe(request: Config) -> Config:
    folder = Path(request["folder"])
    settings = Settings(request["client_app"], request["run_config"], node_config=request["node_config"])
    with imported(folder, request["server_app"]) as app:
        context = runtime.new_context(settings.run_config, {"files-path": request["files"]})
        run = _run_until_start(app, folder, context)
        declared_rule(run)
        arrays = _initial_arrays(run, request, settings)
        behaviour = judge(run, arrays, folder)
    safetensors.numpy.save_file({key: np.array(value, order="C") for key, value in arrays.items()}, request["arrays"])
    term = behaviour.rule.optimizer
    return {
        "settings": asdict(replace(_with_messages(settings, run, behaviour), array_keys=tuple(arrays))),
        "strategy": behaviour.rule.name,
        "rounds": behaviour.rounds,
        "momentum": behaviour.rule.momentum,
        "beta": behaviour.rule.beta,
        "optimizer": {} if term is None else {"server_optimizer": term.name, **term.values},
        "differences": [*behaviour.differences, *_differences(run, behaviour, arrays)],
    }


def _initial_arrays(run: strategy.Run, request: Config, settings: Settings) -> runtime.Arrays:
    folder, arrays = Path(request["folder"]), run.arrays
    if arrays is None:
        if request["data"] is None:
            raise FlowerError(
                Message.of(
                    "The strategy has no initial_parameters, so they come from a client. Name your data for it: "
                    "{lepton job new} --flower APP --data PATH"
                )
            )
        node_config = NodeConfig(settings, request["data"], request["files"])
        with imported(folder, settings.client_app) as app:
            arrays = runtime.initial_arrays(app, runtime.new_context(settings.run_config, node_config))
        if not arrays:
            raise FlowerError(
                "The app has no initial arrays. Give the strategy initial_parameters, or the client get_parameters."
            )
    if invalid := [key for key, value in arrays.items() if value.dtype.kind not in "fiub"]:
        raise FlowerError(
            f"The array `{invalid[0]}` has the type {arrays[invalid[0]].dtype}, which cannot be averaged."
        )
    values = sum(value.size for value in arrays.values() if value.dtype.kind == "f")
    if not values:
        raise FlowerError("The app's initial arrays have no floating-point values to average.")
    if values > PARAMETERS_MAX:
        raise FlowerError(
            f"The app's arrays have {values:,} values to average, but the limit is {PARAMETERS_MAX:,}. Use a smaller "
            "model, or exchange only a part of it, such as LoRA adapters, and send the frozen weights with --file."
        )
    return arrays


def _run_until_start(app: Any, folder: Path, context: Any) -> strategy.Run:
    def on_start(run: strategy.Run) -> NoReturn:
        for frame, line in traceback.walk_stack(sys._getframe()):
            file = Path(frame.f_code.co_filename)
            if file.is_relative_to(folder) and _may_start_again(ast.parse(file.read_bytes()), line):
                raise FlowerError(
                    Message.of(
                        "The ServerApp may start a strategy more than once ({name}, line {line}), but a job has only "
                        "one. Use `{lepton job continue}` for later stages.",
                        name=file.name,
                        line=line,
                    )
                )
        raise _Started(run)

    strategy.intercept(on_start)
    try:
        app(_NoGrid(), context)
    except _Started as started:
        run: strategy.Run = started.args[0]
        return run
    raise FlowerError(f"The ServerApp ended without starting a strategy. {ADVICE}")


def _may_start_again(module: ast.Module, line: int) -> bool:
    """Whether the line is in a loop, or a later statement of its function calls some `start` with arguments."""
    for outer in ast.walk(module):
        for block in (getattr(outer, field, None) for field in ("body", "orelse")):
            if isinstance(block, list) and block and block[0].lineno <= line <= block[-1].end_lineno:
                later = [
                    part for part in block if part.lineno > line and not isinstance(outer, ast.Module | ast.ClassDef)
                ]
                calls = [call for part in later for call in ast.walk(part) if isinstance(call, ast.Call)]
                starts = [call for call in calls if getattr(call.func, "attr", "") == "start"]
                if isinstance(outer, ast.For | ast.While) or any(call.args or call.keywords for call in starts):
                    return True
    return False


def _with_messages(settings: Settings, run: strategy.Run, behaviour: Behaviour) -> Settings:
    """A config that cannot change is stored once, so that the job can continue beyond the drafted rounds."""
    overridden = overridden_methods(run)

    def stored(configs: list[Config], function: str, *methods: str) -> Config | list[Config]:
        configs = [{key: _portable(value) for key, value in config.items()} for config in configs]
        is_scheduled = bool({"start", *methods} & set(overridden)) or run.setting(function)
        added = () if run.is_legacy else ("server-round",)
        plain = [{key: value for key, value in config.items() if key not in added} for config in configs]
        return configs if is_scheduled or any(config != plain[0] for config in plain) else plain[0]

    train = stored(behaviour.train, "on_fit_config_fn", "configure_train", "configure_fit")
    evaluate = stored(behaviour.evaluate, "on_evaluate_config_fn", "configure_evaluate") if behaviour.evaluate else None
    try:
        json.dumps([train, evaluate])
    except TypeError as error:
        raise FlowerError(f"The strategy's configs can hold only numbers, text and lists: {error}.") from error
    return replace(settings, is_legacy=run.is_legacy, train_config=train, evaluate_config=evaluate, **behaviour.keys)


def _portable(value: Any) -> Any:
    """Make a path in the proposer's working directory relative, because the members have no such directory."""
    return value.removeprefix(f"{Path.cwd()}/") if isinstance(value, str) else value


def _differences(run: strategy.Run, behaviour: Behaviour, arrays: runtime.Arrays) -> Iterator[str]:
    """The differences from Flower that depend on this app."""
    for name in ("fraction_train", "fraction_fit", "fraction_evaluate"):
        if 0 < (fraction := run.setting(name, 1)) < 1:
            yield f"{name} = {fraction} is ignored."
    if run.arguments.get("evaluate_fn") or run.setting("evaluate_fn"):
        yield "The app's evaluate_fn is not called, so it saves nothing and cannot change the config."
    values = [item for config in (*behaviour.train, *behaviour.evaluate) for item in config.items()]
    for key in sorted({key for key, value in values if isinstance(value, str) and _portable(value) != value}):
        yield f"The config's `{key}` was a path on this machine. It is now relative to each member's working directory."
    if (term := behaviour.rule.optimizer) is not None:
        if any(key.endswith("running_var") for key in arrays):
            yield "BatchNorm's running statistics bypass the server optimizer."
        if (tau := term.values.get("tau", 1)) < _TAU_MIN:
            yield (
                f"tau = {tau:g} amplifies rounding errors, which differ from Flower's, in values that barely change. "
                "Reddi et al. recommend 0.001."
            )
    if run.setting("accept_failures") is False:
        yield "accept_failures = False is ignored. To require every member in each round, set `minimum`."
    if any(value.dtype == np.float64 for value in arrays.values()):
        yield "float64 arrays are rounded to float32 between rounds."
    if any(value.dtype.kind != "f" for value in arrays.values()):
        yield "Integer arrays are not averaged. BatchNorm counters stay local, and its running statistics are pooled."
