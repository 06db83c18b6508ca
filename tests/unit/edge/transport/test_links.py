"""Control links over real sockets and real TLS: up, in order, one per pair, and back after a restart."""

import asyncio
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from node.base.types import OrgId

pytestmark = pytest.mark.tier("ci")

A, B, C, D = (OrgId(name) for name in "abcd")


async def failure(party, fits: Callable[[str], bool]) -> str:
    """Why its only peer is not linked, once that fits; after long enough whatever it is."""
    for _ in range(2_000):
        (link,) = party.transport.health().links
        if fits(link.failure or ""):
            break
        await asyncio.sleep(0.01)
    return link.failure or ""


def is_knocked_for(reason: str) -> bool:
    return reason.startswith("cannot connect to")


async def test_four_members_link_up_and_messages_keep_their_order(parties):
    network = await parties.network("a", "b", "c", "d")

    for party in network:
        for peer in network:
            if peer is not party:
                for number in range(50):
                    party.transport.send(peer.org, f"{party.org} {number}".encode())

    for party in network:
        await party.heard.until(lambda party=party: len(party.heard.messages) == 150)
        for peer in network:
            if peer is not party:
                came = [message for org, message in party.heard.messages if org == peer.org]
                assert came == [f"{peer.org} {number}".encode() for number in range(50)]


async def test_a_link_is_reported_up_before_its_first_message(parties):
    # One side dials: of two links that came at once one ends, and what was sent on it may be lost.
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)
    a.members.where[B] = (f"127.0.0.1:{b.transport.bound_port}",)
    await a.linked(b)

    a.transport.send(B, b"x" * 1_000_000)
    await b.heard.until(lambda: bool(b.heard.messages))

    assert b.heard.links[0] == (A, True)
    assert b.heard.messages == [(A, b"x" * 1_000_000)]


async def test_one_side_that_can_dial_is_enough(parties):
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)

    b.members.where[A] = (f"127.0.0.1:{a.transport.bound_port}",)
    await b.linked(a)
    await a.linked(b)
    a.transport.send(B, b"from the dialled side")
    await b.heard.until(lambda: bool(b.heard.messages))

    assert b.heard.messages == [(A, b"from the dialled side")]


async def test_a_peer_that_restarts_is_linked_again(parties):
    a, b = await parties.network("a", "b")
    port = b.transport.bound_port

    await b.transport.close()
    await a.heard.until(lambda: (B, False) in a.heard.links)
    assert a.transport.connected() == frozenset()
    a.transport.send(B, b"to nobody: dropped")
    again = await parties.start("b", listen=f"127.0.0.1:{port}")
    parties.introduce(a, again)
    await a.linked(again)
    await again.linked(a)
    a.transport.send(B, b"hello again")
    await again.heard.until(lambda: bool(again.heard.messages))

    assert again.heard.messages == [(A, b"hello again")]
    assert a.heard.links[:2] == [(B, True), (B, False)]
    assert a.heard.links[-1] == (B, True)


async def test_traffic_is_counted_by_peer_and_purpose(parties):
    a, b = await parties.network("a", "b")
    before = a.transport.traffic(B)

    a.transport.send(B, bytes(10_000))
    await b.heard.until(lambda: bool(b.heard.messages))
    # When the answer is here, the writing that it answers is over and counted.
    b.transport.send(A, b"taken")
    await a.heard.until(lambda: bool(a.heard.messages))

    assert 10_000 <= a.transport.traffic(B).control_sent - before.control_sent < 10_050
    assert b.transport.traffic(A).control_received >= 10_000
    assert a.transport.traffic(C).control_sent == 0


async def test_a_peer_that_is_long_away_is_only_knocked_for_and_linked_when_it_is_back(parties):
    # A failed dial leaks in gRPC's core; a TCP connection that is refused does not.
    a, b = await parties.network("a", "b")
    port = b.transport.bound_port
    await b.transport.close()

    assert (await failure(a, is_knocked_for)).startswith(f"cannot connect to 127.0.0.1:{port}: ")
    again = await parties.start("b", listen=f"127.0.0.1:{port}")
    again.members.accepted[A] = a.members.accepted[A]
    again.transport.recheck()
    await a.linked(again)

    (link,) = a.transport.health().links
    assert (link.connected, link.dialled, link.failure) == (True, True, None)


async def test_a_peer_whose_machine_is_off_is_only_knocked_for_too(parties):
    """What is sent there is lost, so that a try takes as long as a link that has proven itself."""
    a, b = await parties.start("a"), await parties.start("b")
    refusing = f"127.0.0.1:{b.transport.bound_port}"
    await b.transport.close()
    a.members.accepted[B], a.members.where[B] = (b.tls.certificate,), (refusing,)
    a.transport.recheck()

    await failure(a, is_knocked_for)
    # A queue for one, which is taken: the system drops whatever else comes.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        silent = f"127.0.0.1:{full.getsockname()[1]}"
        a.members.where[B] = (silent,)
        await failure(a, lambda reason: silent in reason)
        a.members.where[B] = (refusing,)
        following = await failure(a, lambda reason: silent not in reason)

    assert following.startswith(f"cannot connect to {refusing}")


async def test_names_that_nobody_answers_for_keep_no_other_peer_away(parties):
    """The event loop looks up all names on the same few threads; here one that waits for a name is all it has."""
    answered, threads = Event(), ThreadPoolExecutor(1)
    threads.submit(answered.wait)
    asyncio.get_running_loop().set_default_executor(threads)
    try:
        a, b = await parties.start("a"), await parties.start("b")
        port = b.transport.bound_port
        await b.transport.close()
        a.members.accepted[B], a.members.where[B] = (b.tls.certificate,), (f"localhost:{port}",)
        a.transport.recheck()
        # Long away: from now on it is only dialled where something answers.
        await failure(a, is_knocked_for)

        b = await parties.start("b", listen=f"127.0.0.1:{port}")
        b.members.accepted[A] = (a.tls.certificate,)
        b.transport.recheck()
        await a.linked(b)
    finally:
        answered.set()


async def test_no_address_leads_to_a_socket_of_this_machine(parties, tmp_path, monkeypatch):
    """`unix:7400` is a host and a port, and for gRPC the socket 7400 in the folder where the daemon runs."""
    monkeypatch.chdir(tmp_path)
    came = asyncio.Event()

    def dialled(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        came.set()
        writer.close()

    server = await asyncio.start_unix_server(dialled, "7400")
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)

    a.members.where[B] = ("unix:7400", f"127.0.0.1:{b.transport.bound_port}")
    await a.linked(b)
    server.close()

    assert not came.is_set()


@pytest.mark.parametrize("mistyped", ["hospital..example:7400", f"{'h' * 64}.example:7400"])
async def test_a_peer_whose_address_no_name_can_have_is_dialled_once_it_is_put_right(parties, mistyped):
    a, b = await parties.start("a"), await parties.start("b")
    parties.introduce(a, b, dial=False)
    a.members.where[B] = (mistyped,)
    a.transport.recheck()

    await failure(a, is_knocked_for)
    a.members.where[B] = (f"127.0.0.1:{b.transport.bound_port}",)
    a.transport.recheck()

    await a.linked(b)
