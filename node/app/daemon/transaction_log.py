"""Traces transactions in the log, from submission through gossip to commit.

Each line has the transaction's id, which is the same at all members. If the transaction concerns a job or task, the
line also has its id, which is that of the transaction that proposed it.
"""

import structlog

from node.base.codec import DecodeError, decode
from node.base.ports import ChainReader, OnMessage, Writes
from node.base.types import Height, OrgId, Transaction, Transactions
from node.engine.capability import Capability
from node.engine.guard import TRANSACTIONS, kind_of
from node.ledger.audit import payload_of


class Journal(Capability):
    """Logs the outcome of every committed transaction."""

    def __init__(self, org: OrgId, chain: ChainReader) -> None:
        self._log = structlog.get_logger().bind(org=org)
        self._chain = chain

    def on_block(self, height: Height, writes: Writes | None) -> None:
        certified, receipts = self._chain.block(height), self._chain.receipts(height)
        if certified is None or receipts is None:
            return
        for transaction, receipt in zip(certified.block.transactions, receipts, strict=True):
            outcome = {"height": height, "accepted": receipt.accepted, "code": receipt.code}
            self._log.debug("transaction in a block", **outcome, **_log_fields(transaction))


def with_transaction_logging(org: OrgId, on_message: OnMessage) -> OnMessage:
    """Wrap `on_message` to log the transactions in each message."""
    log = structlog.get_logger().bind(org=org)

    def log_and_forward(peer: OrgId, message: bytes) -> None:
        for transaction in _transactions(message):
            log.debug("transaction from a peer", peer=peer, **_log_fields(transaction))
        on_message(peer, message)

    return log_and_forward


def subject(contract: str, method: str, payload: bytes) -> dict[str, str]:
    """Return the log field with the id of the job or task that a call concerns, if any."""
    call = payload_of(contract, method, payload)
    return {name: id_.hex() for name in ("job", "task") if isinstance(id_ := getattr(call, name, None), bytes)}


def _log_fields(transaction: Transaction) -> dict[str, str]:
    body = transaction.body
    call = f"{body.contract}.{body.method}"
    return {"transaction": transaction.id.hex(), "by": body.org, "call": call} | subject(
        body.contract, body.method, body.payload
    )


def _transactions(message: bytes) -> list[Transaction]:
    """Decode the transactions in a peer's message. Malformed messages are left to the engine."""
    if kind_of(message) != TRANSACTIONS:
        return []
    try:
        # The first byte is the kind.
        return [decode(Transaction, form) for form in decode(Transactions, message[1:]).forms]
    except DecodeError:
        return []
