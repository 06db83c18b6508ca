"""Discovery with malformed announcements. Zeroconf gets no sockets: the packet goes straight to its record manager."""

import struct

import pytest
from zeroconf import DNSIncoming
from zeroconf.asyncio import AsyncZeroconf

from node.edge import discovery

SERVICE = (b"_lepton", b"_tcp", b"local")
PTR, TXT = 12, 16


def name(*labels):
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def record(owner, kind, content):
    return owner + struct.pack(">HHIH", kind, 1, 4500, len(content)) + content


@pytest.mark.parametrize(
    "labels",
    [
        (b"bell\x07", *SERVICE),
        (b"a" * 60, b"b" * 60, *SERVICE),
        (b"\xff" * 60, *SERVICE),
        (b"other", b"_http", b"_tcp", b"local"),
        (b"example", b"org"),
        (b"\xff" * 60, b"_sub", *SERVICE),
    ],
    ids=["control character", "too long", "not UTF-8", "other service", "not local", "long subtype"],
)
async def test_a_malformed_name_is_skipped(labels, monkeypatch):
    good = name(b"north", *SERVICE)
    records = [record(name(*SERVICE), PTR, name(*labels)), record(name(*SERVICE), PTR, good)]
    records.append(record(good, TXT, b"\x09org=north"))
    monkeypatch.setattr("zeroconf._core.create_sockets", lambda *_arguments, **_options: (None, []))
    zeroconf = AsyncZeroconf()
    packet = struct.pack(">6H", 0, 0x8400, 0, len(records), 0, 0) + b"".join(records)
    zeroconf.zeroconf.record_manager.async_updates_from_response(DNSIncoming(packet))
    monkeypatch.setattr(discovery, "_open_zeroconf", lambda _interfaces: zeroconf)
    monkeypatch.setattr(discovery, "RESPONSE_TIMEOUT_MS", 1)

    assert await discovery.discover_peers(0.05, ()) == [{"org": "north"}]
