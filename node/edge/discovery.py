"""Discovers other organisations on the local network, and announces this one, with zeroconf (multicast DNS).

Announcements are untrusted: this module bounds their size, and the caller validates them.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from zeroconf import DNSQuestionType, Error, InterfaceChoice, IPVersion, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

SERVICE = "_lepton._tcp.local."
ANNOUNCEMENTS_MAX = 256
LABEL_BYTES_MAX = 63
RESPONSE_TIMEOUT_MS = 1_000
QUESTIONS = DNSQuestionType.QM
"""Request multicast responses. A unicast response would reach only one of the processes that share the port."""

Announcement = Mapping[str, str]
"""TXT records. Each key and value together have at most 255 bytes."""


class Announcer:
    """Publishes one announcement on the interfaces with these IPv4 addresses, or on all."""

    def __init__(self, name: str, interfaces: Sequence[str]) -> None:
        """`name` distinguishes this organisation from others."""
        self._name = f"{name}.{SERVICE}"
        self._zeroconf = _open_zeroconf(interfaces)
        self._published: Announcement | None = None

    async def show(self, announcement: Announcement) -> None:
        """Publish or update the announcement. Raises `OSError`."""
        if announcement == self._published:
            return
        info = AsyncServiceInfo(SERVICE, self._name, port=1, server=self._name, properties=dict(announcement))
        try:
            if self._published is None:
                await (await self._zeroconf.async_register_service(info))
            else:
                await (await self._zeroconf.async_update_service(info))
        except Error as error:
            raise OSError(f"zeroconf: {error or type(error).__name__}") from error
        self._published = announcement

    async def close(self) -> None:
        """Withdraw the announcement."""
        await self._zeroconf.async_unregister_all_services()
        await self._zeroconf.async_close()


async def discover_peers(seconds: float, interfaces: Sequence[str]) -> list[Announcement]:
    """Browse for `seconds`, and return at most `ANNOUNCEMENTS_MAX` announcements, sorted by name. Raises `OSError`."""
    names: set[str] = set()

    def changed(zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange) -> None:
        if state_change is ServiceStateChange.Removed:
            names.discard(name)
        elif len(names) < ANNOUNCEMENTS_MAX and _is_valid(name):
            names.add(name)

    zeroconf = _open_zeroconf(interfaces)
    try:
        browser = AsyncServiceBrowser(zeroconf.zeroconf, SERVICE, handlers=[changed], question_type=QUESTIONS)
        await asyncio.sleep(seconds)
        infos = [AsyncServiceInfo(SERVICE, name) for name in sorted(names)]
        await asyncio.gather(*(info.async_request(zeroconf.zeroconf, RESPONSE_TIMEOUT_MS, QUESTIONS) for info in infos))
        await browser.async_cancel()
    finally:
        await zeroconf.async_close()
    return [_txt_records(info) for info in infos]


def _is_valid(name: str) -> bool:
    """Whether zeroconf can ask for this name. It receives names that it refuses to send."""
    try:
        AsyncServiceInfo(SERVICE, name)
    except Error:
        return False
    # Invalid UTF-8 was decoded to replacement characters, which take more bytes.
    return all(len(label.encode()) <= LABEL_BYTES_MAX for label in name.split("."))


def _open_zeroconf(interfaces: Sequence[str]) -> AsyncZeroconf:
    return AsyncZeroconf(interfaces=list(interfaces) or InterfaceChoice.All, ip_version=IPVersion.V4Only)


def _txt_records(info: AsyncServiceInfo) -> Announcement:
    """The announcement's records that are valid UTF-8."""
    records = {}
    for name, value in info.properties.items():
        with suppress(UnicodeDecodeError):
            records[name.decode()] = (value or b"").decode()
    return records
