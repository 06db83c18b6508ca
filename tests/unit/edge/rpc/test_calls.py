"""Declared calls, over a real socket."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import grpc
import pytest

from node._proto import operator_pb2, operator_pb2_grpc
from node.base.messages import Message
from node.edge.rpc import (
    DaemonRefused,
    DaemonUnreachable,
    OperatorClient,
    OperatorError,
    OperatorRefusal,
    OperatorServer,
    Outcome,
    OutcomeUnknown,
)
from node.edge.rpc.actor import ACTOR, Actor, acting_as
from node.edge.rpc.awaited import announce
from node.edge.rpc.declaration import call, declaration_of
from node.edge.rpc.socket import socket_path
from node.edge.rpc.types import RELEASE_KEY

HINT = Message.of("run: {lepton status}")


@dataclass(frozen=True)
class Source:
    name: str
    digest: bytes


class Backend:
    def __init__(self) -> None:
        self.is_waiting = asyncio.Event()

    @call()
    async def hang(self, transaction: bytes) -> Outcome:
        if transaction:
            announce(transaction)
        self.is_waiting.set()
        return await asyncio.Future[Outcome]()

    @call()
    async def hang_reading(self) -> bytes:
        self.is_waiting.set()
        return await asyncio.Future[bytes]()

    @call()
    async def echo(self, id_: bytes, sources: Sequence[Source] = (), *, schema: int = 3) -> dict[str, Any]:
        return {"arguments": repr((id_, list(sources), schema)), "actor": ACTOR.get().name, "hint": HINT}

    @call()
    async def decide(self, agrees: bool) -> Outcome:
        announce(b"\xff")
        if not agrees:
            raise OperatorRefusal(HINT)
        return Outcome(b"\xff", True, 7, True, "", "", (HINT,))

    @call()
    def reverse(self, content: bytes) -> bytes:
        return content[::-1]

    @call()
    async def decide_all(self, count: int) -> list[Outcome]:
        return [await self.decide(True)] * count

    async def undeclared(self) -> None:
        raise AssertionError("only declared methods may run")


class OtherCalls:
    @call()
    async def echo(self, id_: bytes, *, dry_run: bool = False) -> dict[str, Any]: ...

    @call()
    async def undeclared(self) -> None: ...


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[OperatorClient]:
    server = OperatorServer(Backend(), tmp_path, [Backend])
    await server.start()
    async with OperatorClient(tmp_path) as connected:
        yield connected
    await server.close()


async def test_call_carries_typed_arguments_actor_and_messages(client: OperatorClient) -> None:
    sources = [Source("Zürich", b"\x00\xfe")]

    with acting_as(Actor("steward", "api")):
        reply = await client.call(Backend.echo, b"\xff", sources)

    assert reply == {"arguments": repr((b"\xff", sources, 3)), "actor": "steward", "hint": HINT}
    assert isinstance(reply["hint"], Message)


async def test_call_returns_outcome_or_refusal(client: OperatorClient) -> None:
    assert await client.call(Backend.decide, True) == Outcome(b"\xff", True, 7, True, "", "", (HINT,))
    with pytest.raises(DaemonRefused, match="run: lepton status"):
        await client.call(Backend.decide, False)


async def test_daemon_rejects_wrong_type(client: OperatorClient) -> None:
    with pytest.raises(DaemonRefused, match="invalid schema in the call echo: Input should be a valid integer"):
        await client.call(Backend.echo, b"", schema="4")


async def test_call_returns_bytes_or_several_outcomes(client: OperatorClient) -> None:
    assert await client.call(Backend.reverse, b"\x00\xff") == b"\xff\x00"
    outcomes = await client.call(Backend.decide_all, 2)
    assert outcomes == [Outcome(b"\xff", True, 7, True, "", "", (HINT,))] * 2
    assert isinstance(outcomes[1].notes[0], Message)


async def test_daemon_rejects_undeclared_argument_and_method(client: OperatorClient) -> None:
    with pytest.raises(DaemonRefused, match="invalid dry_run in the call echo"):
        await client.call(OtherCalls.echo, b"", dry_run=True)
    with pytest.raises(OperatorError, match="restart the daemon"):
        await client.call(OtherCalls.undeclared)


@pytest.mark.usefixtures("client")
async def test_daemon_rejects_client_of_another_release(tmp_path: Path) -> None:
    request = operator_pb2.Invocation(name="reverse", arguments='{"content": ""}')
    async with grpc.aio.insecure_channel(f"unix:{socket_path(tmp_path)}") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await operator_pb2_grpc.OperatorStub(channel).Invoke(request, metadata=[(RELEASE_KEY, "99.0.0")])

    assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_daemon_that_checks_no_release_gets_no_call(tmp_path: Path) -> None:
    async def answer(request: bytes, _: object) -> bytes:
        return operator_pb2.Json(text="{}").SerializeToString()

    methods = {"Invoke": grpc.unary_unary_rpc_method_handler(answer)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("lepton.Operator", methods)])
    server.add_insecure_port(f"unix:{socket_path(tmp_path)}")
    await server.start()
    try:
        async with OperatorClient(tmp_path) as client:
            with pytest.raises(OperatorError, match="restart the daemon") as raised:
                await client.purge(b"\xab", dry_run=True)
    finally:
        await server.stop(None)

    assert type(raised.value) is OperatorError


@pytest.mark.parametrize("transaction", [b"\xab" * 32, b""])
async def test_lost_reply_is_an_unknown_outcome_and_an_unsent_call_is_not(tmp_path: Path, transaction: bytes) -> None:
    server = OperatorServer(backend := Backend(), tmp_path, [Backend])
    await server.start()
    async with OperatorClient(tmp_path) as client:
        waiting = asyncio.create_task(client.call(Backend.hang, transaction))
        await backend.is_waiting.wait()
        # The connection is ordered, so the id has arrived once a later call has its reply.
        await client.call(Backend.reverse, b"")

        await server.close()

        with pytest.raises(OutcomeUnknown, match="outcome is unknown") as lost:
            await waiting
    async with OperatorClient(tmp_path) as client:
        with pytest.raises(DaemonUnreachable, match="is not responding") as unsent:
            await client.call(Backend.hang, transaction)

    assert (lost.value.transaction, lost.value.message.code) == (transaction.hex(), "outcome-unknown")
    assert (f"lepton chain tx {transaction.hex()}" in str(lost.value)) == bool(transaction)
    assert type(unsent.value) is DaemonUnreachable


async def test_read_that_loses_its_daemon_is_neither_refused_nor_an_unknown_outcome(tmp_path: Path) -> None:
    server = OperatorServer(backend := Backend(), tmp_path, [Backend])
    await server.start()
    async with OperatorClient(tmp_path) as client:
        reading = asyncio.create_task(client.call(Backend.hang_reading))
        await backend.is_waiting.wait()

        await server.close()

        with pytest.raises(DaemonUnreachable) as lost:
            await reading

    assert type(lost.value) is DaemonUnreachable


async def test_time_out_is_an_unknown_outcome(client: OperatorClient) -> None:
    with pytest.raises(OutcomeUnknown):
        await client._invoke(replace(declaration_of(Backend.hang), timeout_s=0.01), b"")


async def test_failure_after_an_accepted_transaction_names_it(tmp_path: Path) -> None:
    server = OperatorServer(Backend(), tmp_path, [Backend])
    await server.start()
    async with OperatorClient(tmp_path) as client:
        await client.call(Backend.decide, True)
        await server.close()

        with pytest.raises(DaemonUnreachable, match="the ledger accepted transaction ff,"):
            await client.call(Backend.reverse, b"")
