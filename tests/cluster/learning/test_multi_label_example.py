"""The multi-label example in `docs/examples` learns, and its metric is right. The programs suite runs it on daemons."""

import csv
import json
import runpy
import subprocess
import sys

import pytest
import torch
from sklearn.metrics import average_precision_score

from node.app.practice.plan import read_scenario
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import judge
from node.learning.spec.recipe import FILES_VARIABLE
from tests.tools.examples import EXAMPLES, copy_example, write_comments


@pytest.mark.tier("release")
def test_the_example_learns_every_label_from_the_split_data(tmp_path, monkeypatch):
    folder = copy_example("multi-label", tmp_path)
    monkeypatch.setenv(FILES_VARIABLE, str(folder))
    write_comments(folder / "comments.csv", 1600)

    subprocess.run([sys.executable, "split.py", "comments.csv"], cwd=folder, check=True)
    scenario = read_scenario(str(folder))
    model = train_baseline(json.dumps(scenario.recipe).encode(), [folder / "east" / "train"], scenario.rounds)
    evaluation = judge(model, [folder / member / "test" for member in scenario.files.values()])

    assert evaluation.metrics["mAP"] > 0.9
    ids = [{row["id"] for row in csv.DictReader(file.read_text().splitlines())} for file in folder.glob("*/*/*.csv")]
    assert sum(map(len, ids)) == len(set().union(*ids)) == 1600


def test_average_precision_matches_scikit_learn_with_tied_scores():
    average_precision = runpy.run_path(str(EXAMPLES / "multi-label" / "program.py"))["average_precision"]
    scores, targets = torch.randint(6, (2, 200), generator=torch.Generator().manual_seed(0)).float()
    targets = (targets + scores > 6).float()

    assert average_precision(scores, targets).item() == pytest.approx(average_precision_score(targets, scores))
    assert average_precision(scores, torch.zeros(200)).isnan()
