"""Finds other organisations on the local network by zeroconf (multicast DNS), and shows this one to them.

Everything that is found comes from strangers: it is bounded here, and judged by whoever uses it.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from zeroconf import DNSQuestionType, Error, InterfaceChoice, IPVersion, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

SERVICE = "_lepton._tcp.local."
FOUND_MAX = 256
LABEL_BYTES_MAX = 63
ANSWER_MS = 1_000
QUESTIONS = DNSQuestionType.QM
"""Answers come by multicast. One to this machine alone would reach only one of the programs that share the port."""

Announcement = Mapping[str, str]
"""Short texts by name; one with its name has at most 255 bytes."""


class Announcer:
    """Shows one announcement on the interfaces with these IPv4 addresses, or on all."""

    def __init__(self, name: str, interfaces: Sequence[str]) -> None:
        """`name` tells this organisation from others."""
        self._name = f"{name}.{SERVICE}"
        self._zeroconf = _opened(interfaces)
        self._shown: Announcement | None = None

    async def show(self, announcement: Announcement) -> None:
        """Show this from now on. Raises `OSError`."""
        if announcement == self._shown:
            return
        info = AsyncServiceInfo(SERVICE, self._name, port=1, server=self._name, properties=dict(announcement))
        try:
            if self._shown is None:
                await (await self._zeroconf.async_register_service(info))
            else:
                await (await self._zeroconf.async_update_service(info))
        except Error as error:
            raise OSError(f"zeroconf: {error or type(error).__name__}") from error
        self._shown = announcement

    async def close(self) -> None:
        """Tell the others that this organisation is gone."""
        await self._zeroconf.async_unregister_all_services()
        await self._zeroconf.async_close()


async def look_around(seconds: float, interfaces: Sequence[str]) -> list[Announcement]:
    """What others announce now, at most `FOUND_MAX`, sorted by their names. Raises `OSError`."""
    names: set[str] = set()

    def changed(zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange) -> None:
        if state_change is ServiceStateChange.Removed:
            names.discard(name)
        elif len(names) < FOUND_MAX and _is_valid(name):
            names.add(name)

    zeroconf = _opened(interfaces)
    try:
        browser = AsyncServiceBrowser(zeroconf.zeroconf, SERVICE, handlers=[changed], question_type=QUESTIONS)
        await asyncio.sleep(seconds)
        infos = [AsyncServiceInfo(SERVICE, name) for name in sorted(names)]
        await asyncio.gather(*(info.async_request(zeroconf.zeroconf, ANSWER_MS, QUESTIONS) for info in infos))
        await browser.async_cancel()
    finally:
        await zeroconf.async_close()
    return [_texts(info) for info in infos]


def _is_valid(name: str) -> bool:
    """Whether zeroconf can ask for this name. It receives names that it refuses to send."""
    try:
        AsyncServiceInfo(SERVICE, name)
    except Error:
        return False
    # Invalid UTF-8 was decoded to replacement characters, which take more bytes.
    return all(len(label.encode()) <= LABEL_BYTES_MAX for label in name.split("."))


def _opened(interfaces: Sequence[str]) -> AsyncZeroconf:
    return AsyncZeroconf(interfaces=list(interfaces) or InterfaceChoice.All, ip_version=IPVersion.V4Only)


def _texts(info: AsyncServiceInfo) -> Announcement:
    """What of the announcement is text."""
    found = {}
    for name, value in info.properties.items():
        with suppress(UnicodeDecodeError):
            found[name.decode()] = (value or b"").decode()
    return found
