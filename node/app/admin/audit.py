"""Makes an audit from a member's ledger on disk, in its own process, so that the daemon is not slowed down.

The database finds blocks that may be relevant by searching their bytes; only those are decoded. A large audit is
divided into parts by time, so that nobody can hide an access behind thousands of other transactions.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from node.base.codec import encode
from node.base.types import CertifiedBlock, Digest, Height, MemberSet, Receipt
from node.edge.storage import SqliteReader
from node.ledger import system
from node.ledger.audit import AUDITED, Audit, AuditedBlock, Concern, ProvenEntry, Subject, rows, standing_keys
from node.ledger.audit.proof import STANDINGS_MAX
from node.ledger.errors import Unprovable
from node.ledger.inclusion import entries_of
from node.ledger.light_client import build_path, kept_header
from node.ledger.tree import prove_key

PART_BYTES_MAX = 3 << 20
"""Transactions and proofs in one part; a single block may have more. The limit keeps the part's file readable: JSON may
need six bytes for one, and contains the texts twice."""


def gather(
    reader: SqliteReader,
    subject: Subject,
    *,
    from_ms: int = 0,
    until_ms: int | None = None,
    progress: Callable[[int], None] = lambda height: None,
) -> Iterator[Audit]:
    """Everything that this member's ledger has about the subject, in one or more parts that follow each other in time.

    `reader` must be frozen. `progress` is called with heights. Raises `Unprovable` if there is no block yet.
    """
    head = reader.height()
    if head == 0:
        raise Unprovable("there is no block yet, so there is nothing to audit")
    members = list(system.set_history(reader))
    path = build_path(members, reader.certified_header, head)

    def part(since_ms: int, before_ms: int | None, blocks: Sequence[AuditedBlock]) -> Audit:
        audit = Audit(subject, since_ms, before_ms, reader.base(), path.steps, tuple(blocks), path.target, ())
        keys = list(standing_keys(subject, rows(audit), _members_at(members, head).orgs))
        statuses = tuple(ProvenEntry(key, reader.get(key), prove_key(reader, key)) for key in keys[:STANDINGS_MAX])
        return replace(audit, statuses=statuses)

    since_ms, blocks, size = from_ms, list[AuditedBlock](), 0
    for height, indices in sorted(_places(reader, subject, progress).items()):
        certified, receipts = _block(reader, height)
        time_ms = certified.block.header.time_ms
        if time_ms < from_ms or (until_ms is not None and time_ms >= until_ms):
            continue
        entries = entries_of(certified.block.transactions, receipts, sorted(indices))
        more = sum(len(encode(entry)) for entry in entries)
        if blocks and size + more > PART_BYTES_MAX:
            yield part(since_ms, time_ms, blocks)
            since_ms, blocks, size = time_ms, [], 0
        blocks.append(AuditedBlock(kept_header(reader.certified_header, height, _members_at(members, height)), entries))
        size += more
    yield part(since_ms, until_ms, blocks)


def _places(reader: SqliteReader, subject: Subject, progress: Callable[[int], None]) -> dict[Height, set[int]]:
    """Find transactions about the subject: the heights, and the positions in their blocks.

    This includes blocks before the requested time, because an old request may explain a later fetch.
    """
    concern = Concern(subject)
    found: dict[Height, set[int]] = {}
    for height in reader.heights_holding([encode(name) for name in AUDITED]):
        certified, receipts = _block(reader, height)
        for index, (transaction, receipt) in enumerate(zip(certified.block.transactions, receipts, strict=True)):
            if concern.takes(transaction, receipt):
                found.setdefault(height, set()).add(index)
        progress(height)
    # Also transactions that these refer to, such as a job's proposal.
    for id_ in concern.named:
        record = reader.transaction(Digest(id_))
        if record is not None:
            found.setdefault(record.height, set()).add(record.index)
    return found


def _block(reader: SqliteReader, height: Height) -> tuple[CertifiedBlock, tuple[Receipt, ...]]:
    certified, receipts = reader.block(height), reader.receipts(height)
    assert certified is not None, "the database has just named this height"
    assert receipts is not None, "a block that is kept whole has its receipts"
    return certified, receipts


def _members_at(history: list[tuple[Height, MemberSet]], height: Height) -> MemberSet:
    return next(members for first, members in reversed(history) if first <= height)
