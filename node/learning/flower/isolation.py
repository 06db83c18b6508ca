"""Runs a strategy's probe in a fork, so that made-up results reach neither later probes nor the proposer's files.

It protects against accidents and is no sandbox: it covers Python's file and socket functions, and common libraries.
"""

import builtins
import io
import logging
import os
import pickle
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import psutil

from node.learning.flower.app import FlowerError

STEP_S_MAX: Final = 120
_SILENCED: Final = {
    "os": ("remove", "unlink", "rename", "replace", "rmdir", "link", "symlink"),
    "shutil": ("rmtree", "move", "copy", "copy2", "copyfile", "copytree"),
    "time": ("sleep",),
    "torch": ("save",),
    "safetensors.numpy": ("serialize_file",),
    "safetensors.torch": ("serialize_file",),
    "keras": ("Model.save", "Model.save_weights"),
    "mlflow": ("log_metric", "log_metrics", "log_param", "log_params", "log_artifact", "log_artifacts"),
    # Their writer threads don't survive a fork.
    "torch.utils.tensorboard.writer": ("FileWriter.add_event", "FileWriter.flush", "FileWriter.close"),
    "tensorboardX.writer": ("FileWriter.add_event", "FileWriter.flush", "FileWriter.close"),
}


def run_isolated[Result](function: Callable[[], Result]) -> Result:
    """The result of `function`, which must call `report_progress` regularly. Raises `FlowerError`."""
    with tempfile.TemporaryDirectory(prefix="lepton-probe-") as scratch, tempfile.TemporaryFile() as channel:
        if not (child := os.fork()):
            try:
                report_progress()
                with _removing_new_folders():
                    _discard_effects(Path(scratch), channel.fileno())
                    pickle.dump(function(), channel)
                channel.flush()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if status == -signal.SIGALRM:
            raise FlowerError(
                f"The strategy sent no message for {STEP_S_MAX} s in a test with made-up replies. If it waits for "
                "more nodes, make it use min_available_nodes."
            )
        if status:
            raise FlowerError(f"The strategy exited with status {status} in a test with made-up replies.")
        channel.seek(0)
        result: Result = pickle.load(channel)  # noqa: S301 - written by this process's own fork
        return result


def report_progress() -> None:
    """Give the fork another `STEP_S_MAX` seconds."""
    signal.alarm(STEP_S_MAX)


@contextmanager
def _removing_new_folders() -> Iterator[None]:
    """Folders are really created, because libraries list them. They stay empty."""
    created, make, remove = [], os.mkdir, os.rmdir

    def recorded(path: Any, *arguments: Any, **keywords: Any) -> None:
        make(path, *arguments, **keywords)
        created.append(os.path.abspath(path))

    os.mkdir = recorded
    yield
    for path in reversed(created):
        with suppress(OSError):
            remove(path)


def _discard_effects(scratch: Path, channel: int) -> None:
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    logging.disable()
    tempfile.tempdir = str(scratch)
    if torch := sys.modules.get("torch"):
        torch.set_num_threads(1)  # OpenMP's threads don't survive a fork
    null = os.open(os.devnull, os.O_WRONLY)
    for file in psutil.Process().open_files():
        if file.fd != channel and getattr(file, "mode", "r") != "r":
            os.dup2(null, file.fd)
    for module, names in _SILENCED.items():
        for name in names if module in sys.modules else ():
            owner, _, attribute = name.rpartition(".")
            setattr(getattr(sys.modules[module], owner) if owner else sys.modules[module], attribute, _do_nothing)
    builtins.open = io.open = _redirecting(io.open, scratch)
    sys.addaudithook(_refuse_connections)


def _do_nothing(*_arguments: Any, **_keywords: Any) -> None:
    pass


def _redirecting(real_open: Any, scratch: Path) -> Any:
    """An `open` that writes to copies in `scratch`, and reads those copies back."""
    copies: dict[str, Path] = {}

    def redirected(file: Any, mode: str = "r", *arguments: Any, **keywords: Any) -> Any:
        if not isinstance(file, int):
            path = os.path.abspath(os.fsdecode(file))
            if path not in copies and set(mode) & set("wax+"):
                copies[path] = scratch / str(len(copies))
                if set(mode) & set("ar") and os.path.isfile(path):
                    with real_open(path, "rb") as source, real_open(copies[path], "wb") as copy:
                        copy.write(source.read())
            file = copies.get(path, file)
        return real_open(file, mode, *arguments, **keywords)

    return redirected


def _refuse_connections(event: str, _arguments: Any) -> None:
    if event in ("socket.connect", "socket.getaddrinfo", "socket.sendto"):
        raise ConnectionRefusedError("the strategy has no network while Lepton tests it")
