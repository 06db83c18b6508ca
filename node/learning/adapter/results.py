"""Interprets the metrics and the exceptions of a user's own loop. This module must not import torch."""

import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

OFFLINE_ENVIRONMENT: Final = {"HF_HUB_OFFLINE": "1", "HF_DATASETS_OFFLINE": "1", "WANDB_MODE": "disabled"}
"""Without a network, Hugging Face's libraries would retry for minutes, and `Trainer` would fail to log in to W&B."""
NETWORK_EVENTS: Final = frozenset(("socket.getaddrinfo", "socket.gethostbyname", "urllib.Request"))
"""The audit events that show an attempt to download something."""


def numbers_in(metrics: Mapping[str, Any]) -> dict[str, float]:
    """The metrics that are single numbers, `with_loss`."""
    return with_loss({name: float(value) for name, value in metrics.items() if isinstance(value, int | float)})


def with_loss[T](metrics: Mapping[str, T]) -> dict[str, T]:
    """The metrics. If only one has a name such as `eval_loss`, it is also the `loss`."""
    losses = [value for name, value in metrics.items() if "loss" in name.lower()]
    return {"loss": losses[0], **metrics} if len(losses) == 1 else dict(metrics)


def describe_failure(error: BaseException, folder: Path) -> str:
    """The exception, and the last line of the code in `folder` that it passed through."""
    own = [frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).is_relative_to(folder)]
    place = f" ({Path(own[-1].filename).relative_to(folder)}, line {own[-1].lineno})" if own else ""
    return f"{type(error).__name__}: {error}{place}"


def from_own_code(error: Exception, folder: Path) -> Exception:
    """Start the error's traceback at the code in `folder`, if it passed through any."""
    entry = error.__traceback__
    while entry is not None and not Path(entry.tb_frame.f_code.co_filename).is_relative_to(folder):
        entry = entry.tb_next
    return error.with_traceback(entry or error.__traceback__)


def is_offline_error(error: BaseException | None) -> bool:
    """Whether the error goes back to a failed connection, or to Hugging Face's offline mode."""
    if error is None or isinstance(error, BrokenPipeError):
        return False
    is_own = isinstance(error, ConnectionError) or type(error).__name__ == "LocalEntryNotFoundError"
    return is_own or is_offline_error(error.__context__)
