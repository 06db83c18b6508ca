"""Declared calls, over a real socket."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest

from node._proto import operator_pb2
from node.base.messages import Message
from node.edge.rpc import DaemonRefused, OperatorClient, OperatorRefusal, OperatorServer, Outcome
from node.edge.rpc.actor import ACTOR, Actor, acting_as
from node.edge.rpc.calls import Calls
from node.edge.rpc.declaration import call, calls_of
from node.edge.rpc.socket import socket_path

HINT = Message.of("run: {lepton status}")


@dataclass(frozen=True)
class Source:
    name: str
    digest: bytes


class Backend:
    @call()
    async def echo(self, id_: bytes, sources: Sequence[Source] = (), *, schema: int = 3) -> dict[str, Any]:
        return {"arguments": repr((id_, list(sources), schema)), "actor": ACTOR.get().name, "hint": HINT}

    @call()
    async def decide(self, agrees: bool) -> Outcome:
        if not agrees:
            raise OperatorRefusal(HINT)
        return Outcome(b"\xff", True, 7, True, "", "", (HINT,))

    @call(rpc="Purge")
    async def purge(self, id_: bytes, *, dry_run: bool, confirmed: str) -> list[Any]:
        return [id_.hex(), dry_run, confirmed]

    async def undeclared(self) -> None:
        raise AssertionError("only declared methods may run")


class NewerCalls:
    @call()
    async def echo(self, id_: bytes, *, dry_run: bool = False) -> dict[str, Any]: ...

    @call()
    async def undeclared(self) -> None: ...


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[OperatorClient]:
    server = OperatorServer(Backend(), tmp_path, Backend)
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


async def test_newer_client_is_told_to_restart_daemon_only_if_needed(client: OperatorClient) -> None:
    assert (await client.call(NewerCalls.echo, b"", dry_run=False))["arguments"] == "(b'', [], 3)"
    with pytest.raises(DaemonRefused, match="restart it with this release"):
        await client.call(NewerCalls.echo, b"", dry_run=True)
    with pytest.raises(DaemonRefused, match="restart it with this release"):
        await client.call(NewerCalls.undeclared)


async def test_daemon_without_invoke_serves_released_calls(tmp_path: Path) -> None:
    async def remove(request: operator_pb2.ModelCall, _: object) -> bytes:
        return operator_pb2.Json(text=f'"{request.job.hex()}/{request.training_round}"').SerializeToString()

    methods = {"RemoveModel": grpc.unary_unary_rpc_method_handler(remove, operator_pb2.ModelCall.FromString)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("lepton.Operator", methods)])
    server.add_insecure_port(f"unix:{socket_path(tmp_path)}")
    await server.start()
    try:
        async with OperatorClient(tmp_path) as client:
            assert await client.remove_model(b"\xab", 2) == "ab/2"
            with pytest.raises(DaemonRefused, match="restart it with this release"):
                await client.call(Backend.decide, True)
    finally:
        await server.stop(None)


async def test_released_rpc_is_served(client: OperatorClient) -> None:
    assert await client.purge(b"\xab", dry_run=True) == ["ab", True, ""]


def test_released_calls_match_their_requests() -> None:
    methods = operator_pb2.DESCRIPTOR.services_by_name["Operator"].methods_by_name
    renamed = {"id": "id_", "text": "passphrase"}
    for declared in calls_of(Calls).values():
        if declared.rpc:
            fields = [renamed.get(field.name, field.name) for field in methods[declared.rpc].input_type.fields]
            assert fields == list(declared.signature.parameters)
