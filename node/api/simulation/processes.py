"""Starts the processes of sites and scripts: each waits until it is told which function to run.

On Linux they are forks of a process that has imported torch, but has run nothing with it: OpenMP's threads and a CUDA
context don't survive a fork. Elsewhere, system libraries are not safe to fork, so each is a new interpreter.
"""

import atexit
import gc
import os
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import IO, Any, Final, NoReturn
from weakref import WeakSet, finalize

from node.api.simulation import console
from node.api.simulation.separation import Separation
from node.base.sandbox.dataset_cache import reread_cache_variables
from node.learning.script.process import Child, starters

FORK_VARIABLE: Final = "LEPTON_SIMULATION_FORK"
"""Set it to 0 to start a new interpreter for each site on Linux too."""
_pipes: Final[WeakSet[IO[bytes]]] = WeakSet()
"""This process's ends of its forks' pipes. A fork sees the end of its input only if no other fork holds them."""
random_state: Final[list[Any]] = []
"""The state of `random` that a script would have after the imports that were preloaded for it, if any."""


def forks() -> bool:
    """Whether new processes are forks of this one."""
    torch = sys.modules.get("torch")
    has_cuda = torch is not None and torch.cuda.is_initialized()
    # NVML cannot count MIG devices, so `torch.cuda.is_available` then starts the driver, which forks cannot use.
    has_mig = "MIG-" in os.environ.get("CUDA_VISIBLE_DEVICES", "")
    return sys.platform == "linux" and os.environ.get(FORK_VARIABLE) != "0" and not (has_cuda or has_mig)


def start_process() -> Child:
    """Start a process that waits for `run_in`. The caller must have no other threads."""
    if forks():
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


def reserve_script_process(speaker: str, script: Path | None, separation: Separation | None = None) -> None:
    """Start the process for the next script now, while this one is still pristine. `script` replaces the job's copy."""
    waiting = [start_process()]

    def start(arguments: Sequence[str], environment: Mapping[str, str], cwd: Path | None) -> Child:
        words = [str(script or arguments[0]), *arguments[1:]]
        child = waiting.pop() if waiting else start_process()
        return run_in(child, speaker, _run_script, words, dict(environment), cwd or Path.cwd(), separation)

    starters.append(start)


def _run_script(arguments: list[str], environment: Mapping[str, str], cwd: Path, separation: Separation | None) -> None:
    import torch

    from node.learning.script import runner

    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    reread_cache_variables()
    torch.set_num_threads(int(environment["OMP_NUM_THREADS"]))
    sys.argv, sys.dont_write_bytecode = ["runner", *arguments], True
    if separation is not None:
        separation.enforce()
    runner.main(*random_state)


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
        # They clean up what the parent has made. PyTorch's would copy many pages, to unregister its operators.
        for inherited in list(finalize._registry):  # type: ignore[attr-defined]
            inherited.atexit = False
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
