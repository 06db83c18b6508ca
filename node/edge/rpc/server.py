"""The server of the operator's API. Only the folder's owner can open its socket (mode 0600)."""

import json
import os
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager, nullcontext
from pathlib import Path
from typing import Any, Protocol

import grpc

from node import __version__
from node._proto import operator_pb2, operator_pb2_grpc
from node.base.findings.acceptance import FindingError, accepting
from node.base.message_layouts import encode_layouts
from node.base.messages import plain
from node.edge.rpc.actor import ACTOR, from_metadata
from node.edge.rpc.awaited import announcing
from node.edge.rpc.calls import Calls, LinkageCalls, StudyCalls
from node.edge.rpc.declaration import calls_of
from node.edge.rpc.remarks import REMARKS, read_accepted, read_remarks
from node.edge.rpc.socket import socket_path
from node.edge.rpc.types import LAYOUTS_KEY, RELEASE_KEY, BlockOutcome, OperatorRefusal

SHUTDOWN_GRACE_S = 0.5
ACCEPTED_BYTES_MAX = 1 << 21
"""Room in a call's metadata for the most acceptances that `accepting` allows."""
LAYOUTS_BYTES_MAX = 1 << 18
"""A client accepts 1 MiB of metadata, which also holds the text of a refusal."""
REQUEST_BYTES_MAX = 16 << 20


class OperatorBackend(Calls, Protocol):
    """What the server needs from the daemon. `OperatorClient` describes the calls; refusals raise `OperatorRefusal`."""

    @property
    def linkages(self) -> LinkageCalls:
        """The calls for linkages."""
        ...

    @property
    def studies(self) -> StudyCalls:
        """The calls for studies and queries."""
        ...

    def restore_data(self, name: str, version: int) -> AsyncGenerator[dict[str, Any]]:
        """Restore one of this member's data sets from replicas, yielding progress."""
        ...

    def follow(self) -> AsyncIterator[BlockOutcome]:
        """Yield the outcome of each new block."""
        ...


class OperatorServer(operator_pb2_grpc.OperatorServicer):
    """The gRPC service. The classes in `calls` declare which of the backend's methods `Invoke` may run."""

    def __init__(
        self, backend: OperatorBackend, folder: Path, calls: Sequence[type] = (Calls, StudyCalls, LinkageCalls)
    ) -> None:
        self._backend = backend
        self._calls = calls_of(*calls)
        self._path = socket_path(folder)
        self._server = grpc.aio.server(
            options=[
                ("grpc.max_metadata_size", ACCEPTED_BYTES_MAX),
                ("grpc.max_receive_message_length", REQUEST_BYTES_MAX),
            ]
        )
        operator_pb2_grpc.add_OperatorServicer_to_server(self, self._server)  # type: ignore[no-untyped-call]

    async def start(self) -> None:
        """Create the socket and serve. Raises `OSError` if the socket cannot be created."""
        self._path.unlink(missing_ok=True)
        # The socket must never exist with a wider mode, not even for a moment.
        before = os.umask(0o177)
        try:
            self._server.add_insecure_port(f"unix:{self._path}")
        except RuntimeError as error:
            raise OSError(f"cannot bind the operator's socket {self._path}: {error}") from error
        finally:
            os.umask(before)
        await self._server.start()

    async def close(self) -> None:
        """Stop serving and remove the socket."""
        await self._server.stop(SHUTDOWN_GRACE_S)
        self._path.unlink(missing_ok=True)

    async def Invoke(self, request: operator_pb2.Invocation, context: Any) -> operator_pb2.Json:
        if request.name not in self._calls:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "unknown call")
        call = self._calls[request.name]
        async with _serving(context), announcing(context) if call.submits else nullcontext():
            return _json(await call.run(self._backend, call.decode(request.arguments)))

    async def RestoreData(self, request: operator_pb2.RestoreCall, context: Any) -> AsyncIterator[operator_pb2.Json]:
        async with _serving(context), aclosing(self._backend.restore_data(request.name, request.version)) as updates:
            async for progress in updates:
                yield _json(progress)

    async def Receipts(self, request: operator_pb2.Empty, context: Any) -> AsyncIterator[operator_pb2.BlockReceipts]:
        async with _serving(context):
            async for block in self._backend.follow():
                yield operator_pb2.BlockReceipts(height=block.height, accepted=block.accepted, refused=block.refused)


@asynccontextmanager
async def _serving(context: Any) -> AsyncIterator[None]:
    """Act for the caller, and send it the backend's refusal."""
    metadata = context.invocation_metadata()
    # Another release may mean something else by an argument, or expect another result.
    if dict(metadata).get(RELEASE_KEY) != __version__:
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "another release")
    # Each call has its own task, and so its own context.
    ACTOR.set(from_metadata(metadata))
    REMARKS.set(read_remarks(metadata))
    try:
        with accepting(read_accepted(metadata)):
            yield
    except (OperatorRefusal, FindingError) as refusal:
        layouts = encode_layouts(str(refusal)).encode()
        trailers = ((LAYOUTS_KEY, layouts),) if len(layouts) <= LAYOUTS_BYTES_MAX else ()
        # gRPC rejects subclasses of str.
        await context.abort(grpc.StatusCode.FAILED_PRECONDITION, plain(str(refusal)), trailers)


def _json(value: Any) -> operator_pb2.Json:
    return operator_pb2.Json(text=json.dumps(value), layouts=encode_layouts(value))
