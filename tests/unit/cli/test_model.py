"""Model files that others hand over, and what is made with them."""

import json
import subprocess
import sys

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.cli.main import lepton
from node.learning.evaluation.baseline import train_baseline

pytestmark = pytest.mark.tier("ci")


def predicted(model, data, out):
    return CliRunner().invoke(lepton, ["model", "predict", "--model", model, "--data", data, "--json", out])


def test_a_model_file_of_terabytes_is_refused_unread(tmp_path):
    file = tmp_path / "model.safetensors"
    with file.open("wb") as sparse:
        sparse.truncate(1 << 43)

    with pytest.raises(InvalidArgument, match=r"exceeds the limit of .* MiB for a model file"):
        raise CliRunner().invoke(lepton, ["model", "show", "--model", str(file)]).exception
    with pytest.raises(InvalidArgument, match=r"exceeds the limit of .* MiB for a model file"):
        raise predicted(file, tmp_path / "rows.csv", tmp_path / "out.json").exception


def test_what_a_model_says_of_single_persons_is_for_its_owner_alone(tmp_path):
    rows, out = tmp_path / "rows.csv", tmp_path / "out.json"
    rows.write_text("age,ill\n" + "20,0\n70,1\n" * 20)
    recipe = {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    (tmp_path / "model.safetensors").write_bytes(train_baseline(json.dumps(recipe).encode(), [rows], 1))

    assert predicted(tmp_path / "model.safetensors", rows, out).exit_code == 0

    assert len(json.loads(out.read_text())) == 40
    assert out.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("names", [[], ["3f9a", "--model", "model.safetensors"]])
def test_a_model_is_named_by_its_job_or_by_its_file_and_not_by_both(names):
    done = CliRunner().invoke(lepton, ["model", "show", *names])

    assert "3f9a/7" in str(done.exception)


@pytest.mark.tier("release")
def test_without_the_package_onnx_the_export_says_how_to_get_it(tmp_path):
    words = ["lepton", "model", "export", "3f9a", "--out", str(tmp_path / "model.onnx")]
    without = f"import sys; sys.modules['onnx'] = None; sys.argv = {words!r}; from node.cli import main; main()"

    done = subprocess.run([sys.executable, "-c", without], capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "'onnxscript>=" in done.stderr
