"""Audits: who had access to which data, when, why and under which agreement, provable with nothing but the genesis.

`selection` selects the transactions, `proof` verifies an audit, `account` summarises it, and `claims` checks that it
is complete.
"""

from node.ledger.audit.account import REQUEST_CALLS, Row, Use, earlier_uses, rows, uses
from node.ledger.audit.claims import UNPROVEN, Claim, claims, status_keys
from node.ledger.audit.proof import ENTRIES_MAX, Audit, AuditedBlock, ProvenEntry, joined, verify_audit
from node.ledger.audit.selection import AUDITED, Concern, Subject, payload_of

__all__ = [
    "AUDITED",
    "ENTRIES_MAX",
    "REQUEST_CALLS",
    "UNPROVEN",
    "Audit",
    "AuditedBlock",
    "Claim",
    "Concern",
    "ProvenEntry",
    "Row",
    "Subject",
    "Use",
    "claims",
    "earlier_uses",
    "joined",
    "payload_of",
    "rows",
    "status_keys",
    "uses",
    "verify_audit",
]
