"""Records in the audit trail what people ask of the daemon, and each use of this member's data."""

import asyncio
import secrets
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import structlog

from node import __version__
from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError
from node.app.consent.lifecycle.audit_facts import Fact, Facts
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.consent.lifecycle.withdrawals import withdrawal_of
from node.app.folder.audit_trail import AuditTrail, TrailUnwritable
from node.base.codec import DecodeError, decode
from node.base.ml.ports import LearnerError
from node.base.ports import Writes
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest, Height, data_owner
from node.edge.rpc import PENDING, OperatorRefusal, Outcome
from node.edge.rpc.actor import ACTOR
from node.engine.capability import Capability
from node.ledger.contracts import studies, tasks
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView

FETCH_PREFIX: Final = b"access/fetch/"
REMEMBERED_MAX: Final = 4096
UNRECORDED: Final = "this member uses no data while it cannot write its audit trail; its log has the cause"
"""Other members may see this."""

log = structlog.get_logger()


class Auditor(Capability):
    """A use or a consent is recorded before it happens, and does not happen otherwise. A withdrawal never waits."""

    def __init__(self, facts: Facts, open_records: Callable[[], StudyRecords], *, is_restored: bool) -> None:
        """`is_restored` says that the vote log is missing, as after a restore from a backup."""
        self._trail = AuditTrail(facts.folder)
        self._facts = facts
        self._open_records = open_records
        self._recorded: dict[str, None] = {}
        """The `ref` of the latest uses, which saves searching the trail in each round."""
        self._lock = threading.Lock()
        self._fetches: dict[Digest, Fetched] = {}
        self._wake = asyncio.Event()
        self._trail.record("restored" if is_restored else "daemon-started", actor=None, release=__version__)

    async def submit(
        self, contract: str, method: str, payload: bytes, send: Callable[[], Awaitable[Outcome]]
    ) -> Outcome:
        """Record a person's transaction, `send` it, and record the outcome. Raises `OperatorRefusal`."""
        if ACTOR.get() is None:
            return await send()
        attempt, writing = secrets.token_hex(8), None
        if withdrawal_of(contract, method, payload) is None:
            event, fields = self._facts.call(contract, method, payload)
            if event == "study-approved":
                fields["omitted_columns"] = await asyncio.to_thread(self._omitted, payload)
            await self._require(event, attempt=attempt, **fields)
        else:
            # The task starts after `send` has put the withdrawal into force.
            writing = asyncio.create_task(self._record_withdrawal(contract, method, payload, attempt))
        result: dict[str, Any] = {"result": "unknown"}
        try:
            outcome = await send()
            result = {"result": _result(outcome), "transaction": outcome.transaction or None}
            return outcome
        except OperatorRefusal as refusal:
            result = {"result": f"rejected: {refusal}"}
            raise
        finally:
            if writing is not None:
                await writing
            await asyncio.to_thread(partial(self._trail.record, "outcome", actor=None, attempt=attempt, **result))

    async def submit_together(
        self, contract: str, method: str, payloads: Sequence[bytes], send: Callable[[], Awaitable[list[Outcome]]]
    ) -> list[Outcome]:
        """Like `submit`, for several transactions that `send` sends at once. None of them may be a withdrawal."""
        if ACTOR.get() is None:
            return await send()
        attempts = [secrets.token_hex(8) for _ in payloads]
        for attempt, payload in zip(attempts, payloads, strict=True):
            event, fields = self._facts.call(contract, method, payload)
            await self._require(event, attempt=attempt, **fields)
        outcomes = await send()
        for attempt, outcome in zip(attempts, outcomes, strict=True):
            result: dict[str, Any] = {"result": _result(outcome), "transaction": outcome.transaction or None}
            await asyncio.to_thread(partial(self._trail.record, "outcome", actor=None, attempt=attempt, **result))
        return outcomes

    async def on_batch(self, calls: Sequence[tuple[str, str, bytes]]) -> None:
        """Call before sending many transactions at once, which are only counted. Raises `OperatorRefusal`."""
        await self._require("transactions-sent", calls=Counter(f"{name}.{method}" for name, method, _ in calls))

    async def on_job(self, job: JobView) -> None:
        """Call before a job or a query reads rows. Raises `LearnerError`."""
        if job.id.hex() not in self._recorded:
            await self._use(self._facts.job(job) if job.study is None else self._facts.query(job), job.proposed_ms or 0)

    async def on_refusal(self, query: JobView, payload: bytes) -> None:
        """Call after the daemon has refused a query by itself, which it may repeat."""
        with suppress(LearnerError):
            await self._use(self._facts.call("training", "refuse", payload), query.proposed_ms)

    async def on_task(self, id_: Digest, data: str, version: int) -> None:
        """Call before a task reads a data set. Raises `LearnerError`."""
        task = tasks.task(view(self._facts.state, tasks.NAME), id_)
        await self._use(self._facts.task(id_, data, version), 0 if task is None else task.proposed_ms)

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Note fetches when the ledger has them, because a member with a replica may serve them."""
        for key, value in () if writes is None else writes.state:
            if key.startswith(FETCH_PREFIX) and value is not None:
                self._fetches[fetch_id(key)] = decode(Fetched, value)
                self._wake.set()

    async def run(self) -> None:
        while True:
            self._wake.clear()
            while self._fetches:
                fetch = self._fetches.pop(id_ := next(iter(self._fetches)))
                if data_owner(fetch.data) == self._facts.org:
                    # The report then takes it from the ledger.
                    with suppress(LearnerError):
                        event, fields = self._facts.fetch(id_, fetch)
                        await self._use(Fact(event, {**fields, "at_ms": fetch.time_ms}), fetch.time_ms)
            await self._wake.wait()

    async def _use(self, fact: Fact, since_ms: int) -> None:
        try:
            await asyncio.to_thread(self._require_once, fact, since_ms)
        except (TrailUnwritable, OSError) as error:
            log.error("cannot record a use of data in the audit trail", reason=str(error))
            raise LearnerError(UNRECORDED) from error

    def _require_once(self, fact: Fact, since_ms: int) -> None:
        ref = fact.fields["ref"]
        with self._lock:
            if ref not in self._recorded and not self._trail.has(ref, since_ms):
                self._trail.require(fact.event, actor=None, **fact.fields)
            self._recorded[ref] = None
            if len(self._recorded) > REMEMBERED_MAX:
                del self._recorded[next(iter(self._recorded))]

    def _omitted(self, approval: bytes) -> list[str] | None:
        """The columns that an approval of a study leaves out; None if there are none, or it has no record. Blocks."""
        with suppress(DecodeError, AnalyticsError, OSError):
            call = decode(studies.Approve, approval)
            stored = self._open_records().choices(call.study, call.data)
            return list(Choices.model_validate_json(stored.choices).omit) or None
        return None

    async def _record_withdrawal(self, contract: str, method: str, payload: bytes, attempt: str) -> None:
        event, fields = self._facts.call(contract, method, payload)
        await asyncio.to_thread(partial(self._trail.record, event, attempt=attempt, **fields))

    async def _require(self, event: str, **fields: Any) -> None:
        # A plain file's fingerprint is salted, so its approval also gets the digest that `sha256sum` prints.
        if event in ("job-approved", "study-approved") and "data" in fields and "version" not in fields:
            with suppress(OSError):
                fields["sha256"] = await asyncio.to_thread(digest_of, self._facts.folder.root / fields["data"])
        try:
            await asyncio.to_thread(partial(self._trail.require, event, **fields))
        except TrailUnwritable as error:
            raise OperatorRefusal(f"nothing was sent: {error}") from error


def fetch_id(key: bytes) -> Digest:
    """The transaction of the fetch that has this key in the ledger's state."""
    return Digest(bytes.fromhex(key.removeprefix(FETCH_PREFIX).decode()))


def _result(outcome: Outcome) -> str:
    if outcome.final:
        return "accepted" if outcome.accepted else f"rejected: {outcome.reason}"
    return "in force at this member" if outcome.code == PENDING else "sent"
