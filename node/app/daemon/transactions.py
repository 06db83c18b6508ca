"""Sends a call as a transaction, and reports its outcome to the operator and the log."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

import structlog

from node.app.consent.lifecycle.withdrawals import withdrawal_of
from node.app.daemon.auditor import Auditor
from node.app.daemon.transaction_log import subject
from node.base.types import Digest
from node.edge.rpc import OperatorRefusal, Outcome
from node.edge.rpc.awaited import announce
from node.engine.loop import Engine, SubmissionRefused
from node.engine.submitter import Submitter
from node.ledger.contracts import membership
from node.ledger.messages import refusal_message

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Transactions:
    """Each call is submitted once. Methods raise `OperatorRefusal`, whose cause is a `SubmissionRefused`."""

    engine: Engine
    submitter: Submitter
    auditor: Auditor

    async def submit(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        """Sign and send a transaction; with `wait_s`, wait for its block."""
        send = partial(self._send, contract, method, payload, wait_s)
        # `Withdrawals` records a withdrawal once, however often it is submitted.
        is_withdrawal = withdrawal_of(contract, method, payload) is not None
        return await (send() if is_withdrawal else self.auditor.submit(contract, method, payload, send))

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Digest | SubmissionRefused]:
        """Like `Submitter.submit_many`, for a person."""
        await self.auditor.on_batch(calls)
        return await self.submitter.submit_many(calls)

    async def support_together(self, payloads: Sequence[bytes], wait_s: float) -> list[Outcome]:
        """Send votes for motions in one batch, so that they get into the same block, and wait for it."""
        calls = [(membership.NAME, "support", payload) for payload in payloads]
        send = partial(self._send_together, calls, wait_s)
        return await self.auditor.submit_together(membership.NAME, "support", payloads, send)

    async def _send_together(self, calls: Sequence[tuple[str, str, bytes]], wait_s: float) -> list[Outcome]:
        try:
            results = await self.submitter.submit_many(calls)
        except SubmissionRefused as refused:
            raise OperatorRefusal(f"{refused} ({refused.code})") from refused
        deadline_s = time.monotonic() + wait_s
        outcomes = []
        for call, result in zip(calls, results, strict=True):
            if isinstance(result, SubmissionRefused):
                raise OperatorRefusal(f"{result} ({result.code})") from result
            outcomes.append(await self.wait(result, *call, deadline_s - time.monotonic()))
        return outcomes

    async def _send(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        try:
            id_ = await self.submitter.submit(contract, method, payload)
        except SubmissionRefused as refused:
            raise OperatorRefusal(f"{refused} ({refused.code})") from refused
        log.info("transaction submitted", **_log_fields(id_, contract, method, payload))
        return _unfinished(id_) if wait_s is None else await self.wait(id_, contract, method, payload, wait_s)

    async def wait(self, id_: Digest, contract: str, method: str, payload: bytes, wait_s: float) -> Outcome:
        """Wait for the block of a transaction that was sent."""
        announce(id_)
        try:
            async with asyncio.timeout(wait_s):
                record = await self.engine.final(id_)
        except TimeoutError:
            return _unfinished(id_)
        except SubmissionRefused as refused:
            raise OperatorRefusal(f"{refused} ({refused.code})") from refused
        receipt, fields = record.receipt, _log_fields(id_, contract, method, payload)
        log.info("transaction final", **fields, height=record.height, accepted=receipt.accepted, code=receipt.code)
        reason = refusal_message(contract, receipt.code, receipt.reason)
        return Outcome(id_, True, record.height, receipt.accepted, receipt.code, reason)


def _unfinished(id_: Digest) -> Outcome:
    return Outcome(id_, False, 0, False, "", "")


def _log_fields(id_: Digest, contract: str, method: str, payload: bytes) -> dict[str, str]:
    return {"transaction": id_.hex(), "call": f"{contract}.{method}", **subject(contract, method, payload)}
