"""Saves and restores what a script lists in `rounds(keep=...)`, and a privacy accountant that it has not listed.

The daemon stores the bytes without reading them, and returns them only to the program that made them, or to an approved
later version of it. They are unpickled only here, in that program's own process.
"""

import gc
import io
import os
import sys
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol, runtime_checkable

import torch
from torch import nn

from node.base.messages import Message
from node.base.ml.ports import KEPT_BYTES_MAX
from node.learning.program.rebuilt_tensors import replace_unwritable
from node.learning.script.environment import ScriptError
from node.learning.script.optimizer_settings import Settings, adopt_settings, resume_rates, settings_of
from node.learning.script.schedule import advance

ACCOUNTANT_RESET: Final = Message.finding(
    "accountant-reset",
    "the script has started again with empty privacy accountants, so the ε that it reports lacks this member's "
    "earlier rounds, and is too small. Pass each to lepton.rounds, as in keep=[first.accountant, second.accountant].",
)
ACCOUNTANT_RESTORED: Final = Message.finding(
    "accountant-restored", "restored the script's privacy accountant, so that its ε includes the earlier rounds"
)
ACCOUNTANT_NOT_RESTORED: Final = Message.finding(
    "accountant-not-restored",
    "this member has no saved state for the script's privacy accountant. If it trained earlier rounds of this model, "
    "such as in a job whose files it has since deleted, the script's ε lacks them, and is too small.",
)


@runtime_checkable
class Stateful(Protocol):
    """Such as an optimizer, a scheduler, a gradient scaler, a privacy accountant or a module."""

    def state_dict(self) -> Any: ...
    def load_state_dict(self, state: Any, /) -> Any: ...


Keep = Stateful | Iterable[Stateful]


class KeptState:
    """The objects that survive a restart. Methods raise `ScriptError`."""

    def __init__(self, keep: Keep) -> None:
        is_one = isinstance(keep, Stateful | str) or not isinstance(keep, Iterable)
        self._objects: list[Any] = [keep] if is_one else list(keep)  # type: ignore[arg-type]
        for one in self._objects:
            if isinstance(one, type) or not isinstance(one, Stateful):
                raise ScriptError(
                    "`keep` takes objects with state_dict and load_state_dict, such as [optimizer, scheduler], "
                    f"got {type(one).__name__}."
                )
        unlisted = [one for one in _accountants() if all(one is not listed for listed in self._objects)]
        # Several could not be told apart after a restart.
        self._accountant = unlisted[0] if len(unlisted) == 1 else None
        self._restored: list[Any] = []
        self._settings = {index: settings_of(one) for index, one in enumerate(self._objects)}

    @property
    def modules(self) -> list[nn.Module]:
        """The script trains these on purpose, even if they are outside its model."""
        return [one for one in self._objects if isinstance(one, nn.Module)]

    @property
    def has_optimizer(self) -> bool:
        """Whether a restart keeps an optimizer's state."""
        return any(isinstance(one, torch.optim.Optimizer) for one in self._objects)

    def save(self, rounds: tuple[int, int], origin: str = "", trained_round: int | None = None) -> bytes:
        """Encode the states; empty if nothing is kept. The job's first and last round and its `origin` identify it."""
        if not self._objects and self._accountant is None:
            return b""
        buffer = io.BytesIO()
        states = [one.state_dict() for one in self._objects]
        shapes = {index: _shapes(one) for index, one in enumerate(self._objects)}
        saved: dict[str, Any] = {"rounds": rounds, "types": self._types(), "states": states, "shapes": shapes}
        saved |= {"origin": origin, "trained_round": trained_round, "settings": self._settings}
        if self._accountant is not None:
            saved["accountants"] = {type(self._accountant).__name__: self._accountant.state_dict()}
        try:
            torch.save(saved, buffer)
        except Exception as error:
            # An object's own code can raise anything.
            raise ScriptError(f"Cannot save the state of what `keep` lists: {error}") from error
        if buffer.tell() > KEPT_BYTES_MAX:
            raise ScriptError(
                f"What `keep` lists takes {buffer.tell() >> 20} MiB, but at most {KEPT_BYTES_MAX >> 20} MiB are "
                "allowed. Remove the optimizer or any large module from it."
            )
        return buffer.getvalue()

    def restore(
        self, content: bytes, rounds: tuple[int, int], afresh: Sequence[torch.Tensor] = (), origin: str = ""
    ) -> None:
        """Load the result of `save`, which may be an earlier job's. It omits all that concerns the tensors `afresh`."""
        saved = torch.load(io.BytesIO(content), _own_devices(), weights_only=False)
        if origin and origin != saved.get("origin"):
            self._inherit(saved, rounds[0] - 1, afresh)
            return
        if saved["types"] != self._types():
            raise ScriptError(
                f"`keep` listed {', '.join(saved['types'])} before the restart, but now has "
                f"{', '.join(self._types()) or 'nothing'}. It must be the same in every run of the script."
            )
        self._restored = list(self._objects)
        accountants = saved.get("accountants", {})
        if self._accountant is not None and (state := accountants.get(type(self._accountant).__name__)):
            self._accountant.load_state_dict(state)
            self._restored.append(self._accountant)
        # An earlier job's schedule has another length, and has ended.
        is_continuation = saved["rounds"] != rounds
        has_schedule = any(map(_is_scheduler, self._objects))
        for index, (one, state) in enumerate(zip(self._objects, saved["states"], strict=True)):
            if is_continuation and _is_scheduler(one):
                continue
            groups = one.param_groups if isinstance(one, torch.optim.Optimizer) else []
            # A scheduler that starts afresh would decay the restored rate a second time.
            is_rescheduled = is_continuation if has_schedule else any("initial_lr" in group for group in groups)
            rates = [group.get("lr") for group in groups]
            _load(one, state, afresh)
            if groups and is_continuation:
                _forget_reshaped(one, saved.get("shapes", {}).get(index))
            if groups and is_rescheduled:
                for group, rate in zip(one.param_groups, rates, strict=True):
                    group["lr"] = rate

    def _inherit(self, saved: dict[str, Any], rounds_before: int, afresh: Sequence[torch.Tensor]) -> None:
        """Load an earlier job's state into a script that may have changed. Its own hyperparameters stay."""
        unused = [*zip(saved["types"], saved["states"], strict=True), *saved.get("accountants", {}).items()]
        by_index = dict(enumerate(unused))
        scheduler_steps: list[tuple[Any, int]] = []
        self._restored = []
        # Without a scheduler that sets the rate again, the optimizer's own rate is the schedule.
        resumes_rates = rounds_before > 0 and not any(map(_is_scheduler, self._objects))
        for one in (*self._objects, *([] if self._accountant is None else [self._accountant])):
            index = next((index for index, (kind, _) in by_index.items() if kind == type(one).__name__), None)
            if index is None:
                continue
            _, state = by_index.pop(index)
            if _is_scheduler(one):
                scheduler_steps.append((one, state.get("last_epoch", 0)))
            elif isinstance(one, torch.optim.Optimizer):
                shapes, settings = (saved.get(name, {}).get(index) for name in ("shapes", "settings"))
                _inherit_optimizer(one, state, shapes, settings, afresh, resumes_rates=resumes_rates)
            else:
                _load(one, state, afresh)
            self._restored.append(one)
        # The job starts from the best model, which may be from before the state was saved.
        trained_round = saved.get("trained_round") or saved["rounds"][1]
        for scheduler, steps in scheduler_steps:
            advance(scheduler, steps * rounds_before // trained_round)

    def accountant_finding(self) -> str | None:
        """Whether the script's Opacus accountants have their earlier rounds. Call it before training resumes."""
        empty = {id(one) for one in _accountants() if not one.history}
        if empty - set(map(id, [*self._objects, self._accountant])):
            return ACCOUNTANT_RESET
        if empty - set(map(id, self._restored)):
            return ACCOUNTANT_NOT_RESTORED
        return ACCOUNTANT_RESTORED if any(one is self._accountant for one in self._restored) else None

    def _types(self) -> list[str]:
        return [type(one).__name__ for one in self._objects]


def _accountants() -> list[Any]:
    """The Opacus accountants in this process."""
    if (module := sys.modules.get("opacus.accountants.accountant")) is None:
        return []
    # One that the script has dropped must not count.
    gc.collect()
    # `isinstance` would wake lazy proxies.
    return [one for one in gc.get_objects() if module.IAccountant in type(one).__mro__]


def _load(one: Any, state: Any, afresh: Sequence[torch.Tensor]) -> None:
    if isinstance(one, nn.Module):
        replace_unwritable(one)
        own = one.state_dict(keep_vars=True)
        state.update({name: value for name, value in own.items() if any(value is each for each in afresh)})
    one.load_state_dict(state)
    if isinstance(one, torch.optim.Optimizer):
        for table in afresh:
            one.state.pop(table, None)


def _inherit_optimizer(
    optimizer: torch.optim.Optimizer,
    state: dict[str, Any],
    saved_shapes: list[torch.Size] | None,
    saved_settings: list[Settings] | None,
    afresh: Sequence[torch.Tensor],
    *,
    resumes_rates: bool,
) -> None:
    """Load the moments, unless the parameters are now grouped differently."""
    groups, saved_groups = optimizer.param_groups, state["param_groups"]
    if [len(group["params"]) for group in groups] != [len(group["params"]) for group in saved_groups]:
        return
    saved_rates = [group.get("lr") for group in saved_groups]
    unfit = adopt_settings(optimizer, saved_groups, saved_settings)
    _load(optimizer, state, [*afresh, *unfit])
    _forget_reshaped(optimizer, saved_shapes)
    if resumes_rates:
        resume_rates(optimizer, saved_rates, saved_settings)


def _shapes(one: object) -> list[torch.Size]:
    """Those of an optimizer's parameters."""
    groups = one.param_groups if isinstance(one, torch.optim.Optimizer) else []
    return [value.shape for group in groups for value in group["params"]]


def _forget_reshaped(optimizer: torch.optim.Optimizer, saved_shapes: list[torch.Size] | None) -> None:
    """Drop the state of the parameters that start afresh. A stored state may have no shapes."""
    parameters = [value for group in optimizer.param_groups for value in group["params"]]
    for index, value in enumerate(parameters):
        state = [part for part in optimizer.state.get(value, {}).values() if isinstance(part, torch.Tensor)]
        shapes = [part.shape for part in state if part.dim()] if saved_shapes is None else [saved_shapes[index]]
        if shapes and value.shape not in shapes:
            optimizer.state.pop(value, None)


def _own_devices() -> str | dict[str, str]:
    """The `map_location` for a state that rank 0 has saved. Otherwise, each rank would load a copy onto GPU 0."""
    if not torch.cuda.is_available():
        return "cpu"
    index = max(int(os.environ.get("LOCAL_RANK", "0")), 0) % torch.cuda.device_count()
    return {"cuda:0": f"cuda:{index}"}


def _is_scheduler(one: object) -> bool:
    """Those of Accelerate and timm don't derive from PyTorch's."""
    if isinstance(one, torch.optim.Optimizer | nn.Module):
        return False
    return hasattr(one, "optimizer") or hasattr(one, "optimizers")
