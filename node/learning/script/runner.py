"""Runs a script as `python SCRIPT ARGUMENT...` would, connected to the process that started this one."""

import atexit
import gc
import io
import os
import random
import runpy
import sys
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from node.base.collector import permanent_imports

# Otherwise collections would search all of PyTorch, during its import and until the script exits.
with permanent_imports():
    from node.base.sandbox.crashes import crash_in
    from node.base.sandbox.dataset_cache import temporary_dataset_cache
    from node.base.sandbox.serving import connect, exceeded_limit_mib
    from node.base.sandbox.start_method import fork_by_default
    from node.learning.adapter.results import NETWORK_EVENTS, describe_failure, from_own_code, is_offline_error
    from node.learning.program.errors import ProgramError
    from node.learning.program.seeding import seed_everything
    from node.learning.script import round_limit
    from node.learning.script.environment import DATA_VARIABLE, ScriptError
    from node.learning.script.layout import SCRIPT_FOLDER
    from node.learning.script.plan import prepare_process
    from node.learning.script.process_group import meet_without_port
    from node.learning.script.session import Channel, channels, read_files
    from node.learning.script.torchrun import is_missing_variable

READ_FILES_MAX: Final = 100_000

_network_use: set[str] = set()


def main(random_state: Any = None) -> None:
    """The arguments are the script's path and its own arguments.

    `random_state` is that of `random` after the script's imports, if they have run already: libraries draw from it.
    """
    del sys.argv[0]
    folder = Path(sys.argv[0]).parent
    requests, reply = connect(waiting_max=1)
    channels.append(Channel(requests, reply, os.getpid()))
    sys.path.insert(0, str(folder))
    prepare_process()
    fork_by_default()
    sys.addaudithook(_audit)
    meet_without_port()
    # A random split, or a frozen random layer, must be the same after a restart and in a later job.
    seed_everything(0)
    if random_state is not None:
        random.setstate(random_state)
    try:
        with temporary_dataset_cache(os.environ[DATA_VARIABLE]):
            _run(sys.argv[0])
    except Exception as error:
        reason = _reason(error, folder)
        # A draft tries such a script again as a rank.
        if not is_missing_variable(reason):
            traceback.print_exception(from_own_code(error, folder))
        crash = crash_in(error, folder, SCRIPT_FOLDER)
        reply({"kind": "error", "reason": reason[:4000], "crash": crash}, [])
        # The script's other threads must not keep the process alive.
        os._exit(1)


def _run(script: str) -> None:
    # The script's threads and exit handlers may write after its last line.
    atexit.register(_flush_open_files)
    try:
        runpy.run_path(script, run_name="__main__")
    finally:
        _flush_open_files()


def _flush_open_files() -> None:
    """The garbage collector may close a file's descriptor before its buffer, which loses what was written."""
    for file in gc.get_objects():
        if type(file) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError):
                file.flush()


def _audit(event: str, arguments: Any) -> None:
    if event in NETWORK_EVENTS:
        _network_use.add(event)
    elif event == "open" and len(read_files) < READ_FILES_MAX:
        path, _, flags = arguments
        if not isinstance(path, int) and flags & os.O_ACCMODE == os.O_RDONLY:
            with suppress(OSError):
                read_files.add(os.path.abspath(os.fsdecode(path)))


def _reason(error: Exception, folder: Path) -> str:
    if isinstance(error, ScriptError | ProgramError):
        return str(error)
    return f"The script failed: {describe_failure(error, folder)}{_advice(error)}"


def _advice(error: Exception) -> str:
    """The cause and fix of an error that the script's author would not get outside Lepton."""
    inputs = "Read data from lepton.data_path(), and give other files, such as pretrained weights, with --file."
    if (limit_mib := exceeded_limit_mib(error)) is not None:
        return f". The allocation exceeds the memory limit of {limit_mib} MiB."
    # Inside a generator, Python turns a StopIteration into the cause of a RuntimeError.
    if round_limit.has_ended_round() and any(isinstance(one, StopIteration) for one in (error, error.__cause__)):
        return (
            ". The job's time limit ended lepton.batches early. Read its batches with a `for` loop instead of next(), "
            "and give each phase its own loader. Or remove steps_min from [recipe.time_limit]."
        )
    if is_offline_error(error) or (_network_use and isinstance(error, OSError | RuntimeError)):
        return f". A script has no network. {inputs}"
    if isinstance(error, FileNotFoundError) and os.environ[DATA_VARIABLE] not in str(error):
        return f". A script does not run in your working directory. {inputs}"
    return ""


if __name__ == "__main__":
    main()
