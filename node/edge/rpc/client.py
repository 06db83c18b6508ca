"""The client of the operator's API."""

import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Self, cast, overload

import grpc

from node import __version__
from node._proto import operator_pb2, operator_pb2_grpc
from node.base.message_layouts import decode_layouts
from node.base.messages import Message
from node.base.ownership import whose
from node.edge.rpc.actor import caller, to_metadata
from node.edge.rpc.awaited import TRANSACTION_KEY
from node.edge.rpc.calls import Calls, LinkageCalls, StudyCalls
from node.edge.rpc.data_shapes import Arrival
from node.edge.rpc.declaration import CALL_TIMEOUT_S, Call, declaration_of
from node.edge.rpc.errors import OUTCOME_UNKNOWN, DaemonUnreachable, OperatorError, OutcomeUnknown, refusal_error
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.linkage_shapes import LinkageOptions, LinkageProposal, LinkageReview
from node.edge.rpc.purge_shapes import Purge
from node.edge.rpc.remarks import remarks_metadata
from node.edge.rpc.shapes import Job, JobSummary, ModelVersion, Status
from node.edge.rpc.socket import socket_path
from node.edge.rpc.study_shapes import QueryResult, StudyReview
from node.edge.rpc.topics import Topic
from node.edge.rpc.types import LAYOUTS_KEY, RELEASE_KEY, BlockOutcome, Outcome, StudyOptions

_NEVER_CONNECTED = "failed to connect to all addresses"
"""How gRPC reports a call that it has not sent. After any other failure, the daemon may have received it."""


class OperatorClient:
    """A connection to the daemon of the member in `folder`. Every call can raise `OperatorError`.

    ::

        async with OperatorClient(Path("north")) as client:
            status = await client.status()
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._accepted = ""
        """The id of the last transaction of this client that the ledger has accepted."""
        self._channel = grpc.aio.insecure_channel(
            f"unix:{socket_path(folder)}",
            options=[
                ("grpc.max_receive_message_length", 64 << 20),
                # A refusal travels as metadata, and may list the missing codes of hundreds of columns.
                ("grpc.max_metadata_size", 1 << 20),
                ("grpc.enable_retries", 0),
            ],
        )
        self._stub = operator_pb2_grpc.OperatorStub(self._channel)  # type: ignore[no-untyped-call]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._channel.close()

    @overload
    async def call[C, **P, T](
        self, method: Callable[Concatenate[C, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...

    @overload
    async def call[C, **P, T](
        self, method: Callable[Concatenate[C, P], T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...

    async def call(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Make one of the calls that `edge/rpc/calls.py` declares, with that method's arguments and result."""
        return await self._invoke(declaration_of(method), *args, **kwargs)

    async def status(self) -> Status:
        """The member's status, as `lepton status --json` prints it."""
        return await self.call(Calls.status)

    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member."""
        return await self.call(Calls.inbox)

    async def jobs(self, job: bytes = b"") -> list[JobSummary]:
        """The newest `LISTED_MAX` training jobs, newest first, or only the job with this id."""
        return await self.call(Calls.jobs, job or None)

    async def job(self, job: bytes) -> Job:
        """The job with this id, including its recipe and metrics."""
        (details,) = await self.jobs(job)
        # For a query by id, the daemon returns the full document.
        return cast(Job, details)

    async def models(self, job: bytes) -> list[ModelVersion]:
        """The models of a job's latest training rounds, oldest first, with metrics and participants."""
        return await self.call(Calls.models, job)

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
        """Read a topic from the ledger. The source folder `node/app/daemon/queries` lists the topics."""
        return await self.call(Calls.read, topic, arguments)

    async def query[T](self, topic: Topic[T], **arguments: Any) -> T:
        """Like `read`, with the result type that the daemon's query for this topic is checked against."""
        return cast(T, await self.read(topic.name, **arguments))

    async def submit(self, contract: str, method: str, payload: bytes, *, wait_s: float | None = 60.0) -> Outcome:
        """Sign and send a transaction. Waits up to `wait_s` for its block, or not at all if that is None.

        `payload` is in the ledger's canonical encoding. `Member.submit` encodes a call itself.
        """
        declared = replace(declaration_of(Calls.submit), timeout_s=(wait_s or 0) + CALL_TIMEOUT_S)
        return cast(Outcome, await self._invoke(declared, contract, method, payload, wait_s))

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        """Sign and send up to 256 transactions (contract, method, payload), without waiting for a block."""
        return await self.call(Calls.submit_many, calls)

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
        return await self.call(
            Calls.approve,
            job,
            data,
            data_set,
            basis,
            tuple(accept_range),
            tuple(read_as),
            unit,
            environment,
            tuple(site_arguments),
        )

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
        options = StudyOptions(data, data_set, basis, choices or {}, tuple(read_as))
        return await self.call(StudyCalls.review, study, options)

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

        `choices` is as in `shapes.StudyReview`, and `read_as` the values of `--read-as`.
        Without any data, an amendment reuses the data of the study that it amends, and adds to its choices.
        """
        options = StudyOptions(data, data_set, basis, choices or {}, tuple(read_as))
        return await self.call(StudyCalls.approve, study, options)

    async def approve_query(self, query: bytes) -> Outcome:
        """Approve a valid query that its study does not permit automatically."""
        return await self.call(StudyCalls.approve_query, query)

    async def query_result(self, query: bytes) -> QueryResult:
        """The final state of a query that is done or withheld. Only its analyst and data owners get it."""
        return await self.call(StudyCalls.result, query)

    async def review_linkage(self, linkage: bytes | LinkageProposal, options: LinkageOptions) -> LinkageReview:
        """Check data against the terms of a linkage or of a planned proposal, without approving anything."""
        if isinstance(linkage, bytes):
            return await self.call(LinkageCalls.review, linkage, {}, dict(options))
        return await self.call(LinkageCalls.review, b"", dict(linkage), dict(options))

    async def propose_linkage(self, proposal: LinkageProposal, options: LinkageOptions) -> Outcome:
        """Propose a linkage, and approve it. The outcome is the approval's, but its id is the linkage's."""
        return await self.call(LinkageCalls.propose, dict(proposal), dict(options))

    async def approve_linkage(self, linkage: bytes, options: LinkageOptions) -> Outcome:
        """Approve a linkage, or replace this member's earlier approval of it."""
        return await self.call(LinkageCalls.approve, linkage, dict(options))

    async def fetch_job_file(self, job: bytes, sha256: bytes) -> None:
        """Download a file that the job's proposer shares, the program's source or an extra file, by its digest."""
        await self.call(Calls.fetch_job_file, job, sha256)

    async def recover(self) -> dict[str, Any]:
        """Let a member that lost its vote log vote again. Read `lepton recover --help` first."""
        return await self.call(Calls.recover)

    async def halt(self, height: int | None = None, *, off: bool = False) -> dict[str, Any]:
        """Halt the member at a height, or end the halt. With neither argument, only return the state."""
        if off:
            return await self.call(Calls.halt, None)
        if height is None:
            return await self.call(Calls.halting)
        return await self.call(Calls.halt, height)

    async def sandbox_failure(self) -> dict[str, str] | None:
        """Have the daemon test the program sandbox: None if it works, or else `reason` and `fix`."""
        return await self.call(Calls.sandbox_failure)

    async def check_devices(self, *, trains: bool = False) -> dict[str, Any]:
        """Have the daemon find the device that jobs get. With `trains`, it also tests each GPU."""
        return await self.call(Calls.check_devices, trains)

    async def card(self) -> bytes:
        """This organisation's newest card on the ledger, in canonical bytes; empty if it was never admitted."""
        return await self.call(Calls.card)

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
        stream = self._stub.RestoreData(operator_pb2.RestoreCall(name=name, version=version), metadata=_metadata())
        try:
            async for reply in stream:
                yield json.loads(reply.text)
        except grpc.aio.AioRpcError as error:
            raise _to_operator_error(self._folder, error) from error
        finally:
            stream.cancel()

    async def follow(self) -> AsyncIterator[BlockOutcome]:
        """Yield the outcome of each new block."""
        stream = self._stub.Receipts(operator_pb2.Empty(), metadata=_metadata())
        try:
            async for block in stream:
                yield BlockOutcome(block.height, tuple(block.accepted), block.refused)
        except grpc.aio.AioRpcError as error:
            raise _to_operator_error(self._folder, error) from error
        finally:
            stream.cancel()

    async def _invoke(self, declared: Call, /, *args: Any, **kwargs: Any) -> Any:
        """The result's type isn't checked here: mypy checks it where the daemon builds the document."""
        request = operator_pb2.Invocation(name=declared.name, arguments=declared.encode(*args, **kwargs))
        try:
            reply = await self._stub.Invoke(request, timeout=declared.timeout_s, metadata=_metadata())
        except grpc.aio.AioRpcError as error:
            raise self._failure(declared, error) from error
        result = declared.result(_document(reply))
        if isinstance(result, Outcome) and result.accepted:
            self._accepted = result.id
        return result

    def _failure(self, declared: Call, error: grpc.aio.AioRpcError) -> OperatorError:
        """The error of a call. It never lets a transaction that may have been sent look unsent."""
        transaction = str(dict(tuple(error.initial_metadata() or ())).get(TRANSACTION_KEY, ""))
        has_crashed = bool(transaction) and error.code() is grpc.StatusCode.UNKNOWN
        if has_crashed or (declared.submits and _is_reply_lost(error)):
            return _outcome_unknown(transaction)
        failure = _to_operator_error(self._folder, error)
        if not (self._accepted and isinstance(failure, DaemonUnreachable)):
            return failure
        # A command may fail after its transaction, such as while it reads what that has created. But the transaction
        # may also be from an earlier method of a `Member`.
        template = (
            "{error}\nEarlier, the ledger accepted transaction {transaction}, which may be part of this action. "
            "Check that before you repeat it: {lepton chain tx} {transaction}"
        )
        return DaemonUnreachable(Message.of(template, error=failure, transaction=self._accepted))


def query_blocking[T](folder: Path, topic: Topic[T]) -> T:
    """Like `OperatorClient.query`, for code without an event loop. Raises `OperatorError`."""
    with grpc.insecure_channel(f"unix:{socket_path(folder)}") as channel:
        stub = operator_pb2_grpc.OperatorStub(channel)  # type: ignore[no-untyped-call]
        declared = declaration_of(Calls.read)
        request = operator_pb2.Invocation(name=declared.name, arguments=declared.encode(topic.name, {}))
        try:
            return cast(T, _document(stub.Invoke(request, timeout=declared.timeout_s, metadata=_metadata())))
        except grpc.RpcError as error:
            raise _to_operator_error(folder, error) from error


def _document(reply: operator_pb2.Json) -> Any:
    return decode_layouts(json.loads(reply.text), reply.layouts)


def _metadata() -> tuple[tuple[str, str | bytes], ...]:
    """What each call carries besides its arguments."""
    return ((RELEASE_KEY, __version__), *to_metadata(caller()), *remarks_metadata())


def _is_reply_lost(error: grpc.aio.AioRpcError) -> bool:
    if error.code() is grpc.StatusCode.UNAVAILABLE:
        return _NEVER_CONNECTED not in (error.details() or "")
    # A daemon that shuts down cancels its calls.
    return error.code() in (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)


def _outcome_unknown(transaction: str) -> OutcomeUnknown:
    if transaction:
        message = Message.error(
            OUTCOME_UNKNOWN,
            "the outcome is unknown: the daemon stopped answering after it had sent transaction {transaction}, which "
            "may take effect for ten minutes. Before you repeat this, let the daemon catch up, and run: "
            "{lepton chain tx} {transaction}",
            transaction=transaction,
        )
    else:
        message = Message.error(
            OUTCOME_UNKNOWN,
            "the outcome is unknown: the daemon stopped answering, and may have sent a transaction that still takes "
            "effect. Check that before you repeat this. To see whether the daemon runs: {lepton status}",
        )
    return OutcomeUnknown(message, transaction)


def _to_operator_error(folder: Path, error: grpc.RpcError) -> OperatorError:
    code = error.code()
    if code in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
        socket = socket_path(folder)
        if socket.exists() and not os.access(socket, os.W_OK):
            return DaemonUnreachable(whose(folder))
        return DaemonUnreachable(
            Message.of(
                "the daemon of {folder} is not responding: wait a moment if it was just started, or start it with: "
                "{lepton run}",
                folder=folder,
            )
        )
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return DaemonUnreachable(f"the daemon of {folder} did not respond in time; see its log")
    if code is grpc.StatusCode.UNIMPLEMENTED:
        # Callers take `DaemonRefused` for an answer, and `DaemonUnreachable` for a daemon that has stopped.
        return OperatorError(
            f"the daemon of {folder} runs another release of Lepton than this program, which has {__version__}: "
            "restart the daemon after an upgrade, and use the same release for both"
        )
    layouts = dict(tuple(error.trailing_metadata() or ())).get(LAYOUTS_KEY, b"")
    return refusal_error(decode_layouts(error.details() or code.name, layouts))
