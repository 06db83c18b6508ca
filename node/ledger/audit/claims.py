"""Checks whether an audit is complete, as far as the ledger can show that.

Proofs show that transactions exist, not that none is missing. But the ledger counts some of them: a data set's
versions, grants and fetches. The audit also proves the final states of requests, agreements and authorisations.

Exported files contain these texts and are compared with them, so they must never change.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from node.base.codec import decode
from node.base.types import OrgId
from node.ledger.audit.account import Row
from node.ledger.audit.proof import Audit
from node.ledger.audit.selection import Subject
from node.ledger.contracts.access import Counts
from node.ledger.contracts.sharing import DataSet, Grant

UNPROVEN = (
    "That nothing was left out of what no counter on the ledger counts (requests that were not granted, refused "
    "attempts, agreements, training jobs) is the word of the member that exported this audit: hold it against another "
    "member's.",
    "What became of data after they were received, and whatever happened outside of the network, stands on no ledger.",
)


@dataclass(frozen=True, slots=True)
class Claim:
    """A number on the ledger, and how many of the entries are in the audit."""

    what: str
    counted: int
    """The number on the ledger."""
    shown: int
    """The number in the audit."""

    @property
    def is_whole(self) -> bool:
        """Whether all entries are in the audit."""
        return self.counted == self.shown


def status_keys(subject: Subject, rows: list[Row], orgs: Iterable[OrgId]) -> Iterator[bytes]:
    """The keys of the final states that the audit must prove, each once. `orgs` are the members."""
    keys: dict[str, None] = {}
    if subject.data:
        keys |= dict.fromkeys((f"sharing/data/{subject.data}", f"access/total/{subject.data}"))
        keys |= dict.fromkeys(f"sharing/grant/{subject.data}/{org}" for org in orgs)
    for row in rows:
        # Leave out refused transactions and other data sets. Otherwise anybody could make the audit too large for a
        # file, by a thousand refused requests that name long agreements.
        is_about_grant = row.call.startswith("access.") and bool(row.basis)
        if row.accepted and is_about_grant and (not subject.data or subject.data in row.data):
            keys[f"access/request/{row.basis.hex()}"] = None
            if row.agreement:
                keys[f"agreements/agreement/{row.agreement.hex()}"] = None
    return (key.encode() for key in keys)


def claims(audit: Audit, rows: list[Row]) -> list[Claim]:
    """Compare the ledger's numbers with the audit. Only possible for a data set, and for the whole time.

    If proofs of final states are missing, the result contains an incomplete claim.
    """
    data = audit.subject.data
    statuses = {statuses.key.decode(errors="replace"): statuses.value for statuses in audit.statuses}
    # Authorisations are not included here, because the members are only known from the state.
    needed = list(status_keys(audit.subject, rows, ()))
    proven_count = sum(key.decode() in statuses for key in needed)
    result = [Claim("records of how things stand", len(needed), proven_count)] if proven_count < len(needed) else []
    if not data or audit.is_windowed:
        return result
    total, newest = f"access/total/{data}", f"sharing/data/{data}"
    if newest in statuses:
        value = statuses[newest]
        number = 0 if value is None else decode(DataSet, value).number
        result.append(Claim("versions", number, _count(rows, data, "registered")))
    if total in statuses:
        value = statuses[total]
        counts = Counts() if value is None else decode(Counts, value)
        result.append(Claim("grants", counts.grants, _count(rows, data, "granted")))
        result.append(Claim("fetches", counts.fetches, _count(rows, data, "fetched")))
    transaction_ids = {row.transaction for row in rows}
    grants = [decode(Grant, value) for key, value in statuses.items() if key.startswith("sharing/grant/") and value]
    shown = sum(grant.transaction in transaction_ids for grant in grants)
    return [*result, Claim("authorisations", len(grants), shown)] if shown < len(grants) else result


def _count(rows: list[Row], data: str, event: str) -> int:
    """Count events of this data set. The audit may also contain grants of others, which explain its rows."""
    return sum(row.events.count(event) for row in rows if row.data == (data,))
