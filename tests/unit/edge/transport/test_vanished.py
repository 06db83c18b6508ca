"""Peers that are hard to reach: one whose machine vanishes, and one whose name only the system can resolve."""

import asyncio

import pytest


class Wire:
    """Carries bytes between a port and whoever dials it, until the machine behind it vanishes."""

    def __init__(self, target: int) -> None:
        self._target = target
        self._writers: list[asyncio.StreamWriter] = []
        self.has_vanished = False

    async def __aenter__(self) -> Wire:
        self._server = await asyncio.start_server(self._carry_both, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for writer in self._writers:
            writer.close()

    async def _carry_both(self, near: asyncio.StreamReader, to_near: asyncio.StreamWriter) -> None:
        far, to_far = await asyncio.open_connection("127.0.0.1", self._target)
        self._writers += [to_near, to_far]
        await asyncio.gather(self._carry(near, to_far), self._carry(far, to_near))

    async def _carry(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        while piece := await source.read(1 << 16):
            if not self.has_vanished:
                target.write(piece)


@pytest.mark.tier("ci")
async def test_a_peer_whose_machine_vanished_is_noticed_within_seconds_at_both_ends(parties):
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)
    async with Wire(b.transport.bound_port) as wire:
        a.members.where[b.org] = (f"127.0.0.1:{wire.port}",)
        a.transport.recheck()
        await a.linked(b)
        await b.linked(a)

        wire.has_vanished = True

        # Within the time-out of `until`; by gRPC's own settings it takes a minute.
        await a.heard.until(lambda: a.heard.links[-1] == (b.org, False))
        await b.heard.until(lambda: b.heard.links[-1] == (a.org, False))


async def test_a_name_is_resolved_as_the_system_does_it(parties):
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)

    # The system takes it for 127.0.0.1. No DNS server knows it, and no hosts file.
    a.members.where[b.org] = (f"127.1:{b.transport.bound_port}",)
    a.transport.recheck()

    await a.linked(b)
