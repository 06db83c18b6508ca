"""The callback for the Hugging Face `Trainer`."""

import math
import sys
from collections.abc import Iterator, Sequence, Sized
from functools import partial
from typing import Any, Final

import transformers
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import DistributedSampler

from node.learning.script.batching import batches_from, checked_steps, earlier_rounds
from node.learning.script.ending import EndWith, checked_ending
from node.learning.script.environment import ScriptError, in_job, total_rounds
from node.learning.script.kept import Keep
from node.learning.script.loop import rounds
from node.learning.script.schedule import ScheduleSnapshot
from node.learning.script.stepper import RoundStepper, note, unknown_count, valid_metrics
from node.learning.script.strays import Local
from node.learning.script.tensors import Exclusion
from node.learning.script.torchrun import rank_count
from node.learning.script.versions import require_supported

_TIMINGS: Final = ("runtime", "samples_per_second", "steps_per_second", "model_preparation_time")
_PLATEAU_SCHEDULERS: Final = ("ReduceLROnPlateau", "GreedyLR")


class TrainerCallback(transformers.TrainerCallback):  # type: ignore[misc]
    """Federates a Hugging Face `Trainer`, with or without PEFT. Outside a job, it does nothing.

        trainer.add_callback(lepton.TrainerCallback(trainer))

    A member with several `workers` runs the script on as many ranks. See docs/distributed-training.md.

    Args:
        trainer: The trainer, whose `evaluate` scores the global models.
        steps_per_round: The number of optimizer steps in a round. By default, a round is an epoch.
        exclude: The tensors that stay at this member, as in `rounds`.
        local: What the script trains outside its model on purpose, as in `rounds`.
        keep: What survives a restart, such as a privacy accountant, as in `rounds`.
        examples: The number of training examples, for a data set without a length.
        validation_examples: The same for the evaluation data set. With 0, global models are not evaluated.
        end_with: The model with which a job's training ends, as in `rounds`. By default, it is `"best"` if the trainer
            has `load_best_model_at_end`. The job's metric then replaces `metric_for_best_model`.
    """

    def __init__(
        self,
        trainer: Any,
        *,
        steps_per_round: int | None = None,
        exclude: Sequence[Exclusion] = (),
        local: Local = (),
        keep: Keep = (),
        examples: int | None = None,
        validation_examples: int | None = None,
        end_with: EndWith | None = None,
    ) -> None:
        default_ending = "best" if trainer.args.load_best_model_at_end else "last"
        self._end_with = checked_ending(end_with or default_ending)
        self._trainer = trainer
        self._exclude, self._local = exclude, local
        self._keep = keep
        self._examples = examples
        self._validation_examples = validation_examples
        self._is_by_epoch = steps_per_round is None
        self._round_steps = 0 if steps_per_round is None else checked_steps(steps_per_round)
        self._epoch_steps = 0
        self._default_rounds = 0
        self._steps_done = 0
        self._averages_tokens = False
        self._seek_index: int | None = None
        self._origin: ScheduleSnapshot | None = None
        self._stepper: RoundStepper | None = None
        self._batches: Iterator[Any] | None = None
        """Replaces the trainer's own batches if rounds of `steps_per_round` don't start at the data's beginning."""
        if in_job():
            require_supported("TrainerCallback", "transformers", transformers.__version__)
            # No callback event comes early enough to plan the run, and none sees the loss.
            for hook in (
                self._set_initial_training_values,
                self._create_scheduler,
                self._get_batch_samples,
                self._training_step,
            ):
                name = hook.__name__.removeprefix("_")
                setattr(trainer, name, partial(hook, getattr(trainer, name)))

    def on_train_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if not in_job():
            return
        trainer = self._trainer
        if rank_count() > 1:
            _check_ranks(trainer, has_local=bool(self._local))
        if self._origin is None and state.global_step == 0:
            self._origin = _snapshot(trainer.lr_scheduler)
        state.num_train_epochs = math.ceil(state.max_steps / self._epoch_steps)
        validation_examples = 0
        if trainer.eval_dataset is not None:
            validation_examples = _count(trainer.eval_dataset, self._validation_examples, "validation_examples")
        generator = rounds(
            trainer.model,
            examples=_count(trainer.train_dataset, self._examples, "examples"),
            evaluate=self._evaluate if validation_examples else None,
            validation_examples=validation_examples,
            default=self._default_rounds,
            exclude=self._exclude,
            local=self._local,
            end_with=self._end_with,
            keep=self._keep,
        )
        self._stepper = RoundStepper(generator, is_resumed=state.global_step > 0)
        self._advance(self._stepper, control)
        self._seek_data(trainer.callback_handler.train_dataloader)

    def on_step_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        # Seeking waits until now, so that the previous round's logs and checkpoint have their own step.
        if self._seek_index is not None:
            self._seek(state, self._seek_index * self._round_steps)
            self._seek_index = None

    def on_step_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        self._steps_done += 1
        is_complete = self._steps_done == self._round_steps or state.global_step >= state.max_steps
        is_time_up = not is_complete and self._stepper is not None and self._stepper.count_step()
        if not self._is_by_epoch and (is_complete or is_time_up):
            self._end_round(state, control)
        elif is_time_up:
            control.should_epoch_stop = True

    def on_epoch_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if self._is_by_epoch:
            self._end_round(state, control)

    def on_train_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if self._stepper is not None and not self._stepper.is_finished:
            raise self._stepper.stopped_early()

    def _end_round(self, state: Any, control: Any) -> None:
        if self._stepper is None:
            return
        if self._stepper.is_finished:
            if state.global_step == 0:
                # No round has run, as in an export, so a checkpoint would only repeat the model.
                control.should_save = control.should_evaluate = False
            return
        if control.should_training_stop and state.global_step < state.max_steps:
            raise self._stepper.stopped_early()
        self._advance(self._stepper, control)

    def _advance(self, stepper: RoundStepper, control: Any) -> None:
        self._steps_done = 0
        self._seek_index = stepper.advance()
        control.should_training_stop = stepper.is_finished

    def _seek(self, state: Any, step: int) -> None:
        if self._origin is None:
            raise ScriptError(
                "Cannot rewind the checkpoint's learning rate schedule, because the trainer does not call "
                "`create_scheduler`. Remove `resume_from_checkpoint`: Lepton restores the model and the schedule."
            )
        with self._origin.replaying():
            for scheduler in self._origin.schedulers:
                for _ in range(step):
                    scheduler.step()
        # The trainer divides its running losses by the number of steps since these marks.
        for mark in ("_globalstep_last_logged", "_initial_global_step"):
            setattr(self._trainer, mark, getattr(self._trainer, mark, 0) + step - state.global_step)
        state.global_step = step
        note(f"The trainer continues at step {step} of {state.max_steps}.")

    def _seek_data(self, loader: Any) -> None:
        """Go on in the data after a restart or an earlier job. The trainer's fixed seed would repeat its batches."""
        if self._is_by_epoch:
            if (set_epoch := getattr(loader, "set_epoch", None)) is not None:
                loader.set_epoch = lambda _epoch: set_epoch(earlier_rounds())
            return
        steps = earlier_rounds() * self._round_steps
        if not steps:
            return
        step_batches = self._trainer.args.gradient_accumulation_steps
        position = steps * step_batches
        if transformers.trainer_utils.has_length(loader):
            # An epoch's last step may have fewer batches.
            epochs, rest = divmod(steps, self._epoch_steps)
            position = epochs * len(loader) + rest * step_batches
        self._batches = batches_from(loader, position)

    def _evaluate(self) -> dict[str, float]:
        trainer = self._trainer
        callbacks, history = trainer.callback_handler.callbacks, trainer.state.log_history
        control = trainer.control
        trainer.callback_handler.callbacks, trainer.state.log_history = [], []
        trainer.control = transformers.TrainerControl()
        try:
            metrics = trainer.evaluate()
        finally:
            trainer.callback_handler.callbacks, trainer.state.log_history = callbacks, history
            trainer.control = control
        numbers = {
            name.removeprefix("eval_"): value
            for name, value in metrics.items()
            if name.startswith("eval_") and not name.endswith(_TIMINGS) and isinstance(value, int | float)
        }
        return valid_metrics(numbers, "Set `label_names` in the training arguments")

    def _set_initial_training_values(self, original: Any, args: Any, loader: Any, *rest: Any) -> tuple[Any, ...]:
        """Stretch the run over the job's rounds, and lift the limit on epochs, because rounds can repeat."""
        if self._stepper is not None:
            raise ScriptError("The script trains a second time, but a job has one run. Call `trainer.train()` once.")
        _adapt_arguments(self._trainer)
        if rank_count() > 1 and args.average_tokens_across_devices:
            # `_get_batch_samples` takes over.
            args.average_tokens_across_devices = False
            self._averages_tokens = True
        _, self._epoch_steps, *_, max_steps = original(args, loader, *rest)
        if self._is_by_epoch:
            if not transformers.trainer_utils.has_length(loader):
                raise ScriptError(
                    "A data set without a length has no epochs. Pass `steps_per_round=` to TrainerCallback."
                )
            self._round_steps = self._epoch_steps
        self._default_rounds = math.ceil(max_steps / self._round_steps)
        if (total := total_rounds(self._default_rounds)) != self._default_rounds:
            args.max_steps = total * self._round_steps
        return (sys.maxsize, *original(args, loader, *rest)[1:])

    def _create_scheduler(self, original: Any, *arguments: Any, **keywords: Any) -> Any:
        """Take the snapshot before a checkpoint is loaded."""
        result = original(*arguments, **keywords)
        self._origin = _snapshot(self._trainer.lr_scheduler)
        return result

    def _get_batch_samples(self, original: Any, epoch_iterator: Any, *arguments: Any, **keywords: Any) -> Any:
        """The batches of an optimizer step, and the number of tokens by which the model divides its loss."""
        if self._stepper is not None and self._stepper.is_finished:
            # Protect the final model if the job is over at the start: the trainer stops only after a step.
            return [], None
        batches, tokens = original(self._batches or epoch_iterator, *arguments, **keywords)
        if self._averages_tokens and tokens is not None:
            # The trainer would divide by the ranks' total, and multiply the loss by their number. That inflates the
            # loss and gradients of a model that ignores this count, such as a BERT classifier. The mean suits both.
            tokens = self._trainer.accelerator.gather(tokens).sum() / rank_count()
        return batches, tokens

    def _training_step(self, original: Any, *arguments: Any, **keywords: Any) -> Any:
        loss = original(*arguments, **keywords)
        if self._stepper is not None:
            # The trainer has divided the loss among the batches of the optimizer step.
            default = self._trainer.args.gradient_accumulation_steps
            batches = getattr(self._trainer, "current_gradient_accumulation_steps", default)
            self._stepper.add_loss(loss.detach().float() * batches, 1 / batches)
        return loss


def _adapt_arguments(trainer: Any) -> None:
    args = trainer.args
    if trainer.is_deepspeed_enabled or trainer.is_fsdp_enabled:
        raise ScriptError("TrainerCallback needs the whole model on each rank. Turn off FSDP and DeepSpeed.")
    if args.world_size != rank_count():
        raise ScriptError(
            f"The trainer has a world size of {args.world_size}, but this member starts {rank_count()}. "
            "Leave the ranks and their environment variables to Lepton."
        )
    if args.auto_find_batch_size:
        raise ScriptError("`auto_find_batch_size` restarts training, which a job cannot do. Set a batch size instead.")
    if args.load_best_model_at_end:
        # The trainer's checkpoints and scores are this member's own.
        args.load_best_model_at_end = False
    # A round that starts from a checkpoint is a whole round too.
    args.ignore_data_skip = True


def _check_ranks(trainer: Any, *, has_local: bool) -> None:
    """Raise `ScriptError` for a script that would run on several ranks, but train something else than in one."""
    # `torch.compile` may have wrapped the wrapper.
    model = getattr(trainer.model_wrapped, "_orig_mod", trainer.model_wrapped)
    if not isinstance(model, DistributedDataParallel):
        raise ScriptError("The trainer has not wrapped its model in DistributedDataParallel.")
    if not _is_sharded(trainer.callback_handler.train_dataloader):
        raise ScriptError(
            "Every rank would train on all examples. Pass the result of `get_train_dataloader` through "
            "`self.accelerator.prepare`."
        )
    if has_local:
        raise ScriptError("The ranks would not average the gradients of what `local` lists.")
    if "opacus" in sys.modules:
        raise ScriptError("The script uses Opacus, whose noise and sample rate are set for one process.")


def _is_sharded(loader: Any) -> bool:
    is_prepared = getattr(loader, "_is_accelerate_prepared", False)
    return is_prepared or isinstance(getattr(loader, "sampler", None), DistributedSampler)


def _snapshot(scheduler: Any) -> ScheduleSnapshot:
    follows_metric = any(kind.__name__ in _PLATEAU_SCHEDULERS for kind in type(scheduler).__mro__)
    return ScheduleSnapshot([] if follows_metric else [scheduler])


def _count(dataset: Any, given: int | None, argument: str) -> int:
    if given is not None:
        return given
    if isinstance(dataset, dict):
        # Each data set has its own metrics, and any of them may be published.
        return min(_count(part, None, argument) for part in dataset.values())
    if not isinstance(dataset, Sized):
        raise unknown_count(argument, "TrainerCallback")
    return len(dataset)
