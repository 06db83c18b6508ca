"""Finds the grants that were already in force when an audit's period began. No transaction in it need name them."""

from collections.abc import Iterator

from node.base.codec import decode
from node.base.types import Digest
from node.edge.storage import SqliteReader
from node.ledger.audit import Audit, rows, uses
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view


def earlier_keys(reader: SqliteReader, before: Audit, from_ms: int) -> Iterator[bytes]:
    """The keys of the records that prove those grants. `before` has the subject's transactions up to `from_ms`."""
    for id_ in dict.fromkeys((*_open_in_blocks(before), *_open_in_state(reader, from_ms))):
        basis = access.basis(reader, id_)
        if basis is None or not before.subject.covers(basis.data, basis.recipient):
            continue
        terms = access.terms_of(reader, basis)
        if terms.ends_ms is not None and terms.ends_ms <= from_ms:
            continue
        if basis.operation is None:
            yield f"sharing/authorization/{id_.hex()}".encode()
            yield f"sharing/grant/{basis.data}/{basis.recipient}".encode()
        else:
            yield f"access/request/{id_.hex()}".encode()
        if terms.agreement is not None:
            yield f"agreements/agreement/{terms.agreement.hex()}".encode()


def _open_in_blocks(before: Audit) -> Iterator[Digest]:
    """It includes those that have ended since, whose records no longer say when they were granted."""
    for use in uses(before, rows(before)):
        if use.decided is not None and "refused" not in use.decided.events and use.ended is None:
            yield Digest(use.basis)


def _open_in_state(reader: SqliteReader, from_ms: int) -> Iterator[Digest]:
    """It includes those whose blocks are pruned."""
    for key, value in view(reader, access.NAME).scan("request/"):
        id_ = Digest(bytes.fromhex(key.removeprefix("request/")))
        is_earlier = decode(access.Request, value).changed_ms < from_ms
        if is_earlier and access.grant_refusal(reader, id_, time_ms=from_ms) is None:
            yield id_
    for _, value in view(reader, sharing.NAME).scan("grant/"):
        record = decode(sharing.Grant, value)
        if record.in_force and record.since_ms < from_ms:
            yield record.transaction
