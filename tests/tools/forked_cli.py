"""Runs `lepton` commands in processes that are forked from a server with the slow imports done.

Importing takes most of a command's time, and the tests run hundreds of commands. `node.cli` itself is imported after
the fork, so it sees the command's own environment and standard streams.
"""

import multiprocessing
import os
import subprocess
import sys
import tempfile
from multiprocessing import forkserver, resource_tracker
from pathlib import Path

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload([__name__, "node.api", "node.app.admin.doctor", "rich.console", "rich.table", "typer"])


def run(words, stdin, timeout_s):
    """Like `subprocess.run` with captured text output."""
    words = [str(word) for word in words]
    environment = {**os.environ, "COLUMNS": "200", "NO_COLOR": "1"}
    with tempfile.TemporaryDirectory() as folder:
        streams = [Path(folder, name) for name in ("stdin", "stdout", "stderr")]
        streams[0].write_text(stdin)
        process = _CONTEXT.Process(target=_main, args=(words, environment, streams))
        process.start()
        try:
            process.join(timeout_s)
            if process.exitcode is None:
                raise subprocess.TimeoutExpired(words, timeout_s)
        finally:
            process.kill()
            process.join()
        return subprocess.CompletedProcess(words, process.exitcode, streams[1].read_text(), streams[2].read_text())


def stop():
    """Stop the server and its resource tracker, for which there is no public API. `run` starts them again."""
    forkserver._forkserver._stop()
    resource_tracker._resource_tracker._stop()


def _main(words, environment, streams):
    os.environ.clear()
    os.environ.update(environment)
    for number, path in enumerate(streams):
        descriptor = os.open(path, (os.O_WRONLY | os.O_CREAT) if number else os.O_RDONLY, 0o600)
        if descriptor != number:
            os.dup2(descriptor, number)
    sys.stdin = open(0, closefd=False)  # noqa: SIM115
    sys.argv = ["lepton", *words]
    from node.cli import main

    main()
