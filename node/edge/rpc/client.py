"""The client of the operator's API."""

import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Self, cast

import grpc

from node._proto import operator_pb2, operator_pb2_grpc
from node.base.message_layouts import decode_layouts
from node.base.ownership import whose
from node.edge.rpc.actor import caller, to_metadata
from node.edge.rpc.calls import APPROVE_TIMEOUT_S, FETCH_TIMEOUT_S, PRESENT_TIMEOUT_S, Calls
from node.edge.rpc.data_shapes import Arrival
from node.edge.rpc.declaration import CALL_TIMEOUT_S, declaration_of
from node.edge.rpc.errors import DaemonRefused, DaemonUnreachable, OperatorError, refusal_error
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.linkage_shapes import LinkageOptions, LinkageProposal, LinkageReview
from node.edge.rpc.purge_shapes import Purge
from node.edge.rpc.remarks import remarks_metadata
from node.edge.rpc.shapes import Job, JobSummary, ModelVersion, Status
from node.edge.rpc.socket import socket_path
from node.edge.rpc.study_shapes import QueryResult, StudyReview
from node.edge.rpc.topics import Topic
from node.edge.rpc.types import LAYOUTS_KEY, BlockOutcome, Outcome


class _Stub:
    """The service's methods. Each call names the person who makes it."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._methods = operator_pb2_grpc.OperatorStub(channel)  # type: ignore[no-untyped-call]

    def __getattr__(self, name: str) -> Any:
        return partial(getattr(self._methods, name), metadata=(*to_metadata(caller()), *remarks_metadata()))


class OperatorClient:
    """A connection to the daemon of the member in `folder`. Every call can raise `OperatorError`.

    ::

        async with OperatorClient(Path("north")) as client:
            status = await client.status()
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._channel = grpc.aio.insecure_channel(
            f"unix:{socket_path(folder)}",
            options=[
                ("grpc.max_receive_message_length", 64 << 20),
                # A refusal travels as metadata, and may list the missing codes of hundreds of columns.
                ("grpc.max_metadata_size", 1 << 20),
                ("grpc.enable_retries", 0),
            ],
        )
        self._stub = _Stub(self._channel)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._channel.close()

    async def call[**P, T](
        self, method: Callable[Concatenate[Calls, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Make one of the calls in `node.edge.rpc.calls.Calls`, with that method's arguments and result."""
        declared = declaration_of(method)
        bound = declared.signature.bind(*args, **kwargs)
        bound.apply_defaults()
        if declared.rpc:
            request = _request_of(declared.rpc, list(bound.arguments.values()))
            reply = await self._call(getattr(self._stub, declared.rpc)(request, timeout=declared.timeout_s))
        else:
            request = operator_pb2.Invocation(name=declared.name, arguments=declared.encode(bound.arguments))
            envelope = await self._call(self._stub.Invoke(request, timeout=declared.timeout_s))
            reply = getattr(envelope, envelope.WhichOneof("result"))
        if isinstance(reply, operator_pb2.Outcome):
            return cast(T, _from_wire(reply))
        return cast(T, _document(reply))

    async def status(self) -> Status:
        """The member's status, as `lepton status --json` prints it."""
        return await self._json(self._stub.Status(operator_pb2.Empty(), timeout=CALL_TIMEOUT_S))

    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member. Raises `DaemonRefused` if the daemon runs release 0.6.0 or older."""
        return await self.call(Calls.inbox)

    async def jobs(self, job: bytes = b"") -> list[JobSummary]:
        """The newest `LISTED_MAX` training jobs, newest first, or only the job with this id."""
        return await self._json(self._stub.Jobs(operator_pb2.JobQuery(job=job), timeout=CALL_TIMEOUT_S))

    async def job(self, job: bytes) -> Job:
        """The job with this id, including its recipe and metrics."""
        (details,) = await self.jobs(job)
        # For a query by id, the daemon returns the full document.
        return cast(Job, details)

    async def models(self, job: bytes) -> list[ModelVersion]:
        """The models of a job's latest training rounds, oldest first, with metrics and participants."""
        return await self._json(self._stub.Models(operator_pb2.JobQuery(job=job), timeout=CALL_TIMEOUT_S))

    async def restore_model(self, job: bytes, training_round: int) -> str:
        """Fetch a training round's model from the other participants if it is not here. Returns its path."""
        return await self.call(Calls.restore_model, job, training_round)

    async def remove_model(self, job: bytes, training_round: int) -> str:
        """Delete a training round's model from this member's folder. Returns where it was."""
        return await self.call(Calls.remove_model, job, training_round)

    async def purge(self, id_: bytes, *, dry_run: bool = False, confirmed: str = "") -> Purge:
        """Delete the files of an ended job or study. It deletes nothing if the result has `waits_for`."""
        return await self.call(Calls.purge, id_, dry_run=dry_run, confirmed=confirmed)

    async def read(self, topic: str, **arguments: Any) -> Any:
        """Read a topic from the ledger. `node.app.daemon.queries` lists the topics with their arguments and results."""
        query = operator_pb2.Query(topic=topic, arguments=json.dumps(arguments))
        return await self._json(self._stub.Read(query, timeout=CALL_TIMEOUT_S))

    async def query[T](self, topic: Topic[T], **arguments: Any) -> T:
        """Like `read`, with the result type that the daemon's query for this topic is checked against."""
        return cast(T, await self.read(topic.name, **arguments))

    async def submit(self, contract: str, method: str, payload: bytes, *, wait_s: float | None = 60.0) -> Outcome:
        """Sign and send a transaction. Waits up to `wait_s` for its block, or not at all if that is None.

        `payload` is in canonical bytes: see `node.base.codec.encode`.
        """
        call = operator_pb2.Call(
            contract=contract, method=method, payload=payload, wait=wait_s is not None, timeout_seconds=wait_s or 0.0
        )
        return _from_wire(await self._call(self._stub.Submit(call, timeout=(wait_s or 0) + CALL_TIMEOUT_S)))

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        """Sign and send up to 256 transactions (contract, method, payload), without waiting for a block."""
        request = operator_pb2.Calls(
            calls=[
                operator_pb2.Call(contract=contract, method=method, payload=payload)
                for contract, method, payload in calls
            ]
        )
        reply = await self._call(self._stub.SubmitMany(request, timeout=CALL_TIMEOUT_S))
        return [_from_wire(outcome) for outcome in reply.outcomes]

    async def approve(
        self,
        job: bytes,
        data: str = "",
        *,
        data_set: str = "",
        basis: bytes = b"",
        accept_range: Sequence[str] = (),
        read_as: Sequence[str] = (),
        unit: str = "",
        environment: str = "",
        site_arguments: Sequence[str] = (),
    ) -> Outcome:
        """Approve a training job with `data`, a file in the member's folder, or `data_set`, `owner/name` in its vault.

        `basis` is the id of the request or authorisation that permits using another member's data set. `accept_range`
        names columns whose values are correct although they are outside the range that the job expects. `read_as` has
        the values of `--read-as`, such as `missing=weight=999`. `unit` confirms the job's privacy unit.
        `environment` names the virtual environment for its program, and `site_arguments` has values for its script.
        """
        approval = operator_pb2.Approval(
            job=job, data=data, data_set=data_set, basis=basis, accept_range=accept_range, read_as=read_as, unit=unit
        )
        method = self._stub.ApproveWithHints if read_as else self._stub.Approve
        if environment:
            approval.environment = environment
            method = self._stub.ApproveInEnvironment
        if site_arguments:
            approval.site_arguments.extend(site_arguments)
            method = self._stub.ApproveWithSiteArguments
        return _from_wire(await self._call(method(approval, timeout=APPROVE_TIMEOUT_S)))

    async def review_study(
        self,
        study: bytes,
        data: str = "",
        *,
        data_set: str = "",
        basis: bytes = b"",
        choices: Mapping[str, Any] | None = None,
        read_as: Sequence[str] = (),
    ) -> StudyReview:
        """Check data against a study's plan, without approving it. The arguments are those of `approve_study`."""
        approval = operator_pb2.StudyApproval(
            study=study, data=data, data_set=data_set, basis=basis, choices=json.dumps(choices or {}), read_as=read_as
        )
        return await self._json(self._stub.ReviewStudy(approval, timeout=APPROVE_TIMEOUT_S))

    async def approve_study(
        self,
        study: bytes,
        data: str = "",
        *,
        data_set: str = "",
        basis: bytes = b"",
        choices: Mapping[str, Any] | None = None,
        read_as: Sequence[str] = (),
    ) -> Outcome:
        """Approve a study with `data` or `data_set`, as in `approve`.

        `choices` has the fields of `node.analytics.data.choices.Choices`, and `read_as` the values of `--read-as`.
        Without any data, an amendment reuses the data of the study that it amends, and adds to its choices.
        """
        approval = operator_pb2.StudyApproval(
            study=study, data=data, data_set=data_set, basis=basis, choices=json.dumps(choices or {}), read_as=read_as
        )
        return _from_wire(await self._call(self._stub.ApproveStudy(approval, timeout=APPROVE_TIMEOUT_S)))

    async def approve_query(self, query: bytes) -> Outcome:
        """Approve a valid query that its study does not permit automatically."""
        call = self._stub.ApproveQuery(operator_pb2.JobQuery(job=query), timeout=PRESENT_TIMEOUT_S)
        return _from_wire(await self._call(call))

    async def query_result(self, query: bytes) -> QueryResult:
        """The final state of a query that is done or withheld. Only its analyst and data owners get it."""
        return await self._json(self._stub.QueryResult(operator_pb2.JobQuery(job=query), timeout=FETCH_TIMEOUT_S))

    async def review_linkage(self, linkage: bytes | LinkageProposal, options: LinkageOptions) -> LinkageReview:
        """Check data against the terms of a linkage or of a planned proposal, without approving anything."""
        return await self._json(self._stub.ReviewLinkage(_linkage_call(linkage, options), timeout=APPROVE_TIMEOUT_S))

    async def propose_linkage(self, proposal: LinkageProposal, options: LinkageOptions) -> Outcome:
        """Propose a linkage, and approve it. The outcome is the approval's, but its id is the linkage's."""
        call = self._stub.ProposeLinkage(_linkage_call(proposal, options), timeout=APPROVE_TIMEOUT_S)
        return _from_wire(await self._call(call))

    async def approve_linkage(self, linkage: bytes, options: LinkageOptions) -> Outcome:
        """Approve a linkage, or replace this member's earlier approval of it."""
        call = self._stub.ApproveLinkage(_linkage_call(linkage, options), timeout=APPROVE_TIMEOUT_S)
        return _from_wire(await self._call(call))

    async def fetch_job_file(self, job: bytes, sha256: bytes) -> None:
        """Download a file that the job's proposer shares, the program's source or an extra file, by its digest."""
        await self.call(Calls.fetch_job_file, job, sha256)

    async def recover(self) -> dict[str, Any]:
        """Let a member that lost its vote log vote again. Read `lepton recover --help` first."""
        return await self.call(Calls.recover)

    async def halt(self, height: int | None = None, *, off: bool = False) -> dict[str, Any]:
        """Halt the member at a height, or end the halt. With neither argument, only return the state."""
        return await self._json(self._stub.Halt(operator_pb2.HaltCall(height=height, off=off), timeout=CALL_TIMEOUT_S))

    async def sandbox_failure(self) -> dict[str, str] | None:
        """Have the daemon test the program sandbox: None if it works, or else `reason` and `fix`."""
        return await self.call(Calls.sandbox_failure)

    async def check_devices(self, *, trains: bool = False) -> dict[str, Any]:
        """Have the daemon find the device that jobs get. With `trains`, it also tests each GPU."""
        return await self.call(Calls.check_devices, trains)

    async def card(self) -> bytes:
        """This organisation's newest card on the ledger, in canonical bytes; empty if it was never admitted."""
        reply = await self._call(self._stub.Card(operator_pb2.Empty(), timeout=CALL_TIMEOUT_S))
        card: bytes = reply.card
        return card

    async def take_keys(self, passphrase: str) -> list[str]:
        """Have the daemon open new key files in the member's folder. Returns their names."""
        return await self.call(Calls.take_keys, passphrase)

    async def present(self, card: bytes, endorsement: bytes = b"") -> Outcome:
        """Publish a newer card. For this organisation's own card, returns when its node key is in force."""
        return await self.call(Calls.present, card, endorsement)

    async def fetch_data(self, data: str, basis: bytes = b"", version: int = 0) -> Arrival:
        """Start or continue to fetch a version of another member's data set. Returns the state of the fetch.

        `basis` is the id of the request or authorisation that permits it; version 0 is the newest.
        """
        return await self.call(Calls.fetch_data, data, basis, version)

    async def arrivals(self) -> list[Arrival]:
        """Completed, running and stopped downloads of other members' data sets."""
        return await self.call(Calls.arrivals)

    async def restore_data(self, name: str, version: int = 0) -> AsyncIterator[dict[str, Any]]:
        """Restore one of this member's data sets from other members' replicas, yielding progress until done."""
        stream = self._stub.RestoreData(operator_pb2.RestoreCall(name=name, version=version))
        try:
            async for reply in stream:
                yield json.loads(reply.text)
        except grpc.aio.AioRpcError as error:
            raise self._to_operator_error(error) from error
        finally:
            stream.cancel()

    async def follow(self) -> AsyncIterator[BlockOutcome]:
        """Yield the outcome of each new block."""
        stream = self._stub.Receipts(operator_pb2.Empty())
        try:
            async for block in stream:
                yield BlockOutcome(block.height, tuple(block.accepted), block.refused)
        except grpc.aio.AioRpcError as error:
            raise self._to_operator_error(error) from error
        finally:
            stream.cancel()

    async def _json[T](self, call: Awaitable[operator_pb2.Json]) -> T:
        """Decode a JSON reply. The type isn't checked here: mypy checks it where the daemon builds the document."""
        return cast(T, _document(await self._call(call)))

    async def _call[T](self, call: Awaitable[T]) -> T:
        try:
            return await call
        except grpc.aio.AioRpcError as error:
            raise self._to_operator_error(error) from error

    def _to_operator_error(self, error: grpc.aio.AioRpcError) -> OperatorError:
        code = error.code()
        if code is grpc.StatusCode.UNAVAILABLE:
            socket = socket_path(self._folder)
            if socket.exists() and not os.access(socket, os.W_OK):
                return DaemonUnreachable(whose(self._folder))
            return DaemonUnreachable(
                f"the daemon of {self._folder} is not responding: wait a moment if it was just started, or start it "
                f"with: lepton --dir {self._folder} run"
            )
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return DaemonUnreachable(f"the daemon of {self._folder} did not respond in time; see its log")
        if code is grpc.StatusCode.UNIMPLEMENTED:
            return DaemonRefused(
                f"the daemon of {self._folder} runs an older release, which doesn't support this command or one of its "
                "options: restart it with this release"
            )
        layouts = dict(tuple(error.trailing_metadata() or ())).get(LAYOUTS_KEY, b"")
        return refusal_error(decode_layouts(error.details() or code.name, layouts))


def _request_of(rpc: str, values: Sequence[Any]) -> Any:
    """The request of an RPC, with the value of each field in order."""
    message = operator_pb2.DESCRIPTOR.services_by_name["Operator"].methods_by_name[rpc].input_type
    fields = {field.name: value for field, value in zip(message.fields, values, strict=True)}
    return getattr(operator_pb2, message.name)(**fields)


def query_blocking[T](folder: Path, topic: Topic[T]) -> T:
    """Like `OperatorClient.query`, for code without an event loop. Raises `OperatorError`."""
    with grpc.insecure_channel(f"unix:{socket_path(folder)}") as channel:
        stub = operator_pb2_grpc.OperatorStub(channel)  # type: ignore[no-untyped-call]
        query = operator_pb2.Query(topic=topic.name, arguments="{}")
        try:
            return cast(T, _document(stub.Read(query, timeout=CALL_TIMEOUT_S, metadata=to_metadata(caller()))))
        except grpc.RpcError as error:
            raise DaemonUnreachable(f"the daemon of {folder} did not answer") from error


def _document(reply: operator_pb2.Json) -> Any:
    return decode_layouts(json.loads(reply.text), reply.layouts)


def _linkage_call(linkage: bytes | LinkageProposal, options: LinkageOptions) -> operator_pb2.LinkageCall:
    if isinstance(linkage, bytes):
        return operator_pb2.LinkageCall(linkage=linkage, options=json.dumps(options))
    return operator_pb2.LinkageCall(proposal=json.dumps(linkage), options=json.dumps(options))


def _from_wire(outcome: operator_pb2.Outcome) -> Outcome:
    reason, *notes = decode_layouts([outcome.reason, *outcome.notes], outcome.layouts)
    return Outcome(
        transaction=outcome.transaction,
        final=outcome.final,
        height=outcome.height,
        accepted=outcome.accepted,
        code=outcome.code,
        reason=reason,
        notes=tuple(notes),
    )
