"""`LightningCallback` against Lightning's own run of the same module."""

import itertools
import os
from importlib import import_module

import psutil
import pytest
import torch
from torch import nn
from torch.optim import lr_scheduler
from torch.utils.data import DataLoader, IterableDataset, SubsetRandomSampler, TensorDataset

import lepton
from node.learning.script.environment import ScriptError
from node.learning.script.process import ScriptProcess
from node.learning.script.torchrun import rank_variables
from tests.external.frameworks import ranks
from tests.external.frameworks.worker import ORDERS, assert_same, trainable
from tests.tools.variants import in_release, sample

pytestmark = pytest.mark.filterwarnings("ignore")

pl = import_module("lightning.pytorch")
INPUTS = torch.randn(100, 4, generator=torch.Generator().manual_seed(0))
TRAIN, VALIDATION = (TensorDataset(x, x.sum(1, keepdim=True)) for x in INPUTS.split([40, 60]))
RANKS_SCRIPT = """
import os, lepton, torch
from tests.external.frameworks.test_lightning_callback import *

class Recorder(pl.Callback):
    def on_train_start(self, trainer, module):
        self.states = [trainable(module)]

    def on_train_batch_end(self, trainer, module, outputs, batch, index):
        self.states += [trainable(module)] * (index % 2)

module, recorder = new_module(on_train_epoch_end=lambda self: None), Recorder()
loaders = DataLoader(TensorDataset(*TRAIN[:35]), 3, shuffle=True), DataLoader(VALIDATION, 16)
options = dict(loaders=loaders, devices=int(os.environ.get("WORLD_SIZE", 1)))
{setup}
if module.trainer.is_global_zero:
    torch.save(recorder.states, "states.pt")
"""
"""On two ranks, an epoch has three steps, and one example is repeated as padding."""


def one_cycle(module, optimizer):
    steps = module.trainer.estimated_stepping_batches
    scheduler = lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=steps, cycle_momentum=False)
    return [{"scheduler": scheduler, "interval": "step"}]


def chained(module, optimizer):
    return [
        {"scheduler": lr_scheduler.ExponentialLR(optimizer, 0.9), "interval": "step", "frequency": 2},
        {"scheduler": lr_scheduler.CosineAnnealingLR(optimizer, module.trainer.max_epochs)},
    ]


def plateau(module, optimizer):
    return [{"scheduler": lr_scheduler.ReduceLROnPlateau(optimizer, "max", 0.5, patience=1), "monitor": "val_loss"}]


def new_module(package=pl, schedule=one_cycle, dropout=0.0, **methods):
    class Regression(package.LightningModule):
        def __init__(self):
            super().__init__()
            self.layers = nn.Sequential(nn.Dropout(dropout), nn.Linear(4, 1))
            self.states, self.losses, self.positions = [], [], []

        def training_step(self, batch):
            loss = nn.functional.mse_loss(self.layers(batch[0]), batch[1])
            self.losses[-1].append(loss.item())
            return loss

        def validation_step(self, batch):
            self.log("val_loss", nn.functional.mse_loss(self.layers(batch[0]), batch[1]), on_step=True)

        def on_train_epoch_start(self):
            self.states = self.states or [trainable(self)]
            self.losses.append([])
            self.positions.append((self.current_epoch, self.global_step))

        def on_train_epoch_end(self):
            self.layers[1].bias.data.mul_(0.9)
            self.states.append(trainable(self))

        def configure_optimizers(self):
            optimizer = torch.optim.SGD(self.parameters(), 0.05)
            return [optimizer], schedule(self, optimizer)

    torch.manual_seed(0)
    return type("Module", (Regression,), methods)()


def fit(module, *callbacks, package=pl, loaders=None, ckpt_path=None, **options):
    defaults = {"max_epochs": 4, "accumulate_grad_batches": 2, "logger": False, "enable_checkpointing": False}
    quiet = {"enable_progress_bar": False, "enable_model_summary": False, "accelerator": "cpu"}
    trainer = package.Trainer(callbacks=list(callbacks), **defaults | quiet | options)
    trainer.fit(module, *(loaders or (DataLoader(TRAIN, 8), DataLoader(VALIDATION, 16))), ckpt_path=ckpt_path)
    return module


@pytest.mark.parametrize("order", sample(ORDERS, "restarted", "repeated"))
@pytest.mark.parametrize(
    ("name", "schedule", "options"),
    [
        ("lightning.pytorch", one_cycle, {}),
        ("pytorch_lightning", chained, {"min_epochs": 4, "num_sanity_val_steps": 0, "check_val_every_n_epoch": 3}),
        in_release("lightning.pytorch", one_cycle, {"max_epochs": None, "max_steps": 11, "precision": "bf16-mixed"}),
    ],
)
def test_each_round_is_the_original_epoch(name, schedule, options, order, start_job):
    package = import_module(name)
    original = fit(new_module(package, schedule), package=package, **options)
    worker = start_job(original.states, ORDERS[order])

    module = fit(new_module(package, schedule), lepton.LightningCallback(), package=package, **options)

    worker.assert_reproduces_states()
    assert_same(trainable(module), original.states[-1])
    assert module.positions == [original.positions[number - 1] for number in worker.numbers]
    assert worker.losses == pytest.approx([torch.tensor(original.losses[n - 1]).mean().item() for n in worker.numbers])
    assert [worker.facts[key] for key in ("examples", "validation_examples", "default")] == [40, 60, 4]


def test_evaluation_scores_the_global_model_without_side_effects(start_job, tmp_path):
    class Spy(pl.Callback):
        def on_validation_end(self, trainer, module):
            module.seen = [*getattr(module, "seen", []), dict(trainer.callback_metrics)]

    def run(name, *callbacks):
        loaders = DataLoader(TRAIN, 8, shuffle=True), DataLoader(VALIDATION, 16)
        logger = pl.loggers.CSVLogger(tmp_path, name)
        module = fit(new_module(schedule=plateau, dropout=0.2), Spy(), *callbacks, loaders=loaders, logger=logger)
        return module, (tmp_path / name / "version_0" / "metrics.csv").read_text()

    original, original_log = run("original")
    worker = start_job(original.states, [1, 2, 3, 4])

    module, log = run("job", lepton.LightningCallback())

    worker.assert_reproduces_states()
    assert (module.seen, log) == (original.seen, original_log)
    x, y = VALIDATION.tensors
    errors = [x @ state["layers.1.weight"].T + state["layers.1.bias"] - y for state in original.states[:-1]]
    assert worker.metrics == [{"val_loss": pytest.approx(error.square().mean().item())} for error in errors]


def test_the_schedule_spans_the_jobs_rounds(start_job):
    worker = start_job(fit(new_module(), max_epochs=6).states, [1, 2, 3, 4, 5, 6])

    fit(new_module(), lepton.LightningCallback(), max_epochs=2)

    worker.assert_reproduces_states()


@pytest.mark.tier("release")
def test_seeking_follows_an_accumulation_schedule(start_job):
    def run(*callbacks):
        accumulation = pl.callbacks.GradientAccumulationScheduler({0: 4, 1: 1, 2: 2})
        return fit(new_module(schedule=chained), accumulation, *callbacks, accumulate_grad_batches=1)

    original = run()
    worker = start_job(original.states, [4])

    assert run(lepton.LightningCallback()).positions == original.positions[3:]
    worker.assert_reproduces_states()


@pytest.mark.parametrize(("step", "numbers"), [(4, [2, 3, 4]), in_release(6, [4]), in_release(12, [1, 2])])
def test_a_checkpoint_does_not_move_the_job(step, numbers, start_job, tmp_path):
    saver = pl.callbacks.ModelCheckpoint(tmp_path, "{step}", every_n_train_steps=2, save_top_k=-1)
    worker = start_job(fit(new_module(), saver, enable_checkpointing=True).states, numbers)

    fit(new_module(), lepton.LightningCallback(), ckpt_path=tmp_path / f"step={step}.ckpt")

    worker.assert_reproduces_states()


@pytest.mark.tier("release")
def test_a_learning_rate_finder_uses_no_rounds(start_job):
    def run(*callbacks):
        module = new_module(configure_optimizers=lambda self: torch.optim.SGD(self.parameters(), self.lr), lr=0.01)
        trainer = pl.Trainer(callbacks=list(callbacks), max_epochs=4, logger=False, enable_checkpointing=False)
        pl.tuner.Tuner(trainer).lr_find(module, DataLoader(TRAIN, 8), max_lr=0.1, num_training=20)
        module.states = []
        trainer.fit(module, DataLoader(TRAIN, 8))
        return module

    worker = start_job(run().states, [1, 2, 3, 4])

    run(lepton.LightningCallback())

    worker.assert_reproduces_states()


@pytest.mark.tier("release")
def test_manual_optimization_reports_that_its_schedulers_are_not_moved(start_job, capsys):
    def training_step(self, batch):
        self.optimizers().zero_grad()
        self.manual_backward(nn.functional.mse_loss(self.layers(batch[0]), batch[1]))
        self.optimizers().step()

    def run(*callbacks):
        module = new_module(training_step=training_step)
        module.automatic_optimization = False
        return fit(module, *callbacks, accumulate_grad_batches=1)

    worker = start_job(run().states, ORDERS["repeated"])

    run(lepton.LightningCallback())

    worker.assert_reproduces_states()
    assert "schedulers don't follow the job" in capsys.readouterr().err


def test_counts_follow_samplers_and_limits(start_job):
    worker = start_job(fit(new_module()).states, [])
    loaders = DataLoader(TRAIN, 8, sampler=SubsetRandomSampler(range(30))), DataLoader(VALIDATION, 16)

    fit(new_module(), lepton.LightningCallback(), loaders=loaders, limit_val_batches=2)

    assert (worker.facts["examples"], worker.facts["validation_examples"]) == (30, 32)


class Stream(IterableDataset):
    def __iter__(self):
        return iter(TRAIN)


def test_a_stream_trains_with_a_limit_and_a_count(start_job):
    options = {"loaders": [DataLoader(Stream(), 8)], "limit_train_batches": 3}
    worker = start_job(fit(new_module(), **options).states, ORDERS["repeated"])

    fit(new_module(), lepton.LightningCallback(examples=40), **options)

    worker.assert_reproduces_states()
    assert not worker.facts["evaluates"]


def test_outside_a_job_the_callback_does_nothing():
    assert_same(fit(new_module(), lepton.LightningCallback()).states, fit(new_module()).states)


@pytest.mark.parametrize(
    ("callbacks", "options", "message"),
    [
        ([pl.callbacks.EarlyStopping("val_loss", patience=1, mode="max")], {}, "stopped in round 2 of 4"),
        ([pl.callbacks.StochasticWeightAveraging(0.1)], {}, "StochasticWeightAveraging"),
        ([], {"max_epochs": -1}, "Pass `max_epochs`"),
        ([], {"max_steps": 6}, "after 2 of the job's 4 rounds"),
        ([], {"loaders": [DataLoader(Stream(), 8)]}, "`limit_train_batches`"),
        ([], {"loaders": [DataLoader(Stream(), 8)], "limit_train_batches": 3}, "`examples=`"),
    ],
)
def test_unsupported_trainers_are_rejected(callbacks, options, message, start_job):
    start_job(fit(new_module()).states, [1, 2, 3, 4])

    with pytest.raises(ScriptError, match=message):
        fit(new_module(schedule=chained), *callbacks, lepton.LightningCallback(), **options)


@pytest.mark.parametrize("version", ["1.9.5", in_release("3.0.0")])
@pytest.mark.parametrize(
    ("name", "distribution"), [("lightning.pytorch", "lightning"), ("pytorch_lightning", "pytorch-lightning")]
)
def test_an_unsupported_version_is_rejected_only_in_a_job(name, distribution, version, start_job, monkeypatch):
    package = import_module(name)
    monkeypatch.setattr(package, "__version__", version)
    start_job(fit(new_module(package), lepton.LightningCallback(), package=package).states, [1])

    with pytest.raises(ScriptError, match=f"needs {distribution}>=.*, but {version} is installed.* pip install"):
        fit(new_module(package), lepton.LightningCallback(), package=package)


@pytest.mark.parametrize("name", ["lightning.pytorch", "pytorch_lightning"])
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"devices": 2}, "`devices=2`, but this member's number of ranks is 1.*WORLD_SIZE"),
        ({"devices": 1, "strategy": "ddp_spawn"}, "would start its own processes"),
    ],
)
def test_lightning_starts_no_ranks(name, options, message, start_job):
    package = import_module(name)
    start_job([trainable(new_module())] * 5, [1])
    children = psutil.Process().children()

    with pytest.raises(ScriptError, match=message):
        fit(new_module(package), lepton.LightningCallback(), package=package, **options)

    assert psutil.Process().children() == children


def test_fsdp_is_rejected(start_job):
    start_job([trainable(new_module())] * 5, [1])
    trainer = pl.Trainer(callbacks=[lepton.LightningCallback()], max_epochs=4, accelerator="cpu", logger=False)
    # Lightning itself refuses it without a GPU.
    trainer._accelerator_connector.strategy = pl.strategies.FSDPStrategy()

    with pytest.raises(ScriptError, match="does not support FSDPStrategy"):
        trainer.callbacks[0].setup(trainer, new_module(), "fit")


def test_one_device_is_rejected_on_several_ranks(start_job, monkeypatch):
    start_job([trainable(new_module())] * 5, [1])
    for name, value in rank_variables(0, 2).items():
        monkeypatch.setenv(name, value)

    with pytest.raises(ScriptError, match="`devices=1`, but this member's number of ranks is 2"):
        fit(new_module(), lepton.LightningCallback(), devices=1)


def test_validation_without_metrics_is_explained(start_job):
    start_job(fit(new_module()).states, [1])

    with pytest.raises(ScriptError, match=r"Call `self\.log`"):
        fit(new_module(validation_step=lambda self, batch: None), lepton.LightningCallback())


class Halving(pl.Callback):
    def on_train_end(self, trainer, module):
        module.layers[1].weight.data /= 2


@pytest.mark.parametrize("callback", [Halving, getattr(pl.callbacks, "WeightAveraging", Halving)])
def test_training_ends_with_the_global_model_whatever_a_callback_puts_in(callback, start_job, tmp_path, capsys):
    states = fit(new_module()).states
    start_job(states, [1, 2, 3, 4])

    module = fit(new_module(), callback(), lepton.LightningCallback())
    module.trainer.save_checkpoint(tmp_path / "last.ckpt")

    assert_same(trainable(module), states[-1])
    assert_same(dict(torch.load(tmp_path / "last.ckpt")["state_dict"]), states[-1])
    assert "the global model" in capsys.readouterr().err


@pytest.mark.parametrize("stage", ["test", in_release("validate")])
def test_scoring_a_local_checkpoint_warns(stage, start_job, tmp_path, capsys):
    start_job(fit(new_module()).states[:1] * 5, [1, 2, 3, 4])
    module = new_module(test_step=lambda self, batch: None)
    fit(module, pl.callbacks.ModelCheckpoint(tmp_path), lepton.LightningCallback(), enable_checkpointing=True)
    module.trainer.save_checkpoint(tmp_path / "global.ckpt")

    for path in (None, "best", tmp_path / "global.ckpt"):
        getattr(module.trainer, stage)(module, DataLoader(VALIDATION, 16), ckpt_path=path)

        assert (f"`trainer.{stage}` uses this member's own model" in capsys.readouterr().err) == (path == "best")


@pytest.mark.parametrize("order", sample(["uninterrupted", "restarted", "ended early"], "restarted"))
@pytest.mark.parametrize(("name", "data"), [("lightning.pytorch", TRAIN), ("pytorch_lightning", Stream())])
def test_rounds_of_fixed_steps_continue_through_the_data(name, data, order, start_job):
    class Cycle:
        """Epochs of three steps, each of two batches."""

        def __init__(self):
            self.batches = itertools.cycle(DataLoader(TRAIN, 8))

        def __len__(self):
            return 6

        def __iter__(self):
            return itertools.islice(self.batches, 6)

    package = import_module(name)
    original = fit(new_module(package), package=package, loaders=[Cycle()])
    worker = start_job(original.states, ORDERS[order])
    callback = lepton.LightningCallback(steps_per_round=3, examples=None if data is TRAIN else 40)

    module = fit(new_module(package), callback, package=package, loaders=[DataLoader(data, 8)])

    worker.assert_reproduces_states()
    assert module.positions == [(number - 1, 3 * (number - 1)) for number in worker.numbers]
    assert (worker.facts["examples"], worker.facts["default"]) == (40, 4)


def test_steps_per_round_excludes_another_limit(start_job):
    start_job(fit(new_module()).states, [1])

    with pytest.raises(ScriptError, match="both set the length of a round"):
        fit(new_module(), lepton.LightningCallback(steps_per_round=2), limit_train_batches=3)


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_two_ranks_follow_torchrun(write_script):
    script = write_script(RANKS_SCRIPT, "fit(module, recorder, lepton.LightningCallback(), **options)")
    states = ranks.run_under_torchrun(script, 3)

    with ranks.two_ranks(script) as group:
        metrics = ranks.evaluate(group, states[0])
        ranks.assert_trains(group, states, [1, 2, 1, 4])
        ranks.finish(group, states[4])

    x, y = VALIDATION.tensors
    assert set(group.introduction.layout.parameters) == trainable(new_module()).keys()
    assert (group.introduction.examples, group.introduction.validation_examples) == (35, 60)
    assert metrics == {"val_loss": pytest.approx(nn.functional.mse_loss(new_module().layers(x), y).item())}


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_two_ranks_follow_torchrun_in_rounds_of_steps_through_a_restart(write_script):
    script = write_script(
        RANKS_SCRIPT,
        "optimizer = torch.optim.SGD(module.parameters(), 0.05, momentum=0.9)",
        "module.configure_optimizers = lambda: ([optimizer], chained(module, optimizer)[:1])",
        "fit(module, recorder, lepton.LightningCallback(steps_per_round=2, keep=[optimizer]), **options)",
    )

    ranks.assert_survives_a_restart(script, ranks.run_under_torchrun(script, 2))


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_ddp_runs_in_a_single_process_on_loopback(write_script):
    script = write_script(RANKS_SCRIPT, "fit(module, lepton.LightningCallback(), strategy='ddp', **options)")

    process = ScriptProcess(script, [], "data", os.environ)
    try:
        connections = psutil.Process(process._process.pid).net_connections()
    finally:
        process.stop()

    assert {one.laddr.ip for one in connections} <= {"127.0.0.1"}
    assert set(process.introduction.layout.parameters) == trainable(new_module()).keys()
    assert process.introduction.examples == 35
