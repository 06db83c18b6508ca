"""Starts the processes of sites and scripts: each waits until it is told which function to run.

On Linux they are forks of a process that has imported torch, but has run nothing with it: OpenMP's threads and a CUDA
context don't survive a fork. Elsewhere, system libraries are not safe to fork, so each is a new interpreter.
"""

import ast
import atexit
import gc
import os
import re
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from multiprocessing.connection import Connection
from pathlib import Path
from typing import IO, Any, Final, NoReturn
from weakref import WeakSet

from node.base.collector import permanent_imports
from node.learning.adapter.results import OFFLINE_ENVIRONMENT
from node.learning.script.process import Child, starters
from node.learning.spec.families import Family
from node.simulation import console

FORK_VARIABLE: Final = "LEPTON_SIMULATION_FORK"
"""Set it to 0 to start a new interpreter for each site on Linux too."""
_LIBRARIES: Final = frozenset(
    ("torch", "torchvision", "torchmetrics", "lightning", "pytorch_lightning", "transformers", "peft", "flwr")
) | {"sklearn", "scipy", "pandas"}
"""Slow to import, and safe to import before a fork and before the generators are seeded."""
_SETS_VARIABLE: Final = re.compile(r"environ(\[.*\] *=[^=]|\.setdefault|\.update)|putenv|load_dotenv")
_pipes: Final[WeakSet[IO[bytes]]] = WeakSet()
"""This process's ends of its forks' pipes. A fork sees the end of its input only if no other fork holds them."""


def preload(family: Family, sources: Mapping[str, str]) -> None:
    """Import what every site would: the worker, and the large libraries that the user's `sources` import."""
    if family.owns_loop:
        os.environ.update(OFFLINE_ENVIRONMENT)
    if not _forks():
        return
    with permanent_imports():
        import_module("node.learning.worker.process")
        import_module(f"node.learning.backends.{family.backend}")
        if family.runs_program:
            # The first optimizer imports Dynamo, which takes as long as torch.
            for name in ("torch._dynamo", "node.learning.script.runner", "node.learning.script.loop"):
                import_module(name)
        # A library may read a variable when it is imported.
        if any(map(_SETS_VARIABLE.search, sources.values())):
            return
        own = {part.removesuffix(".py") for name in sources for part in name.split("/")}
        for name, text in sources.items():
            # The site reports a mistake in the user's code, with its traceback.
            with suppress(Exception):
                for statement in ast.parse(text).body if name.endswith(".py") else ():
                    if (imported := _imported_by(statement)) and imported <= _LIBRARIES - own:
                        exec(compile(ast.Module([statement], []), name, "exec"), {})


def _imported_by(statement: ast.stmt) -> set[str]:
    match statement:
        case ast.Import(names=names):
            return {alias.name.partition(".")[0] for alias in names}
        case ast.ImportFrom(module=str(module), level=0):
            return {module.partition(".")[0]}
    return set()


def _forks() -> bool:
    torch = sys.modules.get("torch")
    has_cuda = torch is not None and torch.cuda.is_initialized()
    return sys.platform == "linux" and os.environ.get(FORK_VARIABLE) != "0" and not has_cuda


def start_process() -> Child:
    """Start a process that waits for `run_in`. The caller must have no other threads."""
    if _forks():
        return _Fork()
    command = [sys.executable, "-P", "-m", __name__]
    descriptors = [int(os.environ[console.INPUT_VARIABLE])]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=descriptors)


def run_in(child: Child, speaker: str, function: Callable[..., object], *arguments: Any) -> Child:
    """Have a waiting process call a module's function, and then exit."""
    assert child.stdin is not None
    with Connection(os.dup(child.stdin.fileno()), readable=False) as connection:
        connection.send((speaker, function, arguments))
    return child


def end_process(child: Child) -> None:
    """Kill a process, and close its pipes."""
    child.kill()
    child.wait()
    for pipe in filter(None, (child.stdin, child.stdout)):
        with suppress(BrokenPipeError):
            pipe.close()


def reserve_script_process(speaker: str, script: Path | None) -> None:
    """Start the process for the next script now, while this one is still pristine. `script` replaces the job's copy."""
    waiting = [start_process()]

    def start(arguments: Sequence[str], environment: Mapping[str, str], cwd: Path | None) -> Child:
        words = [str(script or arguments[0]), *arguments[1:]]
        child = waiting.pop() if waiting else start_process()
        return run_in(child, speaker, _run_script, words, dict(environment), cwd or Path.cwd())

    starters.append(start)


def _run_script(arguments: list[str], environment: Mapping[str, str], cwd: Path) -> None:
    import torch

    from node.learning.script import runner

    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    torch.set_num_threads(int(environment["OMP_NUM_THREADS"]))
    sys.argv, sys.dont_write_bytecode = ["runner", *arguments], True
    runner.main()


class _Fork:
    """Implements `Child`."""

    def __init__(self) -> None:
        (child_input, requests), (replies, child_output) = os.pipe(), os.pipe()
        self.stdin: IO[bytes] | None = os.fdopen(requests, "wb")
        self.stdout: IO[bytes] | None = os.fdopen(replies, "rb")
        _pipes.update((self.stdin, self.stdout))
        self._status: int | None = None
        # A collection in the fork would copy every page that holds an object.
        gc.freeze()
        self.pid = os.fork()
        if not self.pid:
            os.dup2(child_input, 0)
            os.dup2(child_output, 1)
        os.close(child_input)
        os.close(child_output)
        if not self.pid:
            _live_as_fork()

    def poll(self) -> int | None:
        return self._reap(os.WNOHANG)

    def wait(self) -> int:
        return self._reap(0) or 0

    def kill(self) -> None:
        if self._status is None:
            os.kill(self.pid, signal.SIGKILL)

    def _reap(self, options: int) -> int | None:
        if self._status is None and (ended := os.waitpid(self.pid, options))[0]:
            self._status = os.waitstatus_to_exitcode(ended[1])
        return self._status


def _live_as_fork() -> NoReturn:
    """Run `_main`, and exit as an interpreter would, without returning to the parent's code."""
    status = 1
    try:
        for pipe in list(_pipes):
            pipe.close()
        try:
            _main()
            status = 0
        except SystemExit as request:
            if isinstance(request.code, int | None):
                status = request.code or 0
            else:
                print(request.code, file=sys.stderr)
        except BaseException:
            traceback.print_exc()
        # A script's threads, exit handlers and open files may still have to write.
        threading._shutdown()  # type: ignore[attr-defined]
        atexit._run_exitfuncs()
        gc.collect()
    finally:
        os._exit(status)


def _main() -> None:
    with Connection(os.dup(0), writable=False) as connection:
        try:
            speaker, function, arguments = connection.recv()
        except EOFError:
            os._exit(0)
    console.attach(speaker)
    function(*arguments)


if __name__ == "__main__":
    _main()
