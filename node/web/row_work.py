"""Runs work that reads rows in a subprocess, because the daemon must neither load PyTorch nor run out of memory.

`row_worker.py` has the functions. A request and its reply are JSON documents, on standard input and in a file.
"""

import asyncio
import json
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import structlog
from starlette.requests import Request

from node.api import InvalidArgument
from node.base.environment import child_environment
from node.base.message_layouts import with_layouts
from node.base.sandbox import background
from node.base.threads import run_in_thread
from node.edge.rpc.actor import caller
from node.web.permissions import without_paths
from node.web.staging import StagingDirectory

log = structlog.get_logger()

WORK_S_MAX: Final = 3_600
_LOGGED_CHARACTERS_MAX: Final = 4_000
_CREDENTIALS: Final = "CREDENTIALS_DIRECTORY"
"""Where systemd keeps the passphrase, which the worker needs for the vault."""


async def run_worker(request: Request, function: str, **arguments: Any) -> dict[str, Any]:
    """Call a function of the worker for the request's user. Its result also has the client's `notes`.

    Only one worker runs at a time. Raises `InvalidArgument` with the function's error.
    """
    folder = request.app.state.folder.absolute()
    call = {"folder": folder, "actor": asdict(caller()), "function": function, "arguments": arguments}
    async with request.app.state.row_work:
        with closing(StagingDirectory()) as directory:
            file = directory.path / "reply.json"
            await _run(json.dumps(call, default=os.fspath).encode(), file)
            document, layouts = await run_in_thread(lambda: json.loads(file.read_bytes()))
    reply: dict[str, Any] = with_layouts(document, layouts)
    if "error" in reply:
        raise InvalidArgument(without_paths(request, reply["error"]))
    return {**reply, "notes": [without_paths(request, note) for note in reply["notes"]]}


async def _run(call: bytes, reply: Path) -> None:
    environment = child_environment()
    if _CREDENTIALS in os.environ:
        environment[_CREDENTIALS] = os.environ[_CREDENTIALS]
    command = background.command("node.web.row_worker", str(reply))
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=DEVNULL, stderr=PIPE, cwd=reply.parent, env=environment, start_new_session=True
    )
    try:
        async with asyncio.timeout(WORK_S_MAX):
            _, errors = await process.communicate(call)
    except TimeoutError as error:
        raise InvalidArgument("This took longer than an hour. Use a smaller file, or the command line.") from error
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if process.returncode:
        output = errors.decode(errors="replace")[-_LOGGED_CHARACTERS_MAX:]
        log.error("dashboard worker failed", status=process.returncode, output=output)
        raise InvalidArgument("The work was aborted, perhaps for lack of memory. See the daemon's log for details.")
