"""Calls the HTTP API: requests, polling, confirmations, and errors that say what to do. Replies are untrusted."""

import asyncio
import io
import json
import secrets
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import cache, cached_property, partial
from pathlib import Path
from typing import Any, BinaryIO, Final, TypedDict
from urllib.parse import quote

import httpx2
from pydantic import TypeAdapter

from node.api.http import shapes
from node.api.http.methods import KEY_HEADER, PREFIX, QUERY_WAIT_S, http_method, is_read, path_of
from node.api.remote.errors import RemoteError, Unauthorized, exception_of
from node.api.remote.logins import Login
from node.api.remote.older_replies import completed
from node.api.remote.transport import route_advice, transport_for
from node.api.session import Question, run_in_thread
from node.app.operations.arguments import WAIT_S_MAX
from node.base.findings.acceptance import ACCEPTED
from node.base.message_layouts import with_layouts
from node.base.messages import Message, edited
from node.base.text import is_text
from node.edge.rpc import DaemonUnreachable, OutcomeUnknown

REPLY_BYTES_MAX: Final = 64 << 20
CHUNK_BYTES: Final = 1 << 20
POLL_PAUSE_S: Final = 0.05
RETRY_PAUSES_S: Final = (0.2, 1.0, 3.0)
SENDS_MAX: Final = 3
"""How often a call is sent if the server proves that it has not arrived."""
QUESTIONS_MAX: Final = 32
"""A rebuild asks once for each linkage, and for each join that it publishes."""
_TIMEOUT: Final = httpx2.Timeout(WAIT_S_MAX + 80, connect=15)
_POLLS: Final = ("stats.result", "calls.wait")
_CHECK: Final = "The request may have taken effect, so check before you repeat it"


class _Reply(TypedDict, total=False):
    result: Any
    notices: list[str]
    messages: Any
    poll: shapes.Poll
    error: shapes.Error


class _ReplyLost(DaemonUnreachable):
    """The request may have reached the server."""


class Connection:
    """One user's calls to one server. Methods raise what the member's own client would, or `RemoteError`."""

    def __init__(self, login: Login, confirm: Callable[[Question], None], say: Callable[[str], None]) -> None:
        self.login, self._confirm, self._say = login, confirm, say

    async def close(self) -> None:
        """Close the connections. A later call opens another."""
        if (client := self.__dict__.pop("_client", None)) is not None:
            await client.aclose()

    async def call(self, method: str, **arguments: Any) -> Any:
        """Return a method's result, checked against its declared type, with the keys that an older server lacks."""
        if http_method(method).result is bytes:
            await self.download(method, arguments, content := io.BytesIO(), REPLY_BYTES_MAX)
            return content.getvalue()
        reply = await self._complete(method, arguments, None)
        result = completed(http_method(method).result, reply.get("result"))
        self.parse(http_method(method).result, result)
        return result

    async def download(self, method: str, arguments: Mapping[str, Any], file: BinaryIO, bytes_max: int) -> None:
        """Write the reply of a method that returns a file."""
        await self._complete(method, arguments, (file, bytes_max))

    async def upload(self, content: Path | bytes, name: str = "file") -> str:
        """Upload a file, and return the value that stands for it in one call."""
        with io.BytesIO(content) if isinstance(content, bytes) else content.open("rb") as file:
            size = file.seek(0, io.SEEK_END)
            headers = {"Content-Type": "application/octet-stream", "Content-Length": str(size)}
            # A second copy does no harm: it expires unused.
            reply = await _retried(
                lambda: self._post(
                    f"{PREFIX}/uploads/{quote(name, safe='')}", None, content=_chunks(file), headers=headers
                )
            )
        return str(self.parse(str, self._without_error(reply).get("result")))

    def parse(self, shape: Any, value: Any) -> Any:
        """Convert a part of a reply to this type."""
        try:
            return _adapter(shape).validate_python(value)
        except ValueError as error:
            raise self._not_understood() from error

    @cached_property
    def _client(self) -> httpx2.AsyncClient:
        return httpx2.AsyncClient(
            # A compressed reply could expand beyond any limit.
            headers={"Authorization": f"Bearer {self.login.token}", "Accept-Encoding": "identity"},
            transport=transport_for(self.login),
            timeout=_TIMEOUT,
            follow_redirects=False,
            trust_env=False,
        )

    async def _complete(self, method: str, arguments: Mapping[str, Any], sink: tuple[BinaryIO, int] | None) -> _Reply:
        if ACCEPTED.get() and "accept" in http_method(method).optional:
            arguments = {**arguments, "accept": sorted(ACCEPTED.get())}
        if "wait_s" in http_method(method).optional:
            # The query's id then arrives at once, and an interruption can name it.
            arguments = {**arguments, "wait_s": 0}
        for _ in range(QUESTIONS_MAX):
            if is_read(method):
                reply = await self._read(method, arguments, sink)
            else:
                reply = await self._change(method, arguments)
            if "error" not in reply or "question" not in (error := reply["error"]):
                return self._without_error(reply)
            self._confirm(self.parse(Question, error["question"]))
            arguments = {**arguments, "confirmed": error.get("digest")}
        raise RemoteError("the question changed after every confirmation, so nothing was done; try again later")

    async def _read(self, method: str, arguments: Mapping[str, Any], sink: tuple[BinaryIO, int] | None) -> _Reply:
        """Complete a call that is safe to repeat."""
        for _ in range(SENDS_MAX):
            reply = await _retried(partial(self._post, path_of(method), sink, json=arguments))
            if "poll" not in reply:
                return reply
            reply = await self._follow(reply, sink)
            if not _is_unknown_call(reply):
                return reply
        raise DaemonUnreachable(f"the replies from {self.login.url} keep getting lost. Try again, or tell its admin")

    async def _change(self, method: str, arguments: Mapping[str, Any]) -> _Reply:
        """Complete a call that must not take effect twice."""
        reply = await self._deliver(method, arguments)
        if "poll" not in reply:
            return reply
        try:
            reply = await self._follow(reply, None)
        except DaemonUnreachable as failure:
            raise OutcomeUnknown(str(failure)) from failure
        if _is_unknown_call(reply):
            raise OutcomeUnknown(f"{self.login.url} no longer knows the call, and may have restarted. {_CHECK}")
        return reply

    async def _deliver(self, method: str, arguments: Mapping[str, Any]) -> _Reply:
        """Return a call's first reply. If that is lost, ask for it by the call's key.

        Sending the call again at once would repeat it at a server that has restarted.
        """
        key = secrets.token_urlsafe(16)
        # The monotonic clock stops while a laptop sleeps, and the other one can be set back.
        sent_s, sent_at = time.monotonic(), time.time()
        ask = partial(self._post, path_of("calls.wait"), None, json={"call": key})
        lost: _ReplyLost | None = None
        for _ in range(SENDS_MAX):
            try:
                return await self._post(path_of(method), None, json=arguments, headers={KEY_HEADER: key})
            except _ReplyLost as error:
                lost = error
            try:
                reply = await _retried(ask, was_connected=True)
            except DaemonUnreachable, RemoteError:
                break
            if "error" in reply and reply["error"]["type"] in ("Unauthorized", "TooManyRequests"):
                # This may be the refusal of the question, and not of the call.
                break
            if not _is_unknown_call(reply):
                return reply
            age_s = max(time.monotonic() - sent_s, time.time() - sent_at)
            if age_s >= reply["error"].get("remembered_s", 0):
                cause = "The server has no record of the call: it has restarted, or is older than this client"
                raise OutcomeUnknown(f"{lost}. {cause}. {_CHECK}") from lost
        raise OutcomeUnknown(f"{lost}. {_CHECK}") from lost

    async def _follow(self, reply: _Reply, sink: tuple[BinaryIO, int] | None) -> _Reply:
        """Poll until the call has finished."""
        query = ""
        while "poll" in reply:
            poll = reply["poll"]
            query = poll["arguments"].get("query", query)
            reply = await self._poll(poll, query[:8], sink)
            if query and poll["method"] == "calls.wait" and _is_unknown_call(reply):
                # The ledger still has the query.
                reply = {"poll": {"method": "stats.result", "arguments": {"query": query}}}
        return reply

    async def _poll(self, poll: shapes.Poll, query: str, sink: tuple[BinaryIO, int] | None) -> _Reply:
        if poll["method"] not in _POLLS:
            raise self._not_understood()
        arguments: dict[str, Any] = dict(poll["arguments"])
        if poll["method"] == "stats.result":
            arguments["wait_s"] = QUERY_WAIT_S
        later = Message.of("The query continues. To get its result, run: {lepton stats show} {query}", query=query)
        try:
            await asyncio.sleep(POLL_PAUSE_S)
            return await _retried(
                partial(self._post, path_of(poll["method"]), sink, json=arguments), was_connected=True
            )
        except asyncio.CancelledError:
            self._say(
                Message.of("{later}. To end it, run: {lepton stats cancel} {query}", later=later, query=query)
                if query
                else "The server continues."
            )
            raise
        except DaemonUnreachable as failure:
            advice = later if query else "The server continues, so check the result before you try again"
            raise DaemonUnreachable(f"lost the connection to {self.login.url}. {advice}") from failure

    async def _post(self, path: str, sink: tuple[BinaryIO, int] | None, **request: Any) -> _Reply:
        """Send one request. A successful reply goes to `sink`, if there is one."""
        body = io.BytesIO()
        try:
            async with self._client.stream("POST", self.login.url + path, **request) as response:
                if sink is not None and response.status_code == httpx2.codes.OK:
                    # A proxy's sign-in page has this status too.
                    if "attachment" not in response.headers.get("Content-Disposition", ""):
                        raise self._not_lepton(response)
                    await self._receive(response, *sink)
                    return {}
                await self._receive(response, body, REPLY_BYTES_MAX)
        except (httpx2.TransportError, httpx2.InvalidURL) as error:
            raise self._unreachable(error) from error
        try:
            reply: _Reply = _adapter(_Reply).validate_python(json.loads(body.getvalue()))
        except ValueError, RecursionError:
            reply = {}
        if response.is_redirect or not reply.keys() & ({"result", "poll"} if response.is_success else {"error"}):
            raise self._not_lepton(response)
        reply = with_layouts(reply, reply.get("messages"))
        for notice in reply.get("notices", ()):
            self._say(edited(notice, _printable))
        return reply

    async def _receive(self, response: httpx2.Response, file: BinaryIO, bytes_max: int) -> None:
        file.seek(0)
        file.truncate()
        async for chunk in response.aiter_raw():
            if file.tell() + len(chunk) > bytes_max:
                raise RemoteError(f"the reply from {self.login.url} exceeds the limit of {bytes_max >> 20} MiB")
            file.write(chunk)

    def _without_error(self, reply: _Reply) -> _Reply:
        if "error" not in reply:
            return reply
        error, url = reply["error"], self.login.url
        error["message"] = edited(error["message"], _printable)
        if error["type"] == "Unauthorized":
            raise Unauthorized(
                Message.of(
                    "{url} refused the token: it is wrong, expired or revoked, or is from a dashboard link. Ask an "
                    "admin for a new one (`{lepton user add elsewhere} --token`), and run `lepton login {url}`; if "
                    "LEPTON_TOKEN is set, it is used instead",
                    url=url,
                )
            )
        if error["type"] == "NotFound":
            raise RemoteError(f"{error['message']} The server may have an older version of Lepton than this client.")
        try:
            exception = exception_of(error)
        except ValueError as cause:
            raise self._not_understood() from cause
        raise exception

    def _not_understood(self) -> RemoteError:
        return RemoteError(f"cannot understand the reply from {self.login.url}; use the server's version of Lepton")

    def _not_lepton(self, response: httpx2.Response) -> DaemonUnreachable | RemoteError:
        code = response.status_code
        reply = f"{self.login.url} replied with HTTP status {code}"
        if response.is_redirect:
            target = _printable(response.headers.get("Location", "")[:200].partition("?")[0])
            return RemoteError(
                f"{reply}, a redirect to {target!r}. A token never follows a redirect: use the final address, or ask "
                f"an admin to exempt {PREFIX} from the proxy's sign-in"
            )
        if code in (502, 503, 504):
            return _ReplyLost(f"{reply}: its proxy cannot reach Lepton, or got no reply in time")
        if code == httpx2.codes.CONTENT_TOO_LARGE:
            return RemoteError(f"{reply}: the upload is too large for its proxy. Ask an admin to raise the limit")
        return RemoteError(
            f"{reply}, but not as Lepton's API does. Check the address, including its path. The reply may be from a "
            "proxy, or from another server"
        )

    def _unreachable(self, error: Exception) -> DaemonUnreachable | RemoteError:
        url, reason = self.login.url, _printable(str(error)) or type(error).__name__
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, ssl.SSLCertVerificationError):
            cause = cause.__cause__ or cause.__context__
        if cause is not None:
            return RemoteError(
                f"cannot verify the certificate of {url}: {reason}. For a private certificate authority, run "
                f"`lepton login {url} --ca-file FILE`, or set LEPTON_CA_FILE"
            )
        if isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout | httpx2.ProxyError | httpx2.InvalidURL):
            return DaemonUnreachable(f"cannot connect to {url}: {reason}. {route_advice(url)}")
        return _ReplyLost(f"lost the connection to {url}: {reason}")


async def _retried(send: Callable[[], Awaitable[_Reply]], *, was_connected: bool = False) -> _Reply:
    """Send a request that is safe to repeat. An address that has never answered is not tried again."""
    for pause_s in RETRY_PAUSES_S:
        try:
            return await send()
        except _ReplyLost:
            was_connected = True
        except DaemonUnreachable:
            if not was_connected:
                raise
        await asyncio.sleep(pause_s)
    try:
        return await send()
    except _ReplyLost as error:
        raise DaemonUnreachable(f"{error}. Try again, or tell its admin") from error


def _is_unknown_call(reply: _Reply) -> bool:
    """Whether this reply to `calls.wait` says that the server has no such call."""
    return "error" in reply and reply["error"]["type"] == "NotFound"


@cache
def _adapter(shape: Any) -> TypeAdapter[Any]:
    return TypeAdapter(shape)


async def _chunks(file: BinaryIO) -> AsyncIterator[bytes]:
    file.seek(0)
    while chunk := await run_in_thread(lambda: file.read(CHUNK_BYTES)):
        yield chunk


def _printable(text: str) -> str:
    """Python prints warnings and exceptions as they are, so they must not have terminal control codes."""
    return "".join(char if is_text(char, 1, lines=True) else "\N{REPLACEMENT CHARACTER}" for char in text[:100_000])
