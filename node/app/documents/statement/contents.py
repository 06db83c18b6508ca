"""Assembles the readable part of a statement from the ledger's state."""

from collections.abc import Iterator, Mapping
from typing import Final

from node.app.documents.statement.grants import Entry, check_counts, read_grants
from node.app.documents.statement.index import Index
from node.app.documents.statement.signatures import Act
from node.app.documents.statement.uses import Uses
from node.base.types import Digest
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.contract import View
from node.ledger.errors import Untrusted
from node.ledger.state import Readable

NOT_PROVEN: Final = (
    "that every job, study, query, task, ungranted request and ended authorization is listed. The exporter could have "
    "omitted some, so compare with a statement from your own member.",
    "that a fetch was served. The ledger records attempts, and an owner's own permit can be narrower than the grant. "
    "Only the owner's audit trail says whether data left.",
    "what a member did locally with rows or models, such as joins, predictions and exports, or whom it gave them to.",
    "that members declared their data, row counts and deletions truthfully. A deletion does not cover exports, backups "
    "or models.",
    "anything after this statement's block.",
)
_UNSIGNED: Final = (
    "that the parties themselves signed the terms and each entry without a transaction. The exporter omitted or no "
    "longer stores those blocks, so only a quorum of the members vouches for them."
)


def read_agreement(ledger: Readable, id_: Digest) -> agreements.Agreement:
    """Raises `Untrusted` if there is none."""
    record = agreements.agreement(View(ledger, agreements.NAME), id_)
    if record is None:
        raise Untrusted(f"the ledger has no agreement {id_.hex()}")
    return record


def read_contents(ledger: Readable, id_: Digest, index: Index, acts: Mapping[Act, str], time_ms: int) -> Entry:
    """The statement at this block time. Raises `Untrusted` if the index has unrelated ids, or lacks counted ones."""
    record = read_agreement(ledger, id_)
    grants = read_grants(ledger, record.terms, index.grants, index.fetches, time_ms)
    gaps = list(check_counts(ledger, record.terms, grants))
    uses = _uses(Uses(ledger, id_, record.terms), index)
    signatures = [
        {"org": act.org, "act": act.verb, "subject": act.subject, "time_ms": at_ms, "transaction": acts.get(act, "")}
        for act, at_ms in _acts(id_, record, grants)
    ]
    if not all(signature["transaction"] for signature in signatures):
        gaps.append(_UNSIGNED)
    refusal = agreements.why_not_in_force(record, time_ms=time_ms)
    return {
        "agreement": id_.hex(),
        "status": "in-force" if refusal is None else refusal.code,
        "reason": "" if record.withdrawn is None else record.withdrawn.why,
        "terms": _terms(record.terms),
        "signatures": sorted(signatures, key=lambda signature: signature["time_ms"]),
        "unsigned_by": record.missing,
        "versions": list(_versions(ledger, record.terms)),
        "grants": grants,
        "uses": uses,
        "not_proven": [*gaps, *NOT_PROVEN],
    }


def _terms(terms: agreements.Terms) -> Entry:
    return {
        "title": terms.title,
        "parties": terms.parties,
        "data": terms.data,
        "versions": {data: terms.versions_of(data) or None for data in terms.data},
        "purposes": terms.purposes,
        "operations": [operation.name.lower() for operation in terms.operations],
        "beneficiaries": terms.beneficiaries,
        "expires_ms": terms.expires_ms,
        "conditions": terms.conditions,
        "document": (terms.document or b"").hex(),
        # Statements are compared with this result, and those of earlier agreements have no such key.
        **({"recipients": terms.recipients} if terms.recipients else {}),
    }


def _acts(id_: Digest, record: agreements.Agreement, grants: list[Entry]) -> Iterator[tuple[Act, int]]:
    for signed in record.signed:
        yield Act(signed.org, "signed", id_.hex()), signed.time_ms
    if record.withdrawn is not None:
        yield Act(record.withdrawn.org, "withdrew", id_.hex()), record.withdrawn.time_ms
    for grant in grants:
        if grant["deleted_ms"] is not None:
            yield Act(grant["recipient"], "deleted", grant["id"]), grant["deleted_ms"]


def _versions(ledger: Readable, terms: agreements.Terms) -> Iterator[Entry]:
    view = View(ledger, sharing.NAME)
    for data in terms.data:
        number = 1
        while (version := sharing.version(view, data, number)) is not None:
            yield {
                "data": data,
                "version": number,
                "label": "" if version.description is None else version.description.label,
                "fingerprint": version.commitment.hex(),
                "registered_ms": version.registered_ms,
                "is_covered": terms.covers_version(data, number),
            }
            number += 1


def _uses(uses: Uses, index: Index) -> list[Entry]:
    others = (*map(uses.study, set(index.studies)), *map(uses.task, set(index.tasks)))
    entries = [*uses.jobs(index.jobs).values(), *(entry for entry in others if entry is not None)]
    if len(entries) != len(index.jobs) + len(index.studies) + len(index.tasks):
        raise Untrusted("the statement lists work twice, or work that does not concern the agreement")
    return sorted(entries, key=lambda entry: (entry["proposed_ms"], entry["id"]))
