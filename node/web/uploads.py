"""Stores uploaded files until the action that uses them has finished.

Uploads are readable only by the daemon's user. They are kept outside the member's folder, because a file inside it
would be used in place, unencrypted.
"""

import asyncio
import secrets
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import anyio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response

from node.api import InvalidArgument
from node.web.staging import StagingDirectory

PENDING_MAX = 8
"""The limit on uploads awaiting confirmation. Beyond it, the oldest is deleted."""
KEPT_S = 3_600.0
"""How long an upload is kept without confirmation."""
IDLE_S = 60.0
"""An upload is aborted if nothing arrives for this long."""
NAME_BYTES_MAX = 255


class _TooLarge(Exception):
    """An upload exceeds the size limit."""


@dataclass(slots=True)
class _Upload:
    directory: StagingDirectory
    path: Path
    expiry: asyncio.TimerHandle


class Uploads:
    """The uploads of one dashboard."""

    def __init__(self, bytes_max: int) -> None:
        """`bytes_max` limits the size of each file."""
        self._bytes_max = bytes_max
        self._pending: dict[str, _Upload] = {}

    async def upload(self, request: Request) -> Response:
        """The endpoint `/uploads/NAME`: stores the raw request body and responds with its token, or with an error."""
        name = request.path_params["name"]
        if name in (".", "..") or "\0" in name or len(name.encode()) > NAME_BYTES_MAX:
            return PlainTextResponse("This file name cannot be used. Rename the file.", 400)
        try:
            return PlainTextResponse(await self._store(request, name))
        except _TooLarge:
            return PlainTextResponse(
                f"The file is larger than {self._bytes_max:,} bytes. Raise upload_bytes under [web] in node.toml, "
                "or use the command line.",
                413,
            )
        except (ClientDisconnect, TimeoutError):
            return PlainTextResponse("The upload was interrupted. Try again.", 408)
        except OSError as error:
            return PlainTextResponse(f"The file cannot be stored in the temporary directory: {error.strerror}.", 507)

    def path(self, token: str) -> Path:
        """The file with this token, which is kept for another `KEPT_S`. Raises `InvalidArgument` if it is gone."""
        upload = self._pending.get(token)
        if upload is None:
            raise InvalidArgument("the upload has expired; choose the file again")
        upload.expiry.cancel()
        upload.expiry = self._expiry(token)
        return upload.path

    def remove(self, tokens: Iterable[str]) -> None:
        """Delete the files with these tokens."""
        for token in tokens:
            if (upload := self._pending.pop(token, None)) is not None:
                upload.expiry.cancel()
                upload.directory.remove()

    def close(self) -> None:
        """Delete all files."""
        self.remove(list(self._pending))

    async def _store(self, request: Request, name: str) -> str:
        """Keep the request's body and return its token. Nothing remains if that fails or is cancelled."""
        # The HTTP server has verified that this header is a number.
        if int(request.headers.get("content-length", 0)) > self._bytes_max:
            raise _TooLarge
        # One directory per upload preserves the file name, which the client uses.
        directory, token = StagingDirectory(), secrets.token_urlsafe(16)
        with ExitStack() as on_failure:
            on_failure.callback(directory.remove)
            await self._receive(request, directory.path / name)
            on_failure.pop_all()
        self._pending[token] = _Upload(directory, directory.path / name, self._expiry(token))
        self.remove(list(self._pending)[:-PENDING_MAX])
        return token

    async def _receive(self, request: Request, path: Path) -> None:
        size, chunks = 0, request.stream()
        async with await anyio.open_file(path, "xb") as file:
            while True:
                async with asyncio.timeout(IDLE_S):
                    chunk = await anext(chunks, None)
                if chunk is None:
                    return
                size += len(chunk)
                if size > self._bytes_max:
                    raise _TooLarge
                await file.write(chunk)

    def _expiry(self, token: str) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(KEPT_S, self.remove, [token])
