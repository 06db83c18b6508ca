"""The parts of the Flower adapter that work without Flower. scripts/test --with integrations tests the rest."""

import copy
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from node.app.authoring.drafts.flower import aggregation_of, app_files, draft_flower, read_project
from node.app.authoring.drafts.flower_config import read_node_config, with_run_config
from node.learning.flower.app import FlowerError, NodeConfig, Settings, imported

APP = Path(__file__).parents[4] / "external" / "flower" / "apps" / "pytorch"


@pytest.mark.skipif(find_spec("flwr") is not None, reason="Flower is installed")
def test_the_missing_extra_is_named(tmp_path):
    with pytest.raises(FlowerError, match="pip install 'flwr>="):
        draft_flower(APP, tmp_path / "job.toml")

    assert not list(tmp_path.iterdir())


def test_the_run_config_is_flattened():
    assert read_project(APP)[1]["run_config"] == {"rounds": 2, "result": "result.npz", "optimizer.lr": 0.1}


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("clientapp =", "other =", "must name `serverapp` and `clientapp`"),
        ("demo.client:app", "../client.py", "module:attribute"),
        ("rounds = 2", "rounds = [2]", "`rounds` must be a number"),
        ("rounds = 2", "rounds =", "is invalid"),
    ],
)
def test_an_invalid_project_is_explained(tmp_path, old, new, reason):
    (tmp_path / "pyproject.toml").write_text((APP / "pyproject.toml").read_text().replace(old, new))

    with pytest.raises(FlowerError, match=reason):
        read_project(tmp_path)


def test_data_and_environments_are_not_copied(tmp_path):
    app = shutil.copytree(APP, tmp_path / "app")
    for name in ("data/rows.json", "demo/rows.csv", "demo/labels.json", "env/pyvenv.cfg", "env/site.py", ".git/x.py"):
        (app / name).parent.mkdir(exist_ok=True)
        (app / name).write_text("1")
    (app / "demo/patients.json").write_text("1")
    bundled = [path.relative_to(app).as_posix() for path in app.rglob("*") if path.is_file()]
    (app / "demo/excluded.py").write_text("1")

    files = app_files(app, "demo.client:app", bundled, app / "demo/patients.json")
    names = {name.removeprefix("demo/") for name in files}

    assert names == {"__init__.py", "client.py", "labels.json", "model.py", "server.py"}


def test_beta_becomes_a_count():
    assert aggregation_of("FedTrimmedAvg", 0, 0.2, 10)[0] == {"rule": "trimmed_mean", "max_byzantine": 2}


@pytest.mark.parametrize(("beta", "members"), [(0.2, 4), (0.0, None), (0.4, 5)])
def test_trimming_that_lepton_lacks_is_rejected(beta, members):
    with pytest.raises(FlowerError, match=f"beta = {beta}"):
        aggregation_of("FedTrimmedAvg", 0, beta, members)


def test_recorded_configs_are_not_extrapolated():
    settings = Settings("demo:app", {}, is_legacy=True, train_config=[{"lr": 2}, {"lr": 1}])

    assert settings.config_for(2, training=True) == {"lr": 1}
    with pytest.raises(FlowerError, match="recorded for 2 rounds"):
        settings.config_for(3, training=True)


def test_an_apps_globals_last_for_one_message(tmp_path):
    (tmp_path / "counting").mkdir()
    (tmp_path / "counting" / "client.py").write_text("calls = []")

    for _ in range(2):
        with imported(tmp_path, "counting.client:calls") as calls:
            calls.append(1)

    assert calls == [1]
    assert "counting" not in sys.modules


def test_the_run_config_is_overridden_by_pairs_and_files(tmp_path):
    (tmp_path / "run.toml").write_text("[optimizer]\nlr = 0.5")
    defaults = {"rounds": 2, "name": "a", "optimizer.lr": 0.1, "fast": False}

    config = with_run_config(defaults, ["rounds=3 name='b c=d'", "fast=true", str(tmp_path / "run.toml")])

    assert config == {"rounds": 3, "name": "b c=d", "optimizer.lr": 0.5, "fast": True}


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("other=1", "has only rounds"),
        ("rounds=three", "quoted strings"),
        ("rounds = 3", "not of the form key=value"),
        ("rounds=[3]", "must be a number"),
        ("missing.toml", "cannot read"),
    ],
)
def test_an_invalid_run_config_is_explained(option, reason):
    with pytest.raises(FlowerError, match=reason):
        with_run_config({"rounds": 2}, [option])


@pytest.mark.parametrize("option", ['data-path="/rows"', 'files-path="/files"', 'partition-id="0"', "partition-id=-3"])
def test_the_node_config_cannot_break_leptons_keys(option):
    with pytest.raises(FlowerError, match=option.partition("=")[0]):
        read_node_config([option])


def test_node_config_values_refer_to_leptons_keys():
    added = read_node_config(['rows="{data-path}/part-{partition-id}" site="{partition-id}" other="{x}" size=3'])

    config = NodeConfig(Settings("demo:app", {}, node_config=added), "/data/d", "/files", (2, 4))

    assert [config[key] for key in added] == ["/data/d/part-2", 2, "{x}", 3]


def test_the_partition_can_be_read_but_does_not_signal_a_simulation():
    config = copy.deepcopy(NodeConfig(Settings("demo:app", {}), "/data/d", "/files", (2, 4)))
    explicit = Settings("demo:app", {}, node_config=read_node_config(['partition-id="{partition-id}"']))

    assert (config["partition-id"], config.get("num-partitions"), dict(config)["partition-id"]) == (2, 4, 2)
    assert [key for key in config if key in config] == ["data-path", "files-path"]
    assert "partition-id" in NodeConfig(explicit, "/data/d", "/files")
