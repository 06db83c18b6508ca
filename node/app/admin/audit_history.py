"""The decisions and uses of a member's data that its ledger knows, also from before it had an audit trail."""

from collections.abc import Iterator
from typing import Final

from node.app.consent.lifecycle.audit_facts import Fact, Facts
from node.app.daemon.auditor import FETCH_PREFIX, fetch_id
from node.base.codec import decode, encode
from node.base.types import Digest, Receipt, Transaction, data_owner
from node.edge.storage import SqliteReader
from node.ledger.audit import REQUEST_CALLS, payload_of
from node.ledger.contracts import access, studies, tasks, training
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView

_DECISIONS: Final = {
    "access": ("grant", "grant-terms", "grant-agreed", "refuse", "revoke"),
    "sharing": ("register", "authorize", "unauthorize"),
    "studies": ("approve", "refuse", "withdraw"),
    "training": ("approve", "approve-secure", "approve-signed", "refuse", "leave"),
}
_NEEDLES: Final = [
    encode(name)
    for name in ("access", "sharing", "approve", "approve-secure", "approve-signed", "refuse", "withdraw", "leave")
]
"""One of these is in each block that has a decision."""


def history(facts: Facts, ledger: SqliteReader) -> Iterator[tuple[int, Fact]]:
    """Each fact with its time. Decisions are in blocks, which may be pruned. Uses are in the state, which is not."""
    for height in ledger.heights_containing(_NEEDLES):
        certified, receipts = ledger.block(height), ledger.receipts(height)
        assert certified is not None, "the height came from the database"
        for transaction, receipt in zip(certified.block.transactions, receipts or (), strict=True):
            if receipt.accepted and (fact := _decision(facts, transaction, receipt)) is not None:
                yield certified.block.header.time_ms, Fact(fact.event, {**fact.fields, "transaction": transaction.id})
    yield from _jobs_and_queries(facts, ledger)
    yield from _tasks(facts)
    for key, value in ledger.scan(FETCH_PREFIX):
        if data_owner((fetch := decode(Fetched, value)).data) == facts.org:
            yield fetch.time_ms, facts.fetch(fetch_id(key), fetch)
    for _, value in ledger.scan(b"access/deleted/"):
        if data_owner((deletion := decode(access.Deletion, value)).data) == facts.org:
            fields = {"ref": deletion.transaction.hex(), **facts.grant(deletion.basis)}
            yield deletion.time_ms, Fact("deletion-stated-by-the-recipient", fields)


def _decision(facts: Facts, transaction: Transaction, receipt: Receipt) -> Fact | None:
    body = transaction.body
    if f"{body.contract}.{body.method}" in REQUEST_CALLS and any(one.name == "granted" for one in receipt.events):
        if data_owner(payload_of(body.contract, body.method, body.payload).data) != facts.org:
            return None
        return Fact("access-granted-by-rules", {"ref": transaction.id.hex(), **facts.grant(transaction.id)})
    if body.org != facts.org or body.method not in _DECISIONS.get(body.contract, ()):
        return None
    fact = facts.call(body.contract, body.method, body.payload)
    # The daemon approves most queries by itself.
    return None if fact.event == "query-approved" else fact


def _jobs_and_queries(facts: Facts, ledger: SqliteReader) -> Iterator[tuple[int, Fact]]:
    def has_read(job: JobView) -> bool:
        return job.current is not None and any(approval.org == facts.org for approval in job.approvals)

    def started_ms(job: JobView) -> int:
        is_stored = job.started >= ledger.base() and (certified := ledger.block(job.started)) is not None
        return certified.block.header.time_ms if is_stored and certified else job.proposed_ms or 0

    jobs, plans = view(ledger, training.CONTRACT), view(ledger, studies.CONTRACT)
    for id_ in training.job_ids_beginning(jobs, ""):
        if (job := training.job(jobs, id_)) is not None and has_read(job):
            yield started_ms(job), facts.job(job)
    for study in studies.studies_of(plans, facts.org):
        for query in filter(has_read, studies.queries(plans, study.id) if facts.org in study.terms.owners else ()):
            yield started_ms(query), facts.query(query)


def _tasks(facts: Facts) -> Iterator[tuple[int, Fact]]:
    book = view(facts.state, tasks.NAME)
    for key, value in book.scan("task/"):
        id_, task = Digest(bytes.fromhex(key.removeprefix("task/"))), decode(tasks.Task, value)
        if task.terms.sources and tasks.runner(book, id_, facts.org).taken:
            for data in sorted({source.data for source in task.terms.sources if data_owner(source.data) == facts.org}):
                yield task.proposed_ms, facts.task(id_, data)
