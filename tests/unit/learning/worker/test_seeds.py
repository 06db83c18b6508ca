"""A job's custom code gets secret, fresh seeds, so that nobody can replay the noise that it adds."""

import itertools
import json

import numpy as np
import pytest

from node.learning.evaluation.dry_run import try_job
from node.learning.program.catalog import builtin_programs
from node.learning.program.instance import restart_program
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE, canonical_json
from node.learning.training.start_model import with_start_file
from node.learning.worker.output_checks import prepared_model
from node.learning.worker.process import Worker

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.filterwarnings("ignore:This DataLoader will create", "ignore:.*fork:DeprecationWarning"),
]

# Each row of the trained weights holds the draws from one source.
DRAWS = """
import random
import numpy as np
import torch
from torch.utils.data import DataLoader

def draw():
    python = [random.random() for _ in range(4)]
    return torch.tensor(np.array([python, np.random.rand(4), np.random.default_rng().random(4), torch.rand(4)]))

class Draws:
    def __len__(self):
        return 80

    def __getitem__(self, index):
        return index, draw()

def build_model(config):
    return torch.nn.Linear(4, 14, bias=False)

def load_data(path, config):
    return DataLoader(Draws(), shuffle=True, num_workers=1)

def train(model, batches, config):
    own = draw()
    (indices, from_leptons_loader), *_ = batches
    _, from_own_loader = next(iter(DataLoader(Draws(), num_workers=1)))
    random.seed(0)
    unseeded = torch.tensor(np.random.default_rng().random((1, 4)))
    rows = [own, from_leptons_loader[0], from_own_loader[0], indices[None, :4] + indices[None, 4:8] / 100, unseeded]
    model.weight.data.copy_(torch.cat([row.cpu() for row in rows]))
    return 0.0

def evaluate(model, batches, config):
    return {"loss": 0.0, **{f"draw {index}": row.sum() for index, row in enumerate(draw())}}
"""
# The weights say, for the worker and for a data loader's, whether a 32-bit seed determines torch's and NumPy's state.
SEARCH = """
import numpy as np
import torch
from torch.utils.data import DataLoader

def is_searchable(_batch=None):
    replayed = torch.Generator().manual_seed(torch.initial_seed())
    first = np.random.get_state()[1][0]
    is_numpy_short = np.array_equal(np.random.get_state()[1], np.random.RandomState(first).get_state()[1])
    return [torch.equal(torch.rand(8), torch.rand(8, generator=replayed)), is_numpy_short]

def build_model(config):
    return torch.nn.Linear(2, 2, bias=False)

def train(model, batches, config):
    own = is_searchable()
    (in_loader,) = DataLoader([0], num_workers=1, collate_fn=is_searchable)
    model.weight.data.copy_(torch.tensor([own, in_loader]))
    return 0.0
"""
PAIRED_LOADERS = """
import torch
from torch.utils.data import DataLoader

def draw():
    options = {"generator": torch.Generator().manual_seed(1), "worker_init_fn": lambda _id: MARKS.append(1.0)}
    (values,) = DataLoader([0], num_workers=1, collate_fn=lambda _batch: [*torch.rand(3).tolist(), *MARKS], **options)
    return values

MARKS = []

def build_model(config):
    return torch.nn.Linear(4, 2, bias=False)

def train(model, batches, config):
    model.weight.data.copy_(torch.tensor([draw(), draw()]))
    return 0.0
"""
OPACUS = """
import copy
import torch
from opacus import GradSampleModule
from opacus.optimizers import DPOptimizer

def build_model(config):
    return torch.nn.Linear(config["inputs"], 4)

def train(model, batches, config):
    private = copy.deepcopy(model)
    GradSampleModule(private)
    sgd = torch.optim.SGD(private.parameters(), lr=1.0)
    optimizer = DPOptimizer(sgd, noise_multiplier=1.0, max_grad_norm=1.0, expected_batch_size=1)
    inputs, _ = next(iter(batches))
    # Without a gradient, the update is the noise.
    (0 * private(inputs.requires_grad_()).mean()).backward()
    optimizer.step()
    model.load_state_dict(private.state_dict())
    return 0.0
"""
PRINTING = """
import torch

def build_model(config):
    model = torch.nn.Sequential(torch.nn.Linear(config["inputs"], 1))
    model.register_forward_pre_hook(lambda _model, _inputs: print(torch.rand(4).tolist()))
    return model
"""
TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
TABLE = {"label": "ill", "columns": [{"kind": "numeric", "name": "a", "range": [0, 100]}]}


def program(source, **changes):
    return {"model": {"kind": "program", "source": source}, "training": TRAINING, "seed": 0, **changes}


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    (tmp_path / "rows.csv").write_text("a,ill\n" + "".join(f"{row},{row % 2}\n" for row in range(100)))
    return tmp_path / "rows.csv"


def first_rounds(fields, data, attempts=1):
    """Start a worker, and return the parameters and the validation metrics of each attempt at round 1."""
    recipe, start = with_start_file(JobSpec.parse(json.dumps(fields).encode()).recipe)
    restart_program()
    encoded, replies = canonical_json(recipe.model_dump()), []
    worker = Worker(lambda header, parts: replies.append((header, parts)))

    def ask(do, *parts):
        worker.serve({"do": do, "data": str(data), "org": "a", "training_round": 1}, list(parts))
        assert replies[-1][0]["kind"] == "done", replies[-1][0]
        return replies[-1]

    _, (statistics,) = ask("statistics", encoded)
    model = prepared_model(encoded, {"a": statistics}, start)
    rounds = [ask("train", model.preprocessing, model.initial) for _ in range(attempts)]
    return [(np.frombuffer(parts[0], "<f4"), (header["metrics"] or {}).get("metrics")) for header, parts in rounds]


def test_no_generator_repeats_in_a_retried_round_or_after_a_restart(data):
    fields = program(DRAWS, held_out=True)

    rounds = [*first_rounds(fields, data, attempts=2), *first_rounds(fields, data)]

    for (one, one_metrics), (other, other_metrics) in itertools.combinations(rounds, 2):
        assert (one != other).reshape(14, 4).any(axis=1).tolist() == [True] * 14
        assert [name for name, value in one_metrics.items() if value == other_metrics[name]] == ["loss"]


def test_a_reproducible_job_repeats_every_draw(data):
    fields = program(DRAWS, held_out=True, reproducible=True)

    ((one, one_metrics),), ((other, other_metrics),) = first_rounds(fields, data), first_rounds(fields, data)

    assert one.tolist() == other.tolist()
    assert one_metrics == other_metrics


def test_no_32_bit_seed_determines_a_generator(data):
    ((is_searchable, _),) = first_rounds(program(SEARCH, **TABLE), data)

    assert is_searchable.tolist() == [0, 0, 0, 0]


def test_data_loaders_keep_their_worker_init_fn_and_agree_if_seeded_alike(data):
    (one, _), (other, _) = first_rounds(program(PAIRED_LOADERS, **TABLE), data, attempts=2)

    assert one[:4].tolist() == one[4:].tolist()
    assert one[3] == 1
    assert one.tolist() != other.tolist()


def test_the_noise_of_opacus_cannot_be_replayed(data):
    ((one, _),), ((other, _),) = (first_rounds(program(OPACUS, **TABLE), data) for _ in range(2))

    assert np.linalg.norm(one - other) > 0.1


@pytest.mark.parametrize(
    "model", [{"kind": "mlp", "hidden": [4]}, {"kind": "program", "source": builtin_programs()["perceptron"]}]
)
def test_built_in_models_stay_reproducible(data, model):
    (one, _), (other, _) = first_rounds({**program("", **TABLE), "model": model}, data, attempts=2)

    assert one.tolist() == other.tolist()


def test_job_check_stays_reproducible_after_secret_seeding(data):
    fields = program(DRAWS, held_out=True)
    before = try_job(json.dumps(fields).encode(), data, 1)

    first_rounds(fields, data)
    after = try_job(json.dumps(fields).encode(), data, 1)

    assert (after.update_norm, after.held_out) == (before.update_norm, before.held_out)


def test_a_private_job_ignores_reproducible(data, capsys):
    fields = program(PRINTING, **TABLE, reproducible=True, privacy={"epsilon": 4.0, "rounds": 1})
    rounds, draws = [], []

    for _ in range(2):
        rounds += first_rounds(fields, data)
        draws.append(capsys.readouterr().out.splitlines()[-1])

    assert rounds[0][0].tolist() != rounds[1][0].tolist()
    assert draws[0] != draws[1]


def test_the_setting_is_encoded_only_if_it_is_on():
    def encoded(**changes):
        return JobSpec.parse(json.dumps(program(PRINTING, **changes)).encode()).recipe.model_dump()

    assert "reproducible" not in encoded()
    assert encoded(reproducible=False) == encoded()
    assert encoded(reproducible=True) == {**encoded(), "reproducible": True}
