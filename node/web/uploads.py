"""Stores uploaded files until the action that uses them has finished, and predictions until they expire.

Uploads are readable only by the daemon's user. They are kept outside the member's folder, because a file inside it
would be used in place, unencrypted.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response

from node.api import InvalidArgument, NotAccepted, OutcomeUnknown
from node.app.operations.arguments import UPLOADS_MAX
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.edge.rpc.actor import caller
from node.web.i18n import Translations, language_of
from node.web.permissions import User
from node.web.sessions import keeps_rights
from node.web.staging import StagingDirectory

PENDING_MAX = UPLOADS_MAX
"""The limit on one user's uploads that await their action. Beyond it, that user's oldest is deleted."""
RECEIVING_MAX = 4
"""The limit on one user's concurrent uploads."""
USER_SHARE, TOTAL_SHARE = RECEIVING_MAX, 3 * RECEIVING_MAX
"""The space for one user's uploads, and for everyone's, in multiples of the largest file."""
KEPT_S = 3_600.0
"""How long an upload is kept without confirmation."""
DAY_S = 86_400.0
IDLE_S = 60.0
"""An upload is aborted if nothing arrives for this long."""
NAME_BYTES_MAX = 255


class UploadFailed(ExplainedError):
    """An upload was not stored; `status` is the HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


@dataclass(slots=True)
class _Upload:
    user: str
    directory: StagingDirectory
    path: Path
    size: int = 0
    expiry: asyncio.TimerHandle | None = None
    """None while it is being received."""
    made_for: User | None = None
    """For a result, its user with the rights that it needed. A result is never the input of an action."""


class Uploads:
    """The uploads of one dashboard. Each belongs to the user who sent it."""

    def __init__(self, bytes_max: int) -> None:
        """`bytes_max` limits the size of each file."""
        self._bytes_max = bytes_max
        self._pending: dict[str, _Upload] = {}
        self._charged: Counter[str] = Counter()

    async def upload(self, request: Request) -> Response:
        """The endpoint `/uploads/NAME`: stores the raw request body and responds with its token, or with an error."""
        try:
            return PlainTextResponse(await self.store(request))
        except UploadFailed as error:
            return PlainTextResponse(Translations(language_of(request)).message(str(error)), error.status)

    async def name_of(self, request: Request) -> Response:
        """The endpoint `/uploaded/TOKEN`: the name of the user's upload, or nothing if that is gone."""
        upload = self._usable(request.path_params["token"])
        return PlainTextResponse("" if upload is None else upload.path.name)

    async def store(self, request: Request) -> str:
        """Keep the request's body and return its token. Raises `UploadFailed`, and then nothing remains."""
        name, user, token = request.path_params["name"], caller().name, secrets.token_urlsafe(16)
        if name in (".", "..") or "\0" in name or len(name.encode()) > NAME_BYTES_MAX:
            raise UploadFailed(400, Message.of("This file name cannot be used. Rename the file."))
        if sum(upload.user == user and upload.expiry is None for upload in self._pending.values()) >= RECEIVING_MAX:
            raise UploadFailed(429, Message.of("Upload at most {count} files at a time.", count=RECEIVING_MAX))
        # The HTTP server has verified that this header is a number.
        self._require_size(int(request.headers.get("content-length", 0)))
        try:
            with ExitStack() as on_failure:
                # One directory per upload preserves the file name, which the client uses.
                directory = StagingDirectory()
                upload = self._pending[token] = _Upload(user, directory, directory.path / name)
                on_failure.callback(self.remove, [token])
                await self._receive(request, upload)
                on_failure.pop_all()
        except (ClientDisconnect, TimeoutError) as error:
            raise UploadFailed(408, Message.of("The upload was interrupted. Try again.")) from error
        except OSError as error:
            message = Message.of("The file cannot be stored in the temporary directory: {why}.", why=error.strerror)
            raise UploadFailed(507, message) from error
        upload.expiry = self._expiry(token)
        self.remove(self._received(user)[:-PENDING_MAX])
        return token

    def path(self, token: str) -> Path:
        """The file with this token, which is kept for another `KEPT_S`. Raises `InvalidArgument` if it is gone."""
        upload = self._usable(token)
        if upload is None or upload.expiry is None:
            raise InvalidArgument("the upload has expired; choose the file again")
        upload.expiry.cancel()
        upload.expiry = self._expiry(token)
        return upload.path

    def token_of(self, path: Path) -> str:
        """The inverse of `path`. Empty if the file is gone."""
        return next((token for token, upload in self._pending.items() if upload.path == path), "")

    def keep_result(self, user: User, directory: StagingDirectory, name: str) -> str:
        """Take over a directory with one file, which counts as an upload of the user. Raises `UploadFailed`."""
        path = directory.path / name
        size = path.stat().st_size
        self._require_size(size)
        self._make_room(user.name, size)
        token = secrets.token_urlsafe(16)
        self._pending[token] = _Upload(user.name, directory, path, size, self._expiry(token), user)
        self.remove(self._received(user.name)[:-PENDING_MAX])
        return token

    def result(self, user: User, token: str) -> Path:
        """The user's result with this token. Raises `InvalidArgument` if it is gone, or the user has lost a right."""
        kept = self._pending.get(token)
        if kept is None or kept.made_for is None or kept.user != user.name or not keeps_rights(kept.made_for, user):
            raise InvalidArgument("These predictions are no longer available. Predict again.")
        return kept.path

    @contextmanager
    def charging(self, tokens: Iterable[str]) -> Iterator[None]:
        """Count files that an action copies for good against the user's share for a day. Raises `UploadFailed`."""
        charge = Counter({caller().name: sum(self._pending[token].size for token in tokens)})
        if (self._charged + charge)[caller().name] > USER_SHARE * self._bytes_max:
            limit = f"{USER_SHARE * self._bytes_max:,} bytes"
            raise UploadFailed(429, f"Your proposals of one day may have files of at most {limit}. Try again tomorrow.")
        self._charged += charge
        try:
            yield
        except BaseException as error:
            # The ledger's refusal comes after the files are stored.
            if not isinstance(error, NotAccepted | OutcomeUnknown):
                self._charged -= charge
                charge = Counter()
            raise
        finally:
            if charge.total():
                asyncio.get_running_loop().call_later(DAY_S, self._charged.subtract, charge)

    def remove(self, tokens: Iterable[str]) -> None:
        """Delete the current user's files with these tokens."""
        for token in tokens:
            if token in self._pending and self._pending[token].user == caller().name:
                self._delete(token)

    def close(self) -> None:
        """Delete all files."""
        for token in list(self._pending):
            self._delete(token)

    def _usable(self, token: str) -> _Upload | None:
        upload = self._pending.get(token)
        return upload if upload is not None and upload.user == caller().name and upload.made_for is None else None

    def _delete(self, token: str) -> None:
        upload = self._pending.pop(token)
        if upload.expiry is not None:
            upload.expiry.cancel()
        upload.directory.close()

    async def _receive(self, request: Request, upload: _Upload) -> None:
        chunks = request.stream()
        async with await anyio.open_file(upload.path, "xb") as file:
            while True:
                async with asyncio.timeout(IDLE_S):
                    chunk = await anext(chunks, None)
                if chunk is None:
                    return
                upload.size += len(chunk)
                self._require_size(upload.size)
                self._make_room(upload.user)
                await file.write(chunk)

    def _require_size(self, size: int) -> None:
        if size > self._bytes_max:
            raise UploadFailed(
                413,
                Message.of(
                    "The file is larger than {limit:,} bytes. "
                    "The operator can raise upload_bytes under [web] in node.toml.",
                    limit=self._bytes_max,
                ),
            )

    def _make_room(self, user: str, added_bytes: int = 0) -> None:
        """Delete the user's oldest uploads beyond its share, but never those of others."""
        share = USER_SHARE * self._bytes_max - added_bytes
        while sum(each.size for each in self._pending.values() if each.user == user) > share:
            self._delete(self._received(user)[0])
        if sum(each.size for each in self._pending.values()) + added_bytes > TOTAL_SHARE * self._bytes_max:
            raise UploadFailed(507, Message.of("The space for uploads is in use. Try again later."))

    def _received(self, user: str) -> list[str]:
        """The tokens of the user's complete uploads, oldest first."""
        return [token for token, upload in self._pending.items() if upload.user == user and upload.expiry is not None]

    def _expiry(self, token: str) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(KEPT_S, self._delete, token)
