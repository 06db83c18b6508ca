"""`lepton spawn` with gradient-boosted trees."""

import io
import json

import pytest
from rich.console import Console

from node.app.authoring.files.job_proposal import JobFileError
from node.app.practice.comparison import measure
from node.app.practice.plan import Share, read_scenario
from node.app.practice.processes import ClusterError
from node.app.practice.protections import Protections, check, protect
from node.app.practice.screen import Screen
from node.app.practice.trees import with_trees
from node.learning.evaluation.baseline import train_baseline
from node.learning.spec.families import TREES


@pytest.mark.parametrize("name", ["credit", "drives", "flights", "heart"])
def test_every_built_in_table_can_train_trees(name):
    scenario = protect(with_trees(read_scenario(name)), Protections())

    check(scenario, 4, scenario.rounds)

    assert scenario.spec.family is TREES


def test_a_scenario_without_columns_cannot_train_trees():
    with pytest.raises(ClusterError, match="trees need a table"):
        with_trees(read_scenario("digits"))


@pytest.mark.parametrize("options", [Protections(secure=False), Protections(rule="median"), Protections(epsilon=4.0)])
def test_options_that_cannot_apply_to_trees_are_rejected(options):
    scenario = protect(with_trees(read_scenario("flights")), options)

    with pytest.raises(JobFileError, match=r"^trees cannot"):
        check(scenario, 4, 10)


@pytest.mark.tier("ci")
def test_a_scenario_counts_boosting_rounds_and_its_centralized_baseline_is_the_federated_model(tmp_path):
    columns = [{"kind": "numeric", "name": "age"}]
    recipe = {
        "label": "ill",
        "columns": columns,
        "model": {"kind": "trees", "n_estimators": 3, "min_child_weight": 1},
        "seed": 0,
        "held_out": True,
    }
    (tmp_path / "job.json").write_text(json.dumps({"name": "illness", "purpose": "tests", "recipe": recipe}))
    files = {org: tmp_path / f"{org}.csv" for org in ("north", "south")}
    for first, path in zip((0, 100), files.values(), strict=True):
        path.write_text("age,ill\n" + "".join(f"{age},{int(20 < age < 170)}\n" for age in range(first, first + 100)))
    scenario, shares = (
        read_scenario(str(tmp_path)),
        [Share(org, path, path, org.encode()) for org, path in files.items()],
    )
    federated = train_baseline(json.dumps(recipe).encode(), list(files.values()), 3, [b"north", b"south"])

    comparison = measure(scenario, shares, scenario.rounds, federated, lambda *_: None, print)

    assert scenario.rounds == 3
    assert comparison.pooled == comparison.together
    assert federated != train_baseline(json.dumps(recipe).encode(), list(files.values()), 3)
    assert comparison.together.auc > max(comparison.alone_aucs)


def test_progress_counts_boosting_rounds_in_a_few_lines():
    console = Console(file=io.StringIO(), force_terminal=False)

    with Screen(console) as screen:
        for sums in range(412):
            boosting = {"rounds": max(0, sums - 11), "training_loss": 0.5}
            screen.show(["north"], {"north": {"loss": None}}, {"training_round": sums, "boosting": boosting}, 400)

    assert console.file.getvalue().splitlines() == [
        f"Boosting round {n} of 400, loss 0.500" for n in (1, 101, 201, 301)
    ]
