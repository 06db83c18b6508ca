"""Builds an audit from a member's ledger on disk. Runs outside the daemon, so that it doesn't slow it down.

The database finds blocks that may be relevant by searching their bytes; only those are decoded. A large audit is
divided into parts by time, so that nobody can hide an access behind thousands of other transactions.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from node.app.admin.audit_period import earlier_keys
from node.base.codec import encode
from node.base.types import CertifiedBlock, Digest, Height, MemberSet, Receipt, Transaction
from node.edge.storage import SqliteReader
from node.ledger import system
from node.ledger.audit import AUDITED, Audit, AuditedBlock, Concern, ProvenEntry, Subject, rows, status_keys
from node.ledger.audit.proof import STATUSES_MAX
from node.ledger.audit.selection import audited_payload
from node.ledger.contracts import studies
from node.ledger.errors import Unprovable
from node.ledger.inclusion import entries_of
from node.ledger.light_client import build_path, minimal_header
from node.ledger.tree import prove_key

PART_BYTES_MAX = 3 << 20
"""Size limit for the transactions and proofs in one part; a single block may exceed it. It keeps the file below
`FILE_BYTES_MAX`: JSON escaping can take six bytes per byte, and each text appears twice."""


def gather(
    reader: SqliteReader,
    subject: Subject,
    *,
    from_ms: int = 0,
    until_ms: int | None = None,
    progress: Callable[[int], None] = lambda height: None,
) -> Iterator[Audit]:
    """Yield all of the ledger's records about the subject, in one or more chronological parts.

    `reader` must be frozen. `progress` is called with heights. Raises `Unprovable` if there is no block yet.
    """
    head = reader.height()
    if head == 0:
        raise Unprovable("nothing to audit: the chain has no blocks yet")
    members = list(system.set_history(reader))
    path = build_path(members, reader.certified_header, head)

    earlier: list[AuditedBlock] = []

    def part(since_ms: int, before_ms: int | None, blocks: Sequence[AuditedBlock]) -> Audit:
        audit = Audit(subject, since_ms, before_ms, reader.base(), path.steps, tuple(blocks), path.target, ())
        keys = list(status_keys(subject, rows(audit), _members_at(members, head).orgs))
        if from_ms and since_ms == from_ms:
            before = replace(audit, from_ms=0, until_ms=from_ms, blocks=tuple(earlier))
            keys = list(dict.fromkeys((*keys, *earlier_keys(reader, before, from_ms))))
        # No transaction shows the terms that a rule has given to a grant.
        terms = [key.replace(b"/request/", b"/terms/") for key in keys if key.startswith(b"access/request/")]
        keys += [key for key in terms if reader.get(key) is not None]
        statuses = tuple(ProvenEntry(key, reader.get(key), prove_key(reader, key)) for key in keys[:STATUSES_MAX])
        return replace(audit, statuses=statuses)

    since_ms, blocks, size = from_ms, list[AuditedBlock](), 0
    for height, indices in sorted(_find_transactions(reader, subject, progress).items()):
        certified, receipts = _block(reader, height)
        time_ms = certified.block.header.time_ms
        if until_ms is not None and time_ms >= until_ms:
            continue
        entries = entries_of(certified.block.transactions, receipts, sorted(indices))
        block = AuditedBlock(minimal_header(reader.certified_header, height, _members_at(members, height)), entries)
        if time_ms < from_ms:
            earlier.append(block)
            continue
        block_bytes = sum(len(encode(entry)) for entry in entries)
        if blocks and size + block_bytes > PART_BYTES_MAX:
            yield part(since_ms, time_ms, blocks)
            since_ms, blocks, size = time_ms, [], 0
        blocks.append(block)
        size += block_bytes
    yield part(since_ms, until_ms, blocks)


def _find_transactions(
    reader: SqliteReader, subject: Subject, progress: Callable[[int], None]
) -> dict[Height, set[int]]:
    """Find transactions about the subject: the heights, and the positions in their blocks.

    This includes blocks before the requested time, because an old request may explain a later fetch.
    """
    concern = Concern(subject)
    positions: dict[Height, set[int]] = {}
    for height in reader.heights_containing([encode(name) for name in AUDITED]):
        certified, receipts = _block(reader, height)
        for index, (transaction, receipt) in enumerate(zip(certified.block.transactions, receipts, strict=True)):
            if not _is_others_version(subject, transaction, receipt) and concern.takes(transaction, receipt):
                positions.setdefault(height, set()).add(index)
        progress(height)
    # Also transactions that these refer to, such as a job's proposal.
    for id_ in concern.named:
        record = reader.transaction(Digest(id_))
        if record is not None:
            positions.setdefault(record.height, set()).add(record.index)
    return positions


def _is_others_version(subject: Subject, transaction: Transaction, receipt: Receipt) -> bool:
    """Whether it amends or refreshes a study without naming the subject.

    That may go on without the subject. If it is approved with the subject's data, the approval brings it in.
    """
    if transaction.body.contract != studies.CONTRACT:
        return False
    payload = audited_payload(transaction, receipt)
    is_version = isinstance(payload, studies.Refresh) or getattr(payload, "amends", None) is not None
    return is_version and not Concern(subject).takes(transaction, receipt)


def _block(reader: SqliteReader, height: Height) -> tuple[CertifiedBlock, tuple[Receipt, ...]]:
    certified, receipts = reader.block(height), reader.receipts(height)
    assert certified is not None, "the height came from the database"
    assert receipts is not None, "an unpruned block has receipts"
    return certified, receipts


def _members_at(history: list[tuple[Height, MemberSet]], height: Height) -> MemberSet:
    return next(members for first, members in reversed(history) if first <= height)
