"""Judges strategies by their behaviour. Each case runs `job new`'s child process as a fork, to save the imports."""

import json
import os
import sys
import textwrap

import pytest

from tests.tools.variants import in_release

pytestmark = [pytest.mark.tier("release"), pytest.mark.filterwarnings("ignore::DeprecationWarning")]

HEADER = """
import json, os, time
import numpy as np
from flwr.app import *
from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server import LegacyContext, ServerConfig, strategy as legacy, workflow
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import *

app, initial = ServerApp(), [np.ones((4, 8), "float32"), np.array(0.5), np.array(3)]

def start(strategy, rounds=6, **more):
    strategy.start(GRID, ArrayRecord(initial), rounds, train_config=ConfigRecord({"lr": 1.0}), **more)

def start_legacy(make, fit_workflow=None, **more):
    strategy = make(initial_parameters=ndarrays_to_parameters(initial), **more)
    workflow.DefaultWorkflow(fit_workflow)(GRID, LegacyContext(CONTEXT, ServerConfig(3), strategy))

@app.main()
def main(grid, context):
    globals().update(GRID=grid, CONTEXT=context)
"""
AGGREGATING = """
class Own(FedAvg):
    def aggregate_train(self, number, replies):
        metrics = [reply.content["metrics"] for reply in replies]
{}
        return super().aggregate_train(number, replies)
start(Own())
"""
CONFIGURING = """
class Own(FedAvg):
    losses = []
    def aggregate_evaluate(self, number, replies):
        metrics = super().aggregate_evaluate(number, replies)
        self.losses.append(metrics["eval_" + "loss"])
        return metrics
    def configure_train(self, number, arrays, config, grid):
{}
        return super().configure_train(number, arrays, config, grid)
start(Own())
"""


def filled(template, body):
    return template.format(textwrap.indent(body, " " * 8))


@pytest.fixture
def describe(tmp_path, monkeypatch):
    """What the draft learns about a ServerApp with this `main`."""
    from node.learning.flower import server

    def run(main):
        (tmp_path / "own.py").write_text(HEADER + textwrap.indent(textwrap.dedent(main), "    "))
        request = {"folder": str(tmp_path), "server_app": "own:app", "client_app": "own:client", "run_config": {}}
        request |= {"node_config": {}, "files": str(tmp_path)}
        (tmp_path / "request").write_text(json.dumps(request | {"data": None, "arrays": str(tmp_path / "arrays")}))
        monkeypatch.setattr(sys, "argv", ["", str(tmp_path / "request")])
        monkeypatch.chdir(tmp_path)
        if not (child := os.fork()):
            try:
                server.main()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        return json.loads((tmp_path / "request").read_text())

    return run


@pytest.mark.tier("ci")
@pytest.mark.parametrize("start", ["start({0}({1}))", "start_legacy(legacy.{0}, {1})"])
@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("FedAvg", ""),
        in_release("FedProx", "proximal_mu=0.1"),
        in_release("FedAvgM", "server_momentum=0.9"),
        ("FedMedian", ""),
        in_release("FedTrimmedAvg", "beta=0.3"),
    ],
)
def test_flowers_own_strategies_agree_with_the_rules(describe, start, name, arguments):
    result = describe(start.format(name, arguments))

    assert result.get("strategy") == name, result
    assert isinstance(result["settings"]["train_config"], dict)


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    "start", ["start(subclass({0})({1}), 20)", in_release("start_legacy(subclass(legacy.{0}), {1})")]
)
@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("FedAdam", "beta_1=0.8", {"server_optimizer": "adam", "beta_1": 0.8, "bias_correction": True}),
        in_release("FedYogi", "eta=0.3", {"server_optimizer": "yogi", "server_learning_rate": 0.3, "tau": 0.001}),
        in_release("FedAdagrad", "", {"server_optimizer": "adagrad", "server_learning_rate": 0.1}),
        in_release(
            "FedAvgM", "server_learning_rate=2, server_momentum=0.5", {"server_optimizer": "sgd", "momentum": 0.5}
        ),
    ],
)
def test_flowers_server_optimizers_agree_with_ours_in_every_round(describe, start, name, arguments, expected):
    setup = "initial[0] = np.ones((100, 50), 'float32')\nsubclass = lambda base: type('Own', (base,), {})\n"

    result = describe(setup + start.format(name, arguments))

    assert result.get("strategy") == name, result
    assert result["optimizer"].items() >= expected.items()


@pytest.mark.parametrize("body", ["self.eta *= 0.9", "self.m_t = None", "replies = replies[1:]"])
def test_a_changed_server_optimizer_is_rejected(describe, body):
    main = filled(AGGREGATING, body).replace("FedAvg", "FedAdam")

    assert "Own does not aggregate as FedAdam does" in describe(main)["error"]


@pytest.mark.parametrize(
    "body",
    [
        "if number == 6: metrics[0]['num-examples'] += 50",
        "for one in metrics: one['num-examples'] = 1",
        "for one in metrics: one['num-examples'] = min(one['num-examples'], 10_000)",
        "for one in metrics: one['num-examples'] *= one['accuracy']",
        "replies = [reply for reply in replies if reply.content['metrics'].get('loss', 0) < 10] or replies[:1]",
        "replies = [reply for reply in replies if abs(reply.content['arrays']['0'].numpy()).max() < 1000]",
        "replies = replies[:10]",
        "replies = [reply for reply in replies if reply.content['metrics']['num-examples'] >= 10]",
        "for reply in replies: reply.content['arrays']['1'] = Array(np.array(reply.content['arrays']['1'].numpy() * 0.999))",  # noqa: E501
    ],
)
def test_an_aggregation_that_differs_only_sometimes_is_rejected(describe, body):
    assert "Own does not aggregate as FedAvg does" in describe(filled(AGGREGATING, body))["error"]


def test_a_difference_in_large_arrays_only_is_found(describe):
    body = "if len(replies[0].content['arrays']['0'].data) > 10_000: replies = replies[1:]"

    result = describe("initial[0] = np.ones(500_000, 'float32')" + filled(AGGREGATING, body))

    assert "does not aggregate as FedAvg" in result["error"]


def test_a_strategy_that_needs_the_real_shapes_gets_them(describe):
    body = "replies[0].content['arrays']['0'].numpy().reshape(400_000)"

    assert describe("initial[0] = np.ones(400_000, 'float32')" + filled(AGGREGATING, body))["strategy"] == "FedAvg"


@pytest.mark.tier("ci")
def test_a_stopping_rule_is_not_ignored(describe):
    result = describe("start(FedAvg(), should_stop=lambda number, result: number == 2)")

    assert "should_stop. Remove it, and set `patience`" in result["error"]


def test_a_plain_strategy_is_not_run_for_every_round(describe):
    assert describe("start(FedAvg(), 100_000)")["rounds"] == 100_000


def test_a_late_change_to_the_last_of_many_arrays_is_found(describe):
    body = "if number == 6: replies[0].content['arrays']['299'] = replies[1].content['arrays']['299']"

    result = describe("initial[:] = np.ones((300, 2))" + filled(AGGREGATING, body))

    assert "differs after round 6" in result["error"]


@pytest.mark.tier("ci")
def test_a_later_probes_failure_does_not_hide_a_difference(describe):
    body = "if len(replies) > 4: os._exit(9)\nreplies = replies[1:]"

    assert "Own does not aggregate as FedAvg does" in describe(filled(AGGREGATING, body))["error"]


def test_the_rule_follows_the_behaviour_rather_than_the_base(describe):
    result = describe("class Own(FedAvg):\n  aggregate_train = FedMedian.aggregate_train\nstart(Own())")

    assert result["strategy"] == "FedMedian"


def test_a_filter_on_the_clients_flags_is_reported(describe):
    result = describe(filled(AGGREGATING, "replies = [one for one in replies if one.content['config']['trained']]"))

    assert "Own acts on flags in a reply's ConfigRecord. Lepton aggregates every reply." in result["differences"]


@pytest.mark.tier("ci")
def test_a_schedule_is_recorded_for_each_round(describe):
    result = describe(filled(CONFIGURING, "if number % 2 == 0: config['lr'] /= 2"))

    rates = [1, 0.5, 0.5, 0.25, 0.25, 0.125]
    assert result["settings"]["train_config"] == [{"lr": lr, "server-round": at} for at, lr in enumerate(rates, 1)]
    assert result["settings"]["evaluate_config"] == {}
    assert "Its aggregate_evaluate, configure_train will not run" in result["differences"][0]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("if number > 4 and self.losses[-1] >= self.losses[-4]: config['lr'] /= 2", "sets `lr` in round 5 depending"),
        ("if number > 1 and self.losses[-1] < 0.01: config['fine'] = True", "sets `fine` in round 2 depending"),
        ("config['norm'] = float(arrays['1'].numpy())", "sets `norm` in round 2 depending"),
        ("if number > 2 and self.losses[-1] > self.losses[-2]: return []", "set `patience`"),
        (
            "arrays = ArrayRecord([np.array(one * 0.9) for one in arrays.to_numpy_ndarrays()])",
            "changes the initial arrays",
        ),
        (
            "return [Message(RecordDict({'a': arrays, 'c': ConfigRecord({'id': node})}), node, 'train')\n"
            "        for node in grid.get_node_ids()]",
            "sends each node its own config",
        ),
        ("return [Message(RecordDict({'a': arrays, 'b': arrays}), 2, 'train')]", "sends the records a, b"),
        ("return [Message(RecordDict(), 2, 'query')]", "sends query messages"),
        ("1 / 0", "failed on made-up replies, whose metrics are all numbers: ZeroDivisionError"),
        ("os._exit(3)", "exited with status 3"),
    ],
)
def test_messages_that_cannot_be_recorded_are_rejected(describe, body, reason):
    assert reason in describe(filled(CONFIGURING, body))["error"]


@pytest.mark.tier("ci")
def test_a_config_function_that_reads_aggregated_metrics_is_rejected(describe):
    result = describe("""
        seen = {"accuracy": 0}
        def remember(results):
            seen.update(results[0][1])
            return {}
        start_legacy(legacy.FedAvg, evaluate_metrics_aggregation_fn=remember,
                     on_fit_config_fn=lambda number: {"lr": 0.1 if seen["accuracy"] > 0.9 else 1.0})
    """)

    assert "sets `lr` in round" in result["error"]


def test_a_timestamp_is_not_mistaken_for_a_dependence_on_the_replies(describe):
    result = describe(filled(CONFIGURING, "config['sent'] = time.time_ns()"))

    assert "The config's `sent` differs from run to run. The job uses the values of one run." in result["differences"]


def test_an_own_start_is_judged_without_calling_evaluate_fn(describe):
    result = describe("""
        class Own(FedAvg):
            def start(self, *arguments, **keywords):
                keywords["train_config"]["out"] = os.getcwd() + "/results"
                return super().start(*arguments, **keywords)
        start(Own(min_available_nodes=100, fraction_evaluate=0), 2, evaluate_fn=lambda *_: 1 / 0)
    """)

    assert result["settings"]["train_config"] == [{"lr": 1, "out": "results", "server-round": at} for at in (1, 2)]
    assert result["settings"]["evaluate_config"] is None


@pytest.mark.tier("ci")
def test_made_up_results_do_not_reach_the_proposers_files(describe, tmp_path):
    for name in ("best.pt", "old.pt", "log.json"):
        (tmp_path / name).write_text("[]")

    result = describe("""
        import torch
        log = open("open.csv", "w")
        class Own(legacy.FedAvg):
            def aggregate_fit(self, number, results, failures):
                torch.save(torch.zeros(1), os.path.abspath("best.pt"))
                os.remove("old.pt")
                os.makedirs(f"round-{number}")
                np.savez(f"round-{number}/arrays.npz", np.zeros(1))
                rounds = json.load(open("log.json"))
                assert len(rounds) == number - 1
                with open("log.json", "w") as file:
                    json.dump([*rounds, number], file)
                print(number, file=log, flush=True)
                return super().aggregate_fit(number, results, failures)
        start_legacy(Own, fit_metrics_aggregation_fn=lambda results: json.loads(results[0][1]["text"]))
    """)

    assert result.get("strategy") == "FedAvg", result
    assert [(tmp_path / name).read_text() for name in ("best.pt", "old.pt", "log.json", "open.csv")] == [
        *["[]"] * 3,
        "",
    ]
    assert not list(tmp_path.glob("round-*"))


@pytest.mark.tier("ci")
def test_secagg_is_named_with_its_replacement(describe):
    error = describe("start_legacy(legacy.FedAvg, workflow.SecAggPlusWorkflow(3, 2))")["error"]

    assert "uses SecAggPlusWorkflow" in error
    assert "Use DefaultWorkflow() without fit_workflow, and remove secaggplus_mod" in error
