"""Scores a data set in the vault for the HTTP API. The result has rows, so only admins get it."""

import asyncio
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder, read_settings
from node.app.folder.vaults import latest_record
from node.base.environment import child_environment
from node.base.threads import run_in_thread
from node.web.permissions import without_paths
from node.web.staging import StagingDirectory

CSV_BYTES_MAX: Final = 32 << 20
"""Half of what the client accepts in a reply, which leaves room for JSON's escapes."""
_CREDENTIALS: Final = "CREDENTIALS_DIRECTORY"
"""Where systemd keeps the passphrase, which the command needs for the vault."""


async def score(
    request: Request, member: Member, model: str, data_set: str, keep: Sequence[str] = (), threshold: str | None = None
) -> dict[str, Any]:
    """Predict in a subprocess, because the daemon must neither load PyTorch nor run out of memory."""
    folder = Folder(request.app.state.folder)
    org = read_settings(folder.root).org_id
    data = data_set if "/" in data_set else f"{org}/{data_set}"
    if await run_in_thread(lambda: latest_record(folder, org, data)) is None:
        raise InvalidArgument(f"the vault has no data set {data}")
    await member.models.file(model)
    # The command's own entries name the server's user, not the person.
    await run_in_thread(lambda: AuditTrail(folder).require("data-exported", data=data, model=model, to="HTTP API"))
    options = [f"--dataset={data}"]
    for column in keep:
        options += ["--keep", column]
    if threshold is not None:
        options.append(f"--threshold={threshold}")
    directory = StagingDirectory()
    try:
        out = directory.path / "scores.csv"
        async with request.app.state.exports:
            notes = await _predict(request, directory.path, model, *options, f"--out={out}")
        if out.stat().st_size > CSV_BYTES_MAX:
            raise InvalidArgument(
                f"the scores have more than {CSV_BYTES_MAX:,} bytes. Keep fewer columns, or predict on the server"
            )
        return {"csv": (await run_in_thread(out.read_bytes)).decode(), "notes": notes}
    finally:
        directory.remove()


async def _predict(request: Request, directory: Path, *arguments: str) -> list[str]:
    """Returns the command's notes and warnings. Raises `InvalidArgument` with its error."""
    environment = child_environment()
    if _CREDENTIALS in os.environ:
        environment[_CREDENTIALS] = os.environ[_CREDENTIALS]
    folder = request.app.state.folder.absolute()
    command = (sys.executable, "-P", "-m", "node.cli", "--dir", str(folder), "model", "predict", *arguments)
    # Without a terminal, it cannot ask for a passphrase.
    process = await asyncio.create_subprocess_exec(
        *command, stdin=DEVNULL, stdout=DEVNULL, stderr=PIPE, cwd=directory, env=environment, start_new_session=True
    )
    try:
        _, errors = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    text = without_paths(request, errors.decode(errors="replace").strip())
    if process.returncode:
        raise InvalidArgument(text.removeprefix("lepton: ") or "the prediction was killed, perhaps for lack of memory")
    return [line.removeprefix("note: ") for line in text.splitlines()]
