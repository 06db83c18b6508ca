"""`lepton simulate MODEL`, and a script's model file outside the folder of its draft."""

import subprocess
import sys

import numpy as np
import pytest
import torch

import lepton
from node.base.findings.acceptance import FindingError
from node.learning.evaluation.predict import predict
from tests.cluster.learning.test_simulate import job_file
from tests.tools.evaluated_script import SCRIPT, expected_scores, trained_script, write_examples
from tests.tools.tree_jobs import HEADER, tree_job, tree_rows


@pytest.mark.tier("release")
def test_a_scripts_model_file_works_by_itself(tmp_path):
    model = trained_script(tmp_path)
    data = {"east": write_examples(tmp_path / "east.pt", 20, 1), "west": write_examples(tmp_path / "west.pt", 60, 2)}

    result = lepton.simulate(model, data, quiet=True)
    export = [sys.executable, "-m", "node.cli", "model", "export", "--model", model.name, "--out", "model.pt"]
    subprocess.run(export, cwd=model.parent, check=True)

    east, west = (expected_scores(model, path) for path in data.values())
    assert result.best.metrics == {"east": pytest.approx(east, rel=1e-4), "west": pytest.approx(west, rel=1e-4)}
    assert result.means == pytest.approx({name: (20 * east[name] + 60 * west[name]) / 80 for name in east}, rel=1e-4)
    assert "weighted mean" in str(result)
    assert torch.load(model.parent / "model.pt").keys() == {"weight", "bias"}
    with pytest.raises(lepton.SimulationError, match="remove --rounds"):
        lepton.simulate(model, data, rounds=2)


def test_trees_are_scored_on_all_rows(tmp_path):
    (table := tmp_path / "rows.csv").write_text(HEADER + tree_rows(0, 400))
    (other := tmp_path / "other.csv").write_text(HEADER + tree_rows(1, 120))
    model = tmp_path / "trees.safetensors"
    lepton.simulate(job_file(table, tree_job()), table, rounds=2, out=model, quiet=True)

    result = lepton.simulate(model, other, quiet=True)

    labels = np.array([line.split(",")[3] == "1" for line in other.read_text().splitlines()[1:]])
    probabilities = np.array(predict(model.read_bytes(), other, lambda _note: None))
    assert result.sites["other"].rows == 120
    assert result.means["accuracy"] == pytest.approx(np.mean((probabilities >= 0.5) == labels))


@pytest.mark.usefixtures("forked_programs")
def test_a_kept_module_that_is_untrained_here_stops_the_evaluation(tmp_path):
    script = SCRIPT.replace("examples=split,", 'examples=split, keep=torch.nn.Linear(1, 1), end_with="best",')

    model = trained_script(tmp_path, script)

    with pytest.raises(FindingError, match="`keep` are untrained here"):
        lepton.simulate(model, write_examples(tmp_path / "east.pt", 20, 1), quiet=True)


def test_a_site_without_training_examples_is_scored_with_the_models_totals(tmp_path):
    own = 'lepton.sum("total", x.sum(0)) / lepton.sum("count", len(x))'
    of_training = 'lepton.sum("total", x[:-20].sum(0)) * (1 / lepton.sum("count", len(x[:-20])))'
    model = trained_script(tmp_path, SCRIPT.replace(own, of_training))
    first = torch.load(tmp_path / "first.pt")
    torch.save([tensor[:-20] for tensor in first], tmp_path / "first.pt")
    east = write_examples(tmp_path / "east.pt", 20, 1)

    result = lepton.simulate(model, east, quiet=True)

    assert result.sites["east"].rows == 20
    assert result.means == pytest.approx(expected_scores(model, east), rel=1e-4)
