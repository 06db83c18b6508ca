"""The contents of an audit, and their verification: transactions and receipts with proofs, and one trust path."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from node.base import crypto
from node.base.ports import Verifier
from node.base.types import CertifiedHeader, Digest, Genesis, Height
from node.ledger.audit.selection import Concern, Subject
from node.ledger.errors import Untrusted
from node.ledger.inclusion import ProvenTransaction, check_entry
from node.ledger.light_client import Step, Trusted, verify_headers
from node.ledger.tree import StateProof, verify_key

ENTRIES_MAX = 20_000
STATUSES_MAX = 10_000
"""Generous on purpose, because a missing final state could hide a revocation."""


@dataclass(frozen=True, slots=True)
class AuditedBlock:
    """The transactions of one block that belong to an audit."""

    certified: CertifiedHeader
    entries: tuple[ProvenTransaction, ...]
    """In the block's order."""


@dataclass(frozen=True, slots=True)
class ProvenEntry:
    """The value of a key after the audit's last block, with proof; None if it has none."""

    key: bytes
    value: bytes | None
    proof: StateProof


@dataclass(frozen=True, slots=True)
class Audit:
    """Everything that a member's ledger has about a subject."""

    subject: Subject
    from_ms: int
    """Block times from here on; 0 for all."""
    until_ms: int | None
    """Block times before this; None for all."""
    base: Height
    """The exporting member's first unpruned block. The audit cannot contain earlier transactions."""
    steps: tuple[Step, ...]
    blocks: tuple[AuditedBlock, ...]
    """Ascending."""
    head: CertifiedHeader
    statuses: tuple[ProvenEntry, ...]

    @property
    def is_windowed(self) -> bool:
        """Whether the audit is limited to a time range."""
        return bool(self.from_ms) or self.until_ms is not None


def verify_audit(genesis: Genesis, audit: Audit, verify: Verifier = crypto.verify) -> Trusted:
    """Verify an audit and return its last header. Raises `Untrusted` unless:

    - every header follows from the genesis, and the members at its height signed it;
    - every transaction is in its block with its receipt, appears once, and is within the audit's time range;
    - every transaction concerns the subject, which can only be checked without a time range;
    - every entry in `statuses` matches the last header's state root;
    - for a data set, the authorisation of each member is included, because nothing else shows that none is missing.
    """
    if sum(len(block.entries) for block in audit.blocks) > ENTRIES_MAX or len(audit.statuses) > STATUSES_MAX:
        raise Untrusted(f"the audit exceeds the limit of {ENTRIES_MAX} transactions or {STATUSES_MAX} state entries")
    if bool(audit.subject.data) == bool(audit.subject.org):
        raise Untrusted("an audit must be about either a data set or an organisation")
    headers = [block.certified for block in audit.blocks]
    if not headers or headers[-1].header.height != audit.head.header.height:
        headers.append(audit.head)
    elif headers[-1] != audit.head:
        raise Untrusted("the audit has two headers for its head")
    trusted = verify_headers(genesis, audit.steps, headers, verify)
    seen: set[Digest] = set()
    for block, at in zip(audit.blocks, trusted, strict=False):
        _check_block(audit, block, at, seen)
    if not audit.is_windowed:
        _check_concern(audit)
    keys = [status.key for status in audit.statuses]
    if len(set(keys)) < len(keys):
        raise Untrusted("the audit has two state entries with the same key")
    for status in audit.statuses:
        if not verify_key(trusted[-1].header.state_root, status.key, status.value, status.proof):
            raise Untrusted("a state entry does not match the state root of the audit's last block")
    if audit.subject.data:
        needed = {f"sharing/grant/{audit.subject.data}/{org}".encode() for org in trusted[-1].members.orgs}
        if not needed <= set(keys):
            raise Untrusted("the audit lacks the authorisation status of at least one member")
    return trusted[-1]


def joined(parts: Sequence[Audit]) -> Audit:
    """Join the verified parts of an audit, in order. Raises `Untrusted` if they do not belong together."""
    first = parts[0]
    for before, after in pairwise(parts):
        is_next = before.until_ms is not None and after.from_ms == before.until_ms
        if not is_next or (after.subject, after.base, after.head) != (first.subject, first.base, first.head):
            raise Untrusted("the files are not consecutive parts of one audit")
    blocks = tuple(block for part in parts for block in part.blocks)
    statuses = {status.key: status for part in parts for status in part.statuses}
    whole = replace(first, until_ms=parts[-1].until_ms, blocks=blocks, statuses=tuple(statuses.values()))
    if not whole.is_windowed:
        _check_concern(whole)
    return whole


def _check_block(audit: Audit, block: AuditedBlock, trusted: Trusted, seen: set[Digest]) -> None:
    header = trusted.header
    if header.time_ms < audit.from_ms or (audit.until_ms is not None and header.time_ms >= audit.until_ms):
        raise Untrusted(f"block {header.height} is outside the audit's time range")
    if header.height < audit.base:
        raise Untrusted(f"block {header.height} is below the audit's base height {audit.base}")
    for entry in block.entries:
        check_entry(trusted, entry)
        if entry.transaction.id in seen:
            raise Untrusted("a transaction appears twice in the audit")
        seen.add(entry.transaction.id)


def _check_concern(audit: Audit) -> None:
    concern = Concern(audit.subject)
    entries = [entry for block in audit.blocks for entry in block.entries]
    others = {entry.transaction.id for entry in entries if not concern.takes(entry.transaction, entry.receipt)}
    # Other transactions may be included if a selected one names them, such as the job in which data was used.
    if not others <= concern.named:
        raise Untrusted("the audit contains a transaction that is not about its subject")
