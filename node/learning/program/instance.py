"""Keeps a program's module between training rounds, and keeps it equal to what its model file gives.

A model file stands for a fresh `build_model` plus the averaged tensors. Building may load gigabytes, so one module
serves all rounds. Whatever else training changes is set aside afterwards, so that metrics never depend on it, and is
given back for the next round of training. If it matters to the predictions, the program is rejected.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

import torch
from torch import nn

from node.learning.program.devices import prepare_for
from node.learning.program.loader import ProgramError, build, listed, require_layout, unload_program, variables_of
from node.learning.program.snapshot import Snapshot, constants
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe


class Instance:
    """A program's module. Outside of training, its unsaved state is as `build_model` left it."""

    def __init__(self, preparation: Preprocessing) -> None:
        """Raises `ProgramError`."""
        recipe = preparation.recipe
        self.preparation = preparation
        self.module = build(recipe)
        require_layout(preparation, self.module)
        self.module.to(prepare_for(preparation.length))
        self._is_strict = recipe.start is not None and recipe.start.version > 1
        self._variables = variables_of(recipe)
        self._built = Snapshot(self.module, self._variables)
        self._digests = self._built.digests()
        self._trained: Snapshot | None = None

    @contextmanager
    def training(self) -> Iterator[None]:
        """Give the program back what its last training left, such as an optimizer. An error discards the module."""
        self.reset()
        if self._trained is not None:
            self._trained.restore()
            self._trained = None
        with ExitStack() as on_error:
            on_error.callback(release_instance)
            yield
            on_error.pop_all()

    def reset(self) -> None:
        """Restore the unsaved state that `build_model` left."""
        self._built.restore()

    def set_aside_unsaved(self, probe: Callable[[], torch.Tensor]) -> None:
        """Set aside what training changed outside the saved tensors. Raises `ProgramError` if the model needs it.

        `probe` loads the trained parameters and predicts a few rows.
        """
        if overwritten := _differing(self._digests, self._built.digests()):
            if self._is_strict:
                raise _unsaved(overwritten)
            # A job under the earlier rules goes on, from a module that is built again.
            release_instance()
            return
        changed = [name for name in self._built.changed() if not name.endswith("num_batches_tracked")]
        self._trained = Snapshot(self.module, self._variables)
        expected = probe() if changed and self._is_strict else None
        self.reset()
        if expected is not None:
            if not self._reproduces(probe, expected):
                raise _unsaved(changed)
            self.reset()

    def _reproduces(self, probe: Callable[[], torch.Tensor], expected: torch.Tensor) -> bool:
        with suppress(ProgramError):
            scores = probe()
            self.reset()
            # A model that predicts at random differs from itself, too.
            return _is_close(scores, expected) or not _is_close(scores, probe())
        return False


_current: list[Instance] = []
"""At most one: a process serves one job."""


def instance_of(preparation: Preprocessing) -> Instance:
    """The module of the preparation's program, built at the first call. Raises `ProgramError`."""
    if not _current or _current[0].preparation != preparation:
        release_instance()
        _current.append(Instance(preparation))
    return _current[0]


def release_instance() -> None:
    """Drop the module, so that the next use builds it again."""
    if _current:
        _current.pop().reset()


def restart_program() -> None:
    """If a module was built, continue as a new process would: run the source and build again at the next use."""
    if _current:
        release_instance()
        unload_program()


def build_reproducibly(recipe: Recipe) -> nn.Module:
    """The module from a fresh run of the program. Raises `ProgramError` if another run gives other unsaved tensors."""
    release_instance()
    unload_program()
    module = build(recipe)
    first = constants(module, variables_of(recipe))
    if first:
        del module
        unload_program()
        module = build(recipe)
        if names := _differing(first, constants(module, variables_of(recipe))):
            raise ProgramError(
                f"Each run of the program gives other values for {listed(names)}, which the model file does not "
                "hold. In build_model, use torch's random generator or seed yours with config['seed']; or read the "
                "values from a file that the job names."
            )
    unload_program()
    return module


def _differing(before: dict[str, bytes], after: dict[str, bytes]) -> list[str]:
    return [name for name, digest in before.items() if after.get(name) != digest]


def _is_close(one: torch.Tensor, other: torch.Tensor) -> bool:
    """GPU kernels may sum in another order each time."""
    return torch.allclose(one.double(), other.double(), rtol=1e-5, atol=1e-6, equal_nan=True)


def _unsaved(names: Sequence[str]) -> ProgramError:
    return ProgramError(
        f"Training changed {listed(names)}, which the model file does not hold. It holds the parameters that are "
        "trainable when build_model returns, and persistent floating-point buffers outside frozen layers. To unfreeze "
        "a layer later, leave it trainable in build_model and freeze it in train. Keep EMA weights and counters in "
        "floating-point buffers (register_buffer)."
    )
