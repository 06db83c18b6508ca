"""Local-only and fine-tuned trees, compared with federated ones."""

import numpy as np
import pytest

from node.learning.data.examples import read_rows
from node.learning.data.holdout import held_out_mask
from node.learning.evaluation.finetuning import finetune
from node.learning.evaluation.reports import JobSplit, Search
from node.learning.evaluation.scoring import report_on
from node.learning.spec.forest_codec import encode_tree
from node.learning.spec.modelfile import open_forest
from tests.tools.forests import random_model_file, tree_recipe

pytestmark = pytest.mark.tier("ci")

KEY = b"a member's split key"


def recipe_for(task):
    columns = [{"kind": "numeric", "name": "x"}, {"kind": "categorical", "name": "city", "categories": list("pqr")}]
    model = {"kind": "trees", "max_depth": 2, "max_bin": 16, "learning_rate": 0.5, "colsample_bytree": 1.0}
    return tree_recipe(task, columns=columns, model=model, held_out="patient")


def lines_of(task, slope=1, seed=0):
    rng, lines = np.random.default_rng(seed), []
    for row in range(600):
        x, city = rng.normal(), rng.choice(list("pqr"))
        y = slope * x + 0.3 * rng.normal()
        label = {"binary": int(y > 0), "classes": "abc"[np.digitize(y, [-0.5, 0.5])], "regression": y}[task]
        lines.append(f"p{row},{x:.3f},{city},{label}")
    return lines


def write(path, recipe, lines):
    path.write_text("\n".join(["patient,x,city,y", *lines]))
    mask = held_out_mask(recipe, read_rows(recipe, path, labelled=True), path, KEY)
    return JobSplit(KEY.hex(), int((~mask).sum()), int(mask.sum())), mask


@pytest.mark.parametrize("task", ["binary", "classes", "regression"])
def test_fine_tuning_adds_trees_to_the_federated_ones(tmp_path, task):
    recipe, data, lines = recipe_for(task), tmp_path / "own.csv", []
    model = random_model_file(recipe=recipe, rounds=2, depth=2)
    split, _ = write(data, recipe, lines_of(task))

    comparison, file = finetune(model, data, split, Search(6), lines.append)

    (_, federated), (preprocessing, tuned) = open_forest(model), open_forest(file)
    verdicts = {(one.model, one.baseline): one.verdict for one in comparison.differences}
    assert (verdicts["federated", "local_only"], verdicts["fine_tuned", "federated"]) == ("worse", "better")
    assert comparison.local_only.headline.value > 0.8
    assert (tuned.inherited, tuned.rounds) == (2, 2 + comparison.fine_tuned_schedule.rounds)
    assert list(map(encode_tree, tuned.trees[: len(federated.trees)])) == list(map(encode_tree, federated.trees))
    assert comparison.fine_tuned.metrics == report_on(file, data, split).metrics
    assert preprocessing.fine_tuned_from is not None
    assert "tuning the local-only model: boosting round 1" in lines


def test_validation_rows_affect_neither_the_trees_nor_their_number(tmp_path):
    recipe, data = recipe_for("regression"), tmp_path / "own.csv"
    model = random_model_file(recipe=recipe, rounds=1)
    split, mask = write(data, recipe, lines_of("regression"))
    before, file = finetune(model, data, split, Search(5, 0.9))
    write(data, recipe, np.where(mask, lines_of("regression", -3, 1), lines_of("regression")))

    after, same_file = finetune(model, data, split, Search(5, 0.9))

    assert same_file == file
    assert (before.fine_tuned_schedule.learning_rate, before.local_only_schedule.learning_rate) == (0.9, 0.5)
    assert after.local_only_schedule == before.local_only_schedule
    assert after.local_only.headline.value < 0 < before.local_only.headline.value


def test_a_member_with_too_few_rows_for_a_tree_still_gets_the_federated_score(tmp_path):
    recipe, data = recipe_for("binary"), tmp_path / "own.csv"
    model = random_model_file(recipe=recipe)
    split, _ = write(data, recipe, lines_of("binary")[:40])

    comparison, file = finetune(model, data, split, Search(5))

    assert comparison.local_only is None
    assert comparison.federated.metrics == report_on(model, data, split).metrics
    assert open_forest(file)[1].rounds == 5 + comparison.fine_tuned_schedule.rounds
    assert any("could not train a local-only model" in note for note in comparison.notes)
