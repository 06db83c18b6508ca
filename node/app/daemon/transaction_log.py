"""Logs the way of transactions: called by the operator, sent by a peer, in a block.

Every line has the transaction's id, which is the same at all members, and the id of the job or task that it is about:
that is the id of the transaction by which it was proposed.
"""

import structlog

from node.base.codec import DecodeError, decode
from node.base.ports import ChainReader, OnMessage, Writes
from node.base.types import Height, OrgId, Transaction, Transactions
from node.engine.capability import Capability
from node.engine.guard import TRANSACTIONS, kind_of
from node.ledger.audit import payload_of


class Journal(Capability):
    """Logs what became of every transaction in its block."""

    def __init__(self, org: OrgId, chain: ChainReader) -> None:
        self._log = structlog.get_logger().bind(org=org)
        self._chain = chain

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Log the outcomes of the block's transactions."""
        certified, receipts = self._chain.block(height), self._chain.receipts(height)
        if certified is None or receipts is None:
            return
        for transaction, receipt in zip(certified.block.transactions, receipts, strict=True):
            outcome = {"height": height, "accepted": receipt.accepted, "code": receipt.code}
            self._log.debug("transaction in a block", **outcome, **_described(transaction))


def overhearing(org: OrgId, on_message: OnMessage) -> OnMessage:
    """Calls `on_message`, after it has logged the transactions that the message brings."""
    log = structlog.get_logger().bind(org=org)

    def overhear(peer: OrgId, message: bytes) -> None:
        for transaction in _transactions(message):
            log.debug("transaction from a peer", peer=peer, **_described(transaction))
        on_message(peer, message)

    return overhear


def subject(contract: str, method: str, payload: bytes) -> dict[str, str]:
    """The id of the job or task that a call is about, as a field for the log; empty for any other call."""
    call = payload_of(contract, method, payload)
    return {name: found.hex() for name in ("job", "task") if isinstance(found := getattr(call, name, None), bytes)}


def _described(transaction: Transaction) -> dict[str, str]:
    body = transaction.body
    call = f"{body.contract}.{body.method}"
    return {"transaction": transaction.id.hex(), "by": body.org, "call": call} | subject(
        body.contract, body.method, body.payload
    )


def _transactions(message: bytes) -> list[Transaction]:
    """The transactions that a peer's message brings; none if it cannot be read, which the engine then deals with."""
    if kind_of(message) != TRANSACTIONS:
        return []
    try:
        # The first byte is the kind.
        return [decode(Transaction, form) for form in decode(Transactions, message[1:]).forms]
    except DecodeError:
        return []
