"""Caches a program's `nn.Module` between rounds, and keeps it consistent with the model file.

A model file represents a fresh `build_model` plus the averaged tensors. Building may load gigabytes, so all rounds
reuse one module. Any other state that training changes is stashed after each round, so that metrics never depend on it,
and restored for the next. A program whose predictions depend on such state is rejected.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

import torch
from torch import nn

from node.base.messages import Message
from node.learning.program.devices import place
from node.learning.program.errors import ProgramError
from node.learning.program.loader import format_names, unload_program, variables_of
from node.learning.program.modes import merged_in_forward, overrides_modes, set_mode
from node.learning.program.modules import build, require_layout
from node.learning.program.snapshot import Snapshot, constants
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe


class Instance:
    """A program's module. Outside of training, its unsaved state is as `build_model` left it."""

    def __init__(self, preprocessing: Preprocessing) -> None:
        """Raises `ProgramError`."""
        recipe = preprocessing.recipe
        self.preprocessing = preprocessing
        self._is_strict = recipe.start is not None and recipe.start.version > 1
        self._is_training = False
        self._trained: Snapshot | None = None
        self.unsaved_buffers: set[str] = set()
        """The buffers that training has changed and that live only in this process."""
        self._build(())
        if merged := self._overwritten_by_eval():
            del self.module, self._built, self._trainable
            self._build(merged)

    def _build(self, merged: Sequence[str]) -> None:
        """Build the module. `merged` names the frozen tensors to keep copies of."""
        self.module = build(self.preprocessing.recipe)
        require_layout(self.preprocessing, self.module)
        self._trainable = [value for value in self.module.parameters() if value.requires_grad]
        # Parameters are loaded in training mode, in which no adapter is merged.
        set_mode(place(self.module), training=True)
        self._unfreeze()
        self._variables = variables_of(self.preprocessing.recipe)
        self._drifting = merged_in_forward(self.module)
        self._built = Snapshot(self.module, self._variables, [*merged, *self._drifting])
        self._digests = self._built.digests()

    def _overwritten_by_eval(self) -> list[str]:
        """Name the frozen tensors that `eval()` merges an adapter into. `train()` undoes that only up to rounding."""
        if not overrides_modes(self.module):
            return []
        with torch.no_grad():
            # A new adapter is zero. `load` overwrites these parameters.
            for value in self._trainable:
                value.add_(1)
        set_mode(self.module, training=False)
        names = _changed_names(self._digests, self._built.digests())
        self.reset()
        return names

    def ready_to_load(self) -> nn.Module:
        """Return the module. Outside of a round, first undo whatever evaluating the previous parameters changed."""
        if not self._is_training:
            self.reset()
        return self.module

    @contextmanager
    def training(self) -> Iterator[None]:
        """Restore the state stashed after the last round, such as an optimizer. An exception discards the module."""
        self.reset()
        if self._trained is not None:
            self._trained.restore()
            self._trained = None
        self._is_training = True
        with ExitStack() as on_error:
            on_error.callback(release_instance)
            yield
            on_error.pop_all()
        self._is_training = False

    def reset(self) -> None:
        """Restore the unsaved state that `build_model` left."""
        self._built.restore()
        self._unfreeze()

    def _unfreeze(self) -> None:
        """A model's own `train` or `eval` may freeze layers, but `build_model` decides which ones are saved."""
        for value in self._trainable:
            value.requires_grad_()

    def stash_unsaved(self, probe: Callable[[], torch.Tensor]) -> None:
        """Stash what training changed outside the saved tensors. Raises `ProgramError` if predictions depend on it.

        `probe` loads the trained parameters and predicts a few rows.
        """
        if overwritten := _changed_names(self._digests, self._built.digests()):
            if self._is_strict:
                raise _unsaved_state_error(overwritten)
            # Version 1 jobs tolerate this, and continue with a rebuilt module.
            release_instance()
            return
        changed = [
            name
            for name in self._built.changed()
            if not name.endswith("num_batches_tracked") and name not in self._drifting
        ]
        self.unsaved_buffers |= set(changed) & dict(self.module.named_buffers()).keys()
        self._trained = Snapshot(self.module, self._variables)
        expected = probe() if changed and self._is_strict else None
        self.reset()
        if expected is not None:
            if not self._reproduces(probe, expected):
                raise _unsaved_state_error(changed)
            self.reset()

    def _reproduces(self, probe: Callable[[], torch.Tensor], expected: torch.Tensor) -> bool:
        with suppress(ProgramError):
            scores = probe()
            self.reset()
            # Accept a nondeterministic model, whose outputs differ between calls anyway.
            return _is_close(scores, expected) or not _is_close(scores, probe())
        return False


_current: list[Instance] = []
"""Holds at most one instance, because a process serves one job."""


def instance_of(preprocessing: Preprocessing) -> Instance:
    """Return the cached instance for this preprocessing, building it if needed. Raises `ProgramError`."""
    if not _current or _current[0].preprocessing != preprocessing:
        release_instance()
        _current.append(Instance(preprocessing))
    return _current[0]


def unsaved_buffer_notes(preprocessing: Preprocessing) -> list[str]:
    """Warn about the state that training has relied on so far, and that a new process would not have."""
    if not isinstance(preprocessing.recipe.model, Program) or not (names := instance_of(preprocessing).unsaved_buffers):
        return []
    return [
        Message.of(
            "training changes {names}, which the model file does not store, so a restart, `{lepton job continue}` and "
            "an export begin with the initial value: use a persistent floating-point buffer",
            names=format_names(sorted(names)),
        )
    ]


def release_instance() -> None:
    """Drop the module, so that the next use builds it again."""
    if _current:
        _current.pop().reset()


def restart_program() -> None:
    """If a module was built, discard it and unload the program, as if the process had restarted."""
    if _current:
        release_instance()
        unload_program()


def build_reproducibly(recipe: Recipe) -> nn.Module:
    """Build the module from a fresh run of the program. Raises `ProgramError` if unsaved tensors vary between runs."""
    release_instance()
    unload_program()
    module = build(recipe)
    if names := [name for name, value in module.named_parameters() if value.requires_grad and value.is_complex()]:
        raise ProgramError(
            f"Complex parameters cannot be averaged, because updates hold real numbers: {format_names(names)}. Store "
            "them as real tensors with a last dimension of 2, and call torch.view_as_complex in forward."
        )
    first = constants(module, variables_of(recipe))
    if first:
        del module
        unload_program()
        module = build(recipe)
        if names := _changed_names(first, constants(module, variables_of(recipe))):
            raise ProgramError(
                f"The program produces different values for {format_names(names)} on each run, and the model file "
                "does not store them. In build_model, use torch's random generator, seed yours with config['seed'], "
                "or load the values from one of the job's files."
            )
    unload_program()
    return module


def _changed_names(before: dict[str, bytes], after: dict[str, bytes]) -> list[str]:
    return [name for name, digest in before.items() if after.get(name) != digest]


def _is_close(actual: torch.Tensor, expected: torch.Tensor) -> bool:
    """Compare with a tolerance, because GPU kernels may sum in a different order on each call."""
    return torch.allclose(actual.cpu().double(), expected.cpu().double(), rtol=1e-5, atol=1e-6, equal_nan=True)


def _unsaved_state_error(names: Sequence[str]) -> ProgramError:
    return ProgramError(
        f"Training changed {format_names(names)}, which the model file does not store. It stores only parameters "
        "that are trainable when build_model returns, and persistent floating-point buffers outside frozen layers. "
        "To unfreeze a layer later, leave it trainable in build_model and freeze it in train. Keep EMA weights and "
        "counters in floating-point buffers (register_buffer)."
    )
