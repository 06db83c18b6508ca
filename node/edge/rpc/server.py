"""The server of the operator's API. Only the folder's owner can open its socket (mode 0600)."""

import json
import os
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import grpc

from node._proto import operator_pb2, operator_pb2_grpc
from node.base.documents import read_object
from node.base.findings.acceptance import FindingError, accepting
from node.base.message_layouts import encode_layouts
from node.base.messages import plain
from node.edge.rpc.actor import ACTOR, from_metadata
from node.edge.rpc.calls import Calls
from node.edge.rpc.declaration import Call, UnknownArgument, calls_of
from node.edge.rpc.linkage_shapes import LinkageReview
from node.edge.rpc.remarks import REMARKS, read_accepted, read_remarks
from node.edge.rpc.shapes import JobSummary, ModelVersion, Status
from node.edge.rpc.socket import socket_path
from node.edge.rpc.study_shapes import QueryResult, StudyReview
from node.edge.rpc.types import LAYOUTS_KEY, BlockOutcome, OperatorRefusal, Outcome, StudyOptions

SHUTDOWN_GRACE_S = 0.5
ACCEPTED_BYTES_MAX = 1 << 21
"""Room in a call's metadata for the most acceptances that `accepting` allows."""
LAYOUTS_BYTES_MAX = 1 << 18
"""A client accepts 1 MiB of metadata, which also holds the text of a refusal."""
CALLS_MAX = 256
"""Maximum number of transactions in one `SubmitMany`."""


class StudyBackend(Protocol):
    """The part of `OperatorBackend` for studies."""

    async def review(self, study: bytes, options: StudyOptions) -> StudyReview:
        """Check data against a study's plan."""
        ...

    async def approve(self, study: bytes, options: StudyOptions) -> Outcome:
        """Check data against a study's plan, approve the study with it, and wait for the block."""
        ...

    async def approve_query(self, query: bytes) -> Outcome:
        """Check a query, approve it, and wait for the block."""
        ...

    async def result(self, query: bytes) -> QueryResult:
        """The final state of a query."""
        ...


class LinkageBackend(Protocol):
    """The part of `OperatorBackend` for linkages. It validates the JSON objects."""

    async def review(self, linkage: bytes, proposal: dict[str, Any], options: dict[str, Any]) -> LinkageReview:
        """Check data against the terms of a linkage or, without its id, of the proposal."""
        ...

    async def propose(self, proposal: dict[str, Any], options: dict[str, Any]) -> Outcome:
        """Check data, propose a linkage, approve it, and wait for the blocks."""
        ...

    async def approve(self, linkage: bytes, options: dict[str, Any]) -> Outcome:
        """Check data, approve a linkage with it, and wait for the block."""
        ...


class OperatorBackend(Calls, Protocol):
    """What the server needs from the daemon. `OperatorClient` describes the calls; refusals raise `OperatorRefusal`."""

    @property
    def linkages(self) -> LinkageBackend:
        """The calls for linkages."""
        ...

    @property
    def studies(self) -> StudyBackend:
        """The calls for studies and queries."""
        ...

    def status(self) -> Status:
        """What `lepton status --json` prints."""
        ...

    def jobs(self, job: bytes | None) -> list[JobSummary]:
        """The newest training jobs, or the one with this id."""
        ...

    def models(self, job: bytes) -> list[ModelVersion]:
        """The models of a job's training rounds, the oldest first."""
        ...

    def read(self, topic: str, arguments: dict[str, Any]) -> Any:
        """Read a topic from the ledger."""
        ...

    async def submit(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        """Sign and send a transaction; wait up to `wait_s` for its block."""
        ...

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        """Sign and send transactions (contract, method, payload), without waiting for a block."""
        ...

    async def approve(
        self,
        job: bytes,
        data: str,
        data_set: str,
        basis: bytes,
        accept_range: Sequence[str],
        read_as: Sequence[str],
        unit: str,
        environment: str,
        site_arguments: Sequence[str],
    ) -> Outcome:
        """Check a file or a data set against the job, approve the job with it, and wait for the block."""
        ...

    async def halt(self, height: int | None) -> dict[str, Any]:
        """Halt after the block of this height; None ends the halt."""
        ...

    def halting(self) -> dict[str, Any]:
        """The height at which this member halts, if any, and whether it has halted."""
        ...

    def card(self) -> bytes:
        """This organisation's newest card on the ledger; empty if it was never admitted."""
        ...

    def restore_data(self, name: str, version: int) -> AsyncGenerator[dict[str, Any]]:
        """Restore one of this member's data sets from replicas, yielding progress."""
        ...

    def follow(self) -> AsyncIterator[BlockOutcome]:
        """Yield the outcome of each new block."""
        ...


class OperatorServer(operator_pb2_grpc.OperatorServicer):
    """The gRPC service. `calls` is the class that declares which of the backend's methods `Invoke` may run."""

    def __init__(self, backend: OperatorBackend, folder: Path, calls: type = Calls) -> None:
        self._backend = backend
        self._calls = calls_of(calls)
        for call in self._calls.values():
            if call.rpc:
                setattr(self, call.rpc, partial(self._serve_rpc, call))
        self._path = socket_path(folder)
        self._server = grpc.aio.server(options=[("grpc.max_metadata_size", ACCEPTED_BYTES_MAX)])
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

    async def Invoke(self, request: operator_pb2.Invocation, context: Any) -> operator_pb2.Reply:
        if request.name not in self._calls:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "unknown call")
        call = self._calls[request.name]
        async with _refusals(context):
            result = await call.run(self._backend, call.decode(request.arguments))
        if isinstance(result, Outcome):
            return operator_pb2.Reply(outcome=_to_wire(result))
        return operator_pb2.Reply(json=_json(result))

    async def _serve_rpc(self, call: Call, request: Any, context: Any) -> operator_pb2.Json | operator_pb2.Outcome:
        values = [getattr(request, field.name) for field in request.DESCRIPTOR.fields]
        async with _refusals(context):
            result = await call.run(self._backend, values)
        return _to_wire(result) if isinstance(result, Outcome) else _json(result)

    async def Status(self, request: operator_pb2.Empty, context: Any) -> operator_pb2.Json:
        return _json(self._backend.status())

    async def Jobs(self, request: operator_pb2.JobQuery, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            return _json(self._backend.jobs(request.job or None))

    async def Models(self, request: operator_pb2.JobQuery, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            return _json(self._backend.models(request.job))

    async def Read(self, request: operator_pb2.Query, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            return _json(self._backend.read(request.topic, _arguments(request.arguments)))

    async def Submit(self, request: operator_pb2.Call, context: Any) -> operator_pb2.Outcome:
        wait_s = request.timeout_seconds if request.wait else None
        async with _refusals(context):
            return _to_wire(await self._backend.submit(request.contract, request.method, request.payload, wait_s))

    async def SubmitMany(self, request: operator_pb2.Calls, context: Any) -> operator_pb2.Outcomes:
        calls = [(call.contract, call.method, call.payload) for call in request.calls]
        async with _refusals(context):
            if len(calls) > CALLS_MAX:
                raise OperatorRefusal(f"one request may have at most {CALLS_MAX} calls")
            return operator_pb2.Outcomes(outcomes=map(_to_wire, await self._backend.submit_many(calls)))

    async def Approve(self, request: operator_pb2.Approval, context: Any) -> operator_pb2.Outcome:
        async with _refusals(context):
            outcome = await self._backend.approve(
                request.job,
                request.data,
                request.data_set,
                request.basis,
                tuple(request.accept_range),
                tuple(request.read_as),
                request.unit,
                request.environment,
                tuple(request.site_arguments),
            )
            return _to_wire(outcome)

    async def ApproveWithHints(self, request: operator_pb2.Approval, context: Any) -> operator_pb2.Outcome:
        return await self.Approve(request, context)

    async def ApproveInEnvironment(self, request: operator_pb2.Approval, context: Any) -> operator_pb2.Outcome:
        return await self.Approve(request, context)

    async def ApproveWithSiteArguments(self, request: operator_pb2.Approval, context: Any) -> operator_pb2.Outcome:
        return await self.Approve(request, context)

    async def ReviewStudy(self, request: operator_pb2.StudyApproval, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            return _json(await self._backend.studies.review(request.study, _study_options(request)))

    async def ApproveStudy(self, request: operator_pb2.StudyApproval, context: Any) -> operator_pb2.Outcome:
        async with _refusals(context):
            return _to_wire(await self._backend.studies.approve(request.study, _study_options(request)))

    async def ApproveQuery(self, request: operator_pb2.JobQuery, context: Any) -> operator_pb2.Outcome:
        async with _refusals(context):
            return _to_wire(await self._backend.studies.approve_query(request.job))

    async def QueryResult(self, request: operator_pb2.JobQuery, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            return _json(await self._backend.studies.result(request.job))

    async def ReviewLinkage(self, request: operator_pb2.LinkageCall, context: Any) -> operator_pb2.Json:
        async with _refusals(context):
            proposal = _arguments(request.proposal)
            return _json(await self._backend.linkages.review(request.linkage, proposal, _arguments(request.options)))

    async def ProposeLinkage(self, request: operator_pb2.LinkageCall, context: Any) -> operator_pb2.Outcome:
        async with _refusals(context):
            proposal = _arguments(request.proposal)
            return _to_wire(await self._backend.linkages.propose(proposal, _arguments(request.options)))

    async def ApproveLinkage(self, request: operator_pb2.LinkageCall, context: Any) -> operator_pb2.Outcome:
        async with _refusals(context):
            return _to_wire(await self._backend.linkages.approve(request.linkage, _arguments(request.options)))

    async def Halt(self, request: operator_pb2.HaltCall, context: Any) -> operator_pb2.Json:
        if not request.off and not request.HasField("height"):
            return _json(self._backend.halting())
        async with _refusals(context):
            return _json(await self._backend.halt(None if request.off else request.height))

    async def Card(self, request: operator_pb2.Empty, context: Any) -> operator_pb2.CardReply:
        return operator_pb2.CardReply(card=self._backend.card())

    async def RestoreData(self, request: operator_pb2.RestoreCall, context: Any) -> AsyncIterator[operator_pb2.Json]:
        async with _refusals(context), aclosing(self._backend.restore_data(request.name, request.version)) as updates:
            async for progress in updates:
                yield _json(progress)

    async def Receipts(self, request: operator_pb2.Empty, context: Any) -> AsyncIterator[operator_pb2.BlockReceipts]:
        async for block in self._backend.follow():
            yield operator_pb2.BlockReceipts(height=block.height, accepted=block.accepted, refused=block.refused)


@asynccontextmanager
async def _refusals(context: Any) -> AsyncIterator[None]:
    """Act for the caller, and send it the backend's refusal."""
    # Each call has its own task, and so its own context.
    ACTOR.set(from_metadata(context.invocation_metadata()))
    REMARKS.set(read_remarks(context.invocation_metadata()))
    try:
        with accepting(read_accepted(context.invocation_metadata())):
            yield
    except UnknownArgument:
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "unknown argument")
    except (OperatorRefusal, FindingError) as refusal:
        layouts = encode_layouts(str(refusal)).encode()
        metadata = ((LAYOUTS_KEY, layouts),) if len(layouts) <= LAYOUTS_BYTES_MAX else ()
        # gRPC rejects subclasses of str.
        await context.abort(grpc.StatusCode.FAILED_PRECONDITION, plain(str(refusal)), metadata)


def _json(value: Any) -> operator_pb2.Json:
    return operator_pb2.Json(text=json.dumps(value), layouts=encode_layouts(value))


def _arguments(text: str) -> dict[str, Any]:
    try:
        return read_object((text or "{}").encode())
    except ValueError as error:
        raise OperatorRefusal(f"the arguments of a query must be a JSON object ({{}} for none): {error}") from error


def _study_options(request: operator_pb2.StudyApproval) -> StudyOptions:
    choices = _arguments(request.choices)
    return StudyOptions(request.data, request.data_set, request.basis, choices, tuple(request.read_as))


def _to_wire(outcome: Outcome) -> operator_pb2.Outcome:
    return operator_pb2.Outcome(
        transaction=outcome.transaction,
        final=outcome.final,
        height=outcome.height,
        accepted=outcome.accepted,
        code=outcome.code,
        reason=outcome.reason,
        notes=outcome.notes,
        layouts=encode_layouts([outcome.reason, *outcome.notes]),
    )
