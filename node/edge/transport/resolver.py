"""Resolves host names with the system's resolver, so that a slow name server delays only those who wait for it."""

import asyncio
import contextlib
import socket
import threading
import time
from dataclasses import dataclass
from math import inf

from node.base.ports import LinkError
from node.edge.transport.limits import DNS_CACHE_FACTOR, DNS_CACHE_S_MAX, DNS_TIMEOUT_S


@dataclass(slots=True)
class _Lookup:
    result: asyncio.Future[tuple[str, ...] | str]
    """The IP addresses, or the reason for the failure."""
    expires_s: float = inf


class Resolver:
    """Runs at most one lookup per name, each on a thread of its own. Use it on one event loop.

    The event loop's own resolver has a few shared threads, which two peers with unresponsive name servers could occupy.
    Results are cached in proportion to the time that they took: a peer's second connection does not wait for a slow
    name server again, and with a fast one, a changed address is seen at once.
    """

    def __init__(self) -> None:
        self._lookups: dict[str, _Lookup] = {}

    async def resolve(self, host: str) -> tuple[str, ...]:
        """The IP addresses of a host, best first. Raises `LinkError`."""
        now_s = time.monotonic()
        self._lookups = {name: lookup for name, lookup in self._lookups.items() if lookup.expires_s > now_s}
        if host not in self._lookups:
            self._lookups[host] = _start(host)
        result = self._lookups[host].result
        # Unlike a timeout around the future, this does not cancel it for the other callers.
        await asyncio.wait([result], timeout=DNS_TIMEOUT_S)
        addresses = result.result() if result.done() else f"no answer within {DNS_TIMEOUT_S:g} s"
        if isinstance(addresses, str):
            raise LinkError(f"DNS lookup of {host} failed ({addresses})")
        return addresses


def _start(host: str) -> _Lookup:
    loop, began_s = asyncio.get_running_loop(), time.monotonic()
    lookup = _Lookup(loop.create_future())

    def deliver(result: tuple[str, ...] | str) -> None:
        now_s = time.monotonic()
        cached_s = 0 if isinstance(result, str) else min(DNS_CACHE_FACTOR * (now_s - began_s), DNS_CACHE_S_MAX)
        lookup.expires_s = now_s + cached_s
        lookup.result.set_result(result)

    def run() -> None:
        result = _look_up(host)
        # The event loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(deliver, result)

    threading.Thread(target=run, name="resolver", daemon=True).start()
    return lookup


def _look_up(host: str) -> tuple[str, ...] | str:
    try:
        entries = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        return error.strerror or str(error)
    except ValueError:
        return "not a valid name for host:port"
    return tuple(dict.fromkeys(_ip_of(entry[4]) for entry in entries))


def _ip_of(address: tuple[object, ...]) -> str:
    """A socket address's IP, with the scope id without which a link-local IPv6 address is unreachable."""
    return f"{address[0]}%{address[3]}" if len(address) == 4 and address[3] else str(address[0])
