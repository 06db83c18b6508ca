"""Records sign-ins, failures, denials and downloads in the audit trail and the daemon's log, and limits failures.

A valid link or token always works: its key cannot be guessed, and blocking an address would let a stranger behind the
same proxy or NAT lock users out. Beyond a limit, failures get status 429 and are only counted.
"""

import asyncio
import logging
import math
import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from ipaddress import IPv6Address, ip_address, ip_network
from urllib.parse import quote

import structlog
from starlette.requests import Request

from node.app.folder.audit_trail import AuditTrail
from node.web.permissions import User
from node.web.sessions import actor_of, is_api, user_of

log = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
"""Records who did what, whatever the daemon's `log_level` is."""

SAFE_METHODS = ("GET", "HEAD")
LOGGED_PATH_MAX = 200
WINDOW_S = 600
ADDRESS_FAILURES_MAX, FAILURES_MAX = 10, 50
"""The failed sign-ins that are recorded in a window: of one address, and of all."""
USER_DENIALS_MAX, DENIALS_MAX = 200, 2_000
TOKEN_WINDOW_S, TOKEN_USES_MAX = 3_600, 10_000
"""A token is sent with every request, so only its first use from an address in this time counts as a sign-in."""

_WITH_PORT = re.compile(r"\[(?P<ipv6>[^\]]+)\](:[0-9]{1,5})?|(?P<ipv4>[0-9.]+):[0-9]{1,5}")


class Quota:
    """Admits a limited number of events for each key, and in total, in a window that the first event opens."""

    def __init__(
        self, key_max: int, total_max: int, window_s: int, on_excess: Callable[[int], None] | None = None
    ) -> None:
        """`on_excess` gets the number of events that a window did not admit, when it ends."""
        self._key_max, self._total_max, self._window_s, self._on_excess = key_max, total_max, window_s, on_excess
        self._admitted: Counter[str] = Counter()
        self._excess = 0
        self._end: asyncio.TimerHandle | None = None

    def admit(self, key: str) -> bool:
        """Count an event. Returns whether it is within the limits."""
        self._end = self._end or asyncio.get_running_loop().call_later(self._window_s, self.end_window)
        if self._admitted[key] >= self._key_max or self._admitted.total() >= self._total_max:
            self._excess += 1
            return False
        self._admitted[key] += 1
        return True

    def remaining_s(self) -> int:
        """The time until the window ends."""
        return 0 if self._end is None else math.ceil(self._end.when() - asyncio.get_running_loop().time())

    def end_window(self) -> None:
        """Report the excess, and forget all events."""
        if self._end is not None:
            self._end.cancel()
        if self._excess and self._on_excess is not None:
            self._on_excess(self._excess)
        self._admitted, self._excess, self._end = Counter(), 0, None


class AccessLog:
    """The records of one dashboard. `has_proxy` says whether requests may come through a reverse proxy."""

    def __init__(self, trail: AuditTrail, *, has_proxy: bool) -> None:
        self._trail = trail
        self._has_proxy = has_proxy
        self._failures = Quota(
            ADDRESS_FAILURES_MAX, FAILURES_MAX, WINDOW_S, partial(self._more, "more-sign-ins-failed")
        )
        self._denials = Quota(USER_DENIALS_MAX, DENIALS_MAX, WINDOW_S, partial(self._more, "more-denied"))
        self._token_uses = Quota(1, TOKEN_USES_MAX, TOKEN_WINDOW_S)
        self._viewed: set[tuple[str, str]] = set()

    async def signed_in(self, request: Request, user: User, method: str, **fields: object) -> None:
        """Record a sign-in with a method such as `link` or `token`."""
        if method == "token" and not self._token_uses.admit(f"{self._client(request)} {user.name}"):
            return
        log.info("dashboard sign-in", user=user.name, read_only=user.read_only)
        fields |= {"method": method, "roles": user.roles, **self._addresses(request)}
        await asyncio.to_thread(self._trail.record, "signed-in", actor=actor_of(request, user), **fields)

    async def signed_out(self, request: Request, user: User) -> None:
        """Record the end of a session."""
        await asyncio.to_thread(self._trail.record, "signed-out", actor=actor_of(request, user))

    async def failed(self, request: Request, method: str, **fields: object) -> int:
        """Record a failed sign-in. Returns 0, or beyond the limit, the seconds after which to retry."""
        if not self._failures.admit(self._client(request)):
            return max(self._failures.remaining_s(), 1)
        fields |= {"method": method, **self._addresses(request)}
        await asyncio.to_thread(self._trail.record, "sign-in-failed", actor=None, **fields)
        return 0

    async def responding(self, request: Request, status: int, *, is_download: bool) -> None:
        """Record a denial or a download before its response starts. Raises `TrailUnwritable` for a download."""
        if (user := user_of(request)) is None:
            return
        fields = {"actor": actor_of(request, user), "action": request.state.action, "path": _path(request)}
        if status == 403 and self._denials.admit(user.name):
            await asyncio.to_thread(self._trail.record, "denied", **fields)
        elif is_download and request.method != "HEAD":
            await asyncio.to_thread(self._trail.require, "downloaded", **fields, **request.state.subject)

    async def viewing_result(self, request: Request, study: str, query: str) -> None:
        """Record a page with a query's result, once a minute while it is live. Raises `TrailUnwritable`."""
        actor = actor_of(request, request.state.user)
        if (key := (actor.name, query)) not in self._viewed:
            fields = {"action": "stats.result", "study": study, "query": query}
            await asyncio.to_thread(self._trail.require, "result-read", actor=actor, **fields)
            self._viewed.add(key)
            asyncio.get_running_loop().call_later(60, self._viewed.discard, key)

    def close(self) -> None:
        """Record the events that have only been counted."""
        for quota in (self._failures, self._denials, self._token_uses):
            quota.end_window()

    def _more(self, event: str, count: int) -> None:
        self._trail.record(event, actor=None, count=count)

    def _addresses(self, request: Request) -> dict[str, str]:
        """The peer's address, and the client's if a proxy names one. Bypassing the proxy, one can forge the second."""
        addresses = {"address": request.client.host if request.client else ""}
        # The proxy appends the last entry. The earlier ones come from the client.
        forwarded = ",".join(request.headers.getlist("x-forwarded-for")).rpartition(",")[2].strip()
        if self._has_proxy:
            with suppress(ValueError):
                addresses["forwarded_for"] = _without_port(forwarded)
        return addresses

    def _client(self, request: Request) -> str:
        """The address to which limits apply. One IPv6 client has a whole /64."""
        *_, address = self._addresses(request).values()
        if ":" not in address:
            return address
        parsed = IPv6Address(address.partition("%")[0])
        return str(parsed.ipv4_mapped or ip_network((parsed, 64), strict=False))


def log_request(request: Request, status: int | None, *, is_download: bool = False) -> None:
    """Log anything but a page view, with the fields that its handler put in `request.state.logged`."""
    user = user_of(request)
    if user is None:
        return
    if status == 403:
        event = "dashboard request denied"
    elif is_download:
        event = "dashboard download"
    # The API reads with POST too.
    elif request.state.logged or (request.method not in SAFE_METHODS and not is_api(request)):
        event = "dashboard action"
    else:
        return
    log.info(event, user=user.name, method=request.method, path=_path(request), status=status, **request.state.logged)


def _without_port(entry: str) -> str:
    """The address in an entry of `X-Forwarded-For`, to which some proxies add the port. Raises `ValueError`."""
    if match := _WITH_PORT.fullmatch(entry):
        entry = match["ipv6"] or match["ipv4"]
    elif entry.count(":") == 8 and "::" not in entry:
        # Only a complete IPv6 address can be told from its port without brackets.
        entry = entry.rpartition(":")[0]
    else:
        # A port of five digits is no part of an address either.
        entry = re.sub(r":[0-9]{5}$", "", entry)
    return str(ip_address(entry.partition("%")[0]))


def _path(request: Request) -> str:
    return quote(request.scope["path"])[:LOGGED_PATH_MAX]
