"""Decides what may leave this member: the ledger may ask or refuse, but never permit.

Read `slots`, `entries`, `lineage`, `journal`, `status`, `egress` and `gate`, in that order.
See docs/internals/permits.md.
"""

from node.core.permits.egress import EgressPolicy
from node.core.permits.entries import Charge, Entry, Exposure, Kind, Name, Permit, Recipient, Release, Stop
from node.core.permits.gate import Output, Refusal, Use
from node.core.permits.journal import Journal

__all__ = [
    "Charge",
    "EgressPolicy",
    "Entry",
    "Exposure",
    "Journal",
    "Kind",
    "Name",
    "Output",
    "Permit",
    "Recipient",
    "Refusal",
    "Release",
    "Stop",
    "Use",
]
