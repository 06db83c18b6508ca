"""The `train` task, and built-in tasks whose model is a program."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.app.tasks.builtin import builtin_programs, inputs, is_builtin, train
from node.app.tasks.model_programs import model_source, wrapper
from node.app.tasks.policy import program_rule
from node.app.tasks.taskfile import TaskFile, TaskFileError, prepare
from node.base.ml.metrics import Evaluation
from node.learning.evaluation.predict import predict
from node.learning.spec.models import Program
from node.learning.spec.recipe import FILES_VARIABLE, SECRET_SEEDS_VARIABLE
from node.ledger.contracts.tasks import Source
from node.ledger.memory import MemoryState

pytestmark = pytest.mark.tier("ci")

SOURCE = "import torch\n\n\ndef build_model(config):\n    return torch.nn.Linear(config['inputs'], 1)  # '''\u202e\n"
UNLABELLED = """import torch

def load_data(path, config):
    return list(torch.linspace(-1, 1, 240)[:, None])

def build_model(config):
    return torch.nn.Linear(1, 1)

def loss(model, batch):
    return ((model(batch) - 10) ** 2).mean()
"""
NOISY = f"""{SOURCE}
def train(model, batches, config):
    print(torch.rand(4).tolist())

def evaluate(model, batches, config):
    print(torch.rand(4).tolist())
    return {{}}
"""
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 2, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.5},
    "seed": 0,
}
ON_DATA = (Source("bob/rows", None),)


@pytest.fixture(autouse=True)
def _restore_process_state(monkeypatch):
    monkeypatch.setattr(inputs, "permitted_sources", set())
    monkeypatch.setenv(FILES_VARIABLE, "")
    monkeypatch.setenv(SECRET_SEEDS_VARIABLE, "")


def config_in(folder, model, **more):
    (folder / "net.py").write_text(SOURCE)
    job = {"name": "n", "purpose": "p", "rounds": 3, "recipe": RECIPE | {"model": model}}
    (folder / "job.json").write_text(json.dumps(job))
    (folder / "rows.csv").write_text("age,ill\n" + "".join(f"{age},{int(age > 50)}\n" for age in range(20, 80)))
    return {"files": {name: str(folder / name) for name in ("job.json", "rows.csv")}, "out": str(folder), **more}


def load(kind, source=SOURCE):
    variables = {}
    exec(wrapper(kind, source).source, variables)
    return variables


def why_not(folder, program, sources=()):
    task = SimpleNamespace(terms=SimpleNamespace(program=bytes.fromhex(program.digest), sources=sources))
    return program_rule(Folder(folder), MemoryState())(bytes(32), task)


def allow(folder, source):
    Programs(Folder(folder)).allow(Program(kind="program", source=source))


def test_train_returns_a_model_that_has_learned(tmp_path):
    value = train.run(0, None, config_in(tmp_path, RECIPE["model"]))

    risks = predict((tmp_path / value["file"]).read_bytes(), tmp_path / "rows.csv")

    assert risks[0] < 0.2 < 0.8 < risks[-1]


def test_train_on_data_is_rejected_by_the_client_and_by_a_data_owner_that_allowed_it(tmp_path):
    builtin = builtin_programs()["train"]
    allow(tmp_path, builtin.source)
    allow(tmp_path, SOURCE)

    with pytest.raises(TaskFileError, match="accepts no `data`"):
        prepare(tmp_path, tmp_path / "task.toml", TaskFile(program="train", data=["bob/rows"]), {})
    for program in (builtin, wrapper("train", SOURCE)):
        assert why_not(tmp_path, program, ON_DATA) == inputs.NO_TRAINING_ON_DATA
    with pytest.raises(inputs.InputError, match="accepts no `data`"):
        load("train")["run"](0, str(tmp_path / "rows.csv"), config_in(tmp_path, RECIPE["model"]))


def test_a_model_program_needs_the_sandbox_and_approval(tmp_path):
    search = wrapper("search", SOURCE)
    assert not is_builtin(search)
    assert search.source.isascii()
    assert "not allowed" in why_not(tmp_path, search)

    allow(tmp_path, SOURCE)

    assert why_not(tmp_path, search) is None
    assert "not allowed" in why_not(tmp_path, wrapper("search", SOURCE + "import os\n"))
    assert "not allowed" in why_not(tmp_path, search, ON_DATA)
    allow(tmp_path, builtin_programs()["search"].source)
    assert why_not(tmp_path, search, ON_DATA) is None


def test_the_wrappers_text_never_changes():
    assert wrapper("train", "x = 1\n").digest == "c932352dd119be420a6501a033f60371f171fd9cb970102afda0ff8f4e2f7430"


def test_all_four_tasks_run_the_program(tmp_path):
    config = config_in(tmp_path, {"file": "net.py"}, folds=3)
    assert model_source("train", map(Path, config["files"].values())) == SOURCE

    model = tmp_path / load("train")["run"](0, None, config)["file"]
    (fold,) = load("validate")["run"](0, None, config)
    (trial,) = load("search")["run"]({"training.learning_rate": 0.3}, None, config)
    config["files"] = {model.name: str(model), "rows.csv": config["files"]["rows.csv"]}

    assert min(fold["score"], trial["score"]) > 0.9
    assert load("predict")["run"](0, None, config)["rows"] == 60
    with pytest.raises(inputs.InputError, match="not the one"):
        load("predict", SOURCE + "\n")["run"](0, None, config)


@pytest.mark.parametrize("on_data", [False, True])
def test_a_tasks_owner_can_replay_the_programs_noise_only_on_its_own_table(tmp_path, capsys, on_data):
    config = config_in(tmp_path, {"file": "net.py"}, folds=2, rounds=1)
    job = json.loads((tmp_path / "job.json").read_text())
    job["recipe"]["reproducible"] = True
    (tmp_path / "job.json").write_text(json.dumps(job))
    run, draws = load("validate", NOISY)["run"], []

    for _ in range(2):
        run(0, config["files"]["rows.csv"] if on_data else None, config)
        draws.append(set(capsys.readouterr().out.splitlines()))

    assert draws[0]
    assert draws[0].isdisjoint(draws[1]) if on_data else draws[0] == draws[1]


def test_a_task_cannot_swap_the_approved_program(tmp_path):
    run = load("search")["run"]

    with pytest.raises(inputs.InputError, match="only built-in model kinds"):
        run({"model.source": "import os"}, None, config_in(tmp_path, {"file": "net.py"}))
    with pytest.raises(inputs.InputError, match="only built-in model kinds"):
        run({}, None, config_in(tmp_path, {"kind": "program", "source": "import os"}))


def test_a_task_cannot_supply_code_as_an_extra_file(tmp_path):
    config = config_in(tmp_path, {"file": "net.py", "files": ["helper.py"]})
    (tmp_path / "helper.py").write_text("x = 1\n")
    config["files"]["helper.py"] = str(tmp_path / "helper.py")

    with pytest.raises(inputs.InputError, match=r"helper\.py is code"):
        load("validate")["run"](0, None, config)


@pytest.mark.parametrize("on_data", [False, True])
def test_search_ranks_the_lowest_loss_first_for_examples_without_labels(tmp_path, on_data):
    config = config_in(tmp_path, {"file": "net.py"}, trials=2, search={"training.learning_rate": [1e-6, 0.02]})
    job = json.loads((tmp_path / "job.json").read_text())
    del job["recipe"]["label"], job["recipe"]["columns"]
    (tmp_path / "job.json").write_text(json.dumps(job))
    search = load("search", UNLABELLED)

    if on_data:
        results = [search["run"](0, config["files"]["rows.csv"], config)]
    else:
        results = [search["run"](item, None, config) for item in search["split"](config)]
    best, worst = search["combine"](results, config)["trials"]

    assert best["settings"] == {"training.learning_rate": 0.02}
    assert worst["score"] < min(best["score"], -1)


def test_a_narrow_range_does_not_reveal_the_exact_score_on_data():
    recipe = {"metric": {"name": "auc", "direction": "maximize", "range": [0.7, 0.701]}}

    scores = {inputs.metrics(Evaluation(auc, None, 50, 50), recipe, "rows.csv")["score"] for auc in (0.7001, 0.7009)}

    assert len(scores) == 1


def test_a_proportion_without_a_range_is_rounded_to_the_default_grid_on_data():
    recipe = {"metric": {"name": "auc", "direction": "maximize"}}

    scores = {inputs.metrics(Evaluation(auc, None, 50, 50), recipe, "rows.csv")["score"] for auc in (0.091, 0.109)}

    assert scores == {0.1}
