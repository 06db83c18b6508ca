"""`TrainerCallback` against the Hugging Face `Trainer`'s own run of the same model."""

import peft
import pytest
import torch
import transformers
from torch.utils.data import IterableDataset

import lepton
from node.learning.script.environment import ScriptError
from tests.external.frameworks import ranks
from tests.external.frameworks.worker import ORDERS, assert_same, trainable
from tests.tools.variants import in_release, sample

pytestmark = pytest.mark.filterwarnings("ignore")

TOKENS = torch.randint(16, (32, 4), generator=torch.Generator().manual_seed(0))
ROWS = [{"input_ids": tokens, "labels": int(tokens[0] > 7)} for tokens in TOKENS]
TRAIN, VALIDATION = ROWS[:20], ROWS[20:]
TEXTS = [{"input_ids": tokens, "labels": tokens.masked_fill(tokens > 11, -100)} for tokens in TOKENS]
"""Their numbers of labels differ."""
EPOCH_STEPS = 3
LOG_PRECISION = 1e-4 if transformers.__version__.startswith("4.") else None
"""Transformers 4 rounds the losses that it logs."""

RANKS_SCRIPT = """
import torch, transformers, lepton
from node.learning.script.environment import in_job
from tests.external.frameworks.test_trainer_callback import *
options = dict(train=ROWS[:23], per_device_train_batch_size=2, per_device_eval_batch_size=3)
{setup}
trainer.train()
if trainer.is_world_process_zero():
    torch.save(trainer.recorder.states, "states.pt")
    torch.save(round_losses(trainer, EPOCH_STEPS), "losses.pt")
"""
"""On two ranks, an epoch has `EPOCH_STEPS` steps, and one example is repeated as padding."""


class Recorder(transformers.TrainerCallback):
    def __init__(self):
        self.states, self.events = [], []

    def on_train_begin(self, args, state, control, model, **kwargs):
        self.states.append(trainable(model))

    def on_optimizer_step(self, args, state, control, model, **kwargs):
        self.states.append(trainable(model))

    def on_evaluate(self, args, state, control, metrics, **kwargs):
        self.events.append((state.global_step, metrics["eval_loss"]))

    def on_save(self, args, state, control, **kwargs):
        self.events.append((state.global_step, "saved"))

    def every(self, steps):
        return [*self.states[:-1:steps], self.states[-1]]


class OrderedTrainer(transformers.Trainer):
    """Every epoch has the same batches, so that a round's result depends only on its model and learning rates."""

    def _get_train_sampler(self, *_):
        return torch.utils.data.SequentialSampler(self.train_dataset)


def new_classifier(dropout):
    sizes = {"vocab_size": 16, "dim": 8, "hidden_dim": 8, "n_layers": 1, "n_heads": 1, "initializer_range": 0.5}
    config = transformers.DistilBertConfig(**sizes, dropout=dropout, attention_dropout=0.0, seq_classif_dropout=0.0)
    lora = peft.LoraConfig(task_type="SEQ_CLS", r=2, target_modules=["q_lin", "v_lin"])
    return peft.get_peft_model(transformers.DistilBertForSequenceClassification(config), lora)


def new_language_model(dropout):
    sizes = {"vocab_size": 16, "hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1}
    config = transformers.LlamaConfig(**sizes, num_attention_heads=1, attention_dropout=dropout)
    return peft.get_peft_model(transformers.LlamaForCausalLM(config), peft.LoraConfig(task_type="CAUSAL_LM", r=2))


def new_trainer(kind=OrderedTrainer, dropout=0.0, train=TRAIN, validation=VALIDATION, build=new_classifier, **options):
    torch.manual_seed(0)
    model = build(dropout)
    defaults = {"num_train_epochs": 4, "per_device_train_batch_size": 4, "gradient_accumulation_steps": 2}
    defaults |= {"optim": "sgd", "learning_rate": 0.1, "warmup_steps": 2, "save_strategy": "no", "logging_steps": 1}
    args = transformers.TrainingArguments("out", use_cpu=True, disable_tqdm=True, report_to=[], **defaults | options)
    trainer = kind(model, args, train_dataset=train, eval_dataset=validation)
    trainer.recorder = Recorder()
    trainer.add_callback(trainer.recorder)
    return trainer


def train(trainer, **options):
    trainer.train(**options)
    return trainer


def federated(trainer, **options):
    trainer.add_callback(lepton.TrainerCallback(trainer, **options))
    return trainer


def step_losses(trainer):
    return {entry["step"]: entry["loss"] for entry in trainer.state.log_history if "loss" in entry}


def round_losses(trainer, round_steps):
    losses = torch.tensor(list(step_losses(trainer).values()))
    weights = torch.ones_like(losses)
    if not hasattr(trainer, "current_gradient_accumulation_steps"):
        # Before 4.55, an epoch's last step logs half of its loss, because it has one batch instead of two.
        weights[EPOCH_STEPS - 1 :: EPOCH_STEPS] = 0.5
    rounds = zip(losses.split(round_steps), weights.split(round_steps), strict=True)
    return [(loss.sum() / weight.sum()).item() for loss, weight in rounds]


@pytest.mark.parametrize("order", sample(ORDERS, "restarted", "repeated"))
@pytest.mark.parametrize(
    ("options", "steps"),
    [
        ({}, None),
        in_release({"num_train_epochs": 3.5, "bf16": True}, None),
        in_release({"max_steps": 23, "lr_scheduler_type": "cosine"}, 6),
    ],
)
def test_each_round_is_the_originals(options, steps, order, start_job):
    original, round_steps = train(new_trainer(**options)), steps or EPOCH_STEPS
    if steps and order == "repeated":
        # The short last round leaves the loader in the middle of an epoch, so it can't be repeated exactly.
        numbers = ORDERS[order][:-1]
    else:
        numbers = ORDERS[order]
    worker = start_job(original.recorder.every(round_steps), numbers)

    trainer = train(federated(new_trainer(**options), steps_per_round=steps))

    worker.assert_reproduces_states()
    assert_same(trainable(trainer.model), worker.states[-1])
    assert step_losses(trainer).items() <= step_losses(original).items()
    by_round = round_losses(original, round_steps)
    assert worker.losses == pytest.approx([by_round[number - 1] for number in numbers], abs=LOG_PRECISION)
    assert [worker.facts[key] for key in ("examples", "validation_examples", "default")] == [20, 12, 4]


@pytest.mark.parametrize("steps", [in_release(None), 2])
def test_evaluation_scores_the_global_model_without_side_effects(steps, start_job):
    def new():
        plateau = {"lr_scheduler_type": "reduce_lr_on_plateau", "lr_scheduler_kwargs": {"patience": 1, "mode": "max"}}
        events = {"eval_strategy": "steps", "eval_steps": 1, "eval_on_start": True, "save_strategy": "epoch"}
        options = {"optim": "adamw_torch", "learning_rate": 0.01, "metric_for_best_model": "loss"}
        return new_trainer(transformers.Trainer, dropout=0.2, **plateau, **events, **options)

    original = train(new())
    states = original.recorder.every(steps or EPOCH_STEPS)
    worker = start_job(states, range(1, len(states)))

    trainer = train(federated(new(), steps_per_round=steps))

    worker.assert_reproduces_states()
    assert trainer.recorder.events == original.recorder.events
    assert len(trainer.state.log_history) == len(original.state.log_history)
    losses = [loss for _, loss in original.recorder.events if loss != "saved"]
    assert worker.metrics == [{"loss": loss} for loss in losses[: -1 : steps or EPOCH_STEPS]]


@pytest.mark.tier("release")
def test_the_schedule_spans_the_jobs_rounds(start_job):
    worker = start_job(train(new_trainer(num_train_epochs=6)).recorder.every(EPOCH_STEPS), [1, 2, 3, 4, 5, 6])

    train(federated(new_trainer(num_train_epochs=2)))

    worker.assert_reproduces_states()


@pytest.mark.parametrize(("step", "numbers"), [(4, [2, 3, 4]), in_release(6, [4]), in_release(12, [1, 2])])
def test_a_checkpoint_does_not_move_the_job(step, numbers, start_job):
    original = train(new_trainer(save_strategy="steps", save_steps=2))
    worker = start_job(original.recorder.every(EPOCH_STEPS), numbers)

    train(federated(new_trainer()), resume_from_checkpoint=f"out/checkpoint-{step}")

    worker.assert_reproduces_states()


def test_training_ends_with_the_jobs_model_and_not_the_best_checkpoint(start_job):
    options = {"eval_strategy": "epoch", "save_strategy": "epoch", "load_best_model_at_end": True}
    worker = start_job(train(new_trainer()).recorder.every(EPOCH_STEPS), [1, 2, 3, 4])

    trainer = train(federated(new_trainer(**options, metric_for_best_model="loss", greater_is_better=True)))

    assert_same(trainable(trainer.model), worker.states[-1])
    assert worker.facts["end_with"] == "best"


class Stream(IterableDataset):
    def __iter__(self):
        return iter(TRAIN[:16])


@pytest.mark.tier("release")
def test_a_stream_trains_with_steps_and_a_count(start_job):
    options = {"train": Stream(), "validation": None, "max_steps": 8}
    worker = start_job(train(new_trainer(**options)).recorder.every(2), ORDERS["repeated"])

    train(federated(new_trainer(**options), steps_per_round=2, examples=16))

    worker.assert_reproduces_states()
    assert not worker.facts["evaluates"]


class Reader(transformers.Trainer):
    """Has the default order of examples, and records the tokens that it trains on."""

    def __init__(self, *arguments, **keywords):
        super().__init__(*arguments, **keywords)
        self.read = []

    def training_step(self, model, inputs, *rest):
        self.read.append(inputs["input_ids"].tolist())
        return super().training_step(model, inputs, *rest)


@pytest.mark.parametrize(
    ("rows", "steps", "numbers", "earlier_rounds"),
    [
        (TRAIN[:16], 3, [2, 3], 0),
        in_release(TRAIN[:16], 3, [1, 2], 1),
        in_release(TRAIN[:16], None, [2, 3], 0),
        in_release(TRAIN[:16], None, [1, 2], 1),
        in_release(Stream(), 3, [2, 3], 0),
    ],
)
def test_the_data_goes_on_after_a_restart_or_a_continuation(rows, steps, numbers, earlier_rounds, start_job):
    round_steps = steps or 2
    options = {"train": rows, "validation": None, "max_steps": 3 * round_steps}
    original = train(new_trainer(Reader, **options))
    start_job(original.recorder.every(round_steps), numbers).data_offset = earlier_rounds

    trainer = train(federated(new_trainer(Reader, **options), steps_per_round=steps, examples=16))

    first_round_batches = len(original.read) // 3
    assert trainer.read == original.read[first_round_batches:]


def test_outside_a_job_the_callback_does_nothing(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    assert_same(train(federated(new_trainer())).recorder.states, train(new_trainer()).recorder.states)


@pytest.mark.parametrize("steps", [None, in_release(2)])
def test_early_stopping_is_an_error_and_submits_no_partial_round(steps, start_job):
    worker = start_job(train(new_trainer()).recorder.every(steps or EPOCH_STEPS), [1, 2, 3, 4])
    trainer = new_trainer(eval_strategy="steps", eval_steps=1, metric_for_best_model="loss")
    trainer.add_callback(transformers.EarlyStoppingCallback(4, early_stopping_threshold=100))

    with pytest.raises(ScriptError, match=r"stopped in round .* `patience`"):
        train(federated(trainer, steps_per_round=steps))

    assert len(worker.updates) == 5 // (steps or EPOCH_STEPS)


@pytest.mark.parametrize(
    ("options", "arguments", "message"),
    [
        ({"auto_find_batch_size": True}, {}, "`auto_find_batch_size`"),
        ({"train": Stream(), "max_steps": 8}, {}, "`steps_per_round=`"),
        ({"train": Stream(), "max_steps": 8}, {"steps_per_round": 2}, "`examples=`"),
        ({"validation": [{"input_ids": TOKENS[0]}]}, {}, "`label_names`"),
        ({}, {"steps_per_round": 0}, "positive integer"),
    ],
)
def test_unsupported_trainers_are_rejected(options, arguments, message, start_job):
    trainer = new_trainer(**options)
    start_job([trainable(trainer.model)] * 5, [1])

    with pytest.raises(ScriptError, match=message):
        train(federated(trainer, **arguments))


@pytest.mark.parametrize("version", ["4.51.3", "6.0.0"])
def test_an_unsupported_version_is_rejected_only_in_a_job(version, start_job, monkeypatch):
    trainer = new_trainer()
    # Transformers replaces its own module when it imports a model.
    monkeypatch.setattr("node.learning.script.trainer.transformers.__version__", version)
    federated(trainer)
    start_job([trainable(trainer.model)] * 5, [1])

    with pytest.raises(ScriptError, match=f"needs transformers>=.*, but {version} is installed.* pip install"):
        federated(trainer)


def test_a_second_run_is_rejected(start_job):
    trainer = new_trainer()
    start_job([trainable(trainer.model)] * 5, [1])
    train(federated(trainer))

    with pytest.raises(ScriptError, match="second time"):
        train(trainer)


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_two_ranks_follow_torchrun(write_script):
    # Under torchrun, the default of this argument multiplies a DistilBERT's loss by the number of ranks.
    setup = "trainer = federated(new_trainer(transformers.Trainer, average_tokens_across_devices=in_job(), **options))"
    script = write_script(RANKS_SCRIPT, setup)
    states = ranks.run_under_torchrun(script, EPOCH_STEPS)
    logged = torch.load("losses.pt")

    with ranks.two_ranks(script) as group:
        metrics = ranks.evaluate(group, states[0])
        losses, _ = ranks.assert_trains(group, states, [1, 2, 3, 4])
        ranks.finish(group, states[4])

    alone = new_trainer()
    assert set(group.introduction.layout.parameters) == trainable(alone.model).keys()
    assert (group.introduction.examples, group.introduction.validation_examples) == (23, 12)
    assert metrics == {"loss": pytest.approx(alone.evaluate()["eval_loss"])}
    assert losses == pytest.approx(logged, abs=1e-4)


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_a_language_model_on_two_ranks_follows_torchrun_in_rounds_of_steps_through_a_restart(write_script):
    script = write_script(
        RANKS_SCRIPT,
        "options |= dict(build=new_language_model, train=TEXTS[:23], validation=None, optim='adamw_torch')",
        "trainer = new_trainer(num_train_epochs=8, average_tokens_across_devices=True, **options)",
        "federated(trainer, steps_per_round=6, keep=[trainer.create_optimizer()])",
    )

    ranks.assert_survives_a_restart(script, ranks.run_under_torchrun(script, 6))


@pytest.mark.tier("release")
@pytest.mark.timeout(600)
def test_ranks_reject_a_loader_that_is_not_sharded(write_script):
    script = write_script(
        RANKS_SCRIPT,
        "trainer = federated(new_trainer(**options))",
        "trainer.get_train_dataloader = lambda: torch.utils.data.DataLoader(TRAIN, 4)",
    )

    with pytest.raises(ScriptError, match="Every rank would train on all examples"), ranks.two_ranks(script):
        pass


@pytest.mark.parametrize("flag", ["is_fsdp_enabled", in_release("is_deepspeed_enabled")])
def test_a_sharded_model_is_rejected(flag, start_job):
    trainer = new_trainer()
    start_job([trainable(trainer.model)] * 5, [1])
    setattr(federated(trainer), flag, True)

    with pytest.raises(ScriptError, match="Turn off FSDP and DeepSpeed"):
        trainer.set_initial_training_values(trainer.args, trainer.get_train_dataloader())
