"""Reads and writes audit files: human-readable JSON that also contains the audit's exact bytes.

`node.ledger.audit` verifies the bytes. The readable part is compared with them, character by character, so its texts
must never change: files that were exported earlier would no longer verify.
"""

import base64
import json
from pathlib import Path
from typing import Any

from node.app.documents.prooffile import FILE_BYTES_MAX, ProofFileError
from node.base.codec import decode, encode
from node.base.types import header_digest
from node.ledger.audit import REQUEST_CALLS, UNPROVEN, Audit, Row, Subject, Use, claims, earlier_uses, rows, uses
from node.ledger.contracts import access, agreements

FORMAT = "lepton audit 1"
PERIOD_FORMAT = "lepton audit 2"
"""For an audit that lists grants from before its period, or an upgrade that `closes_rules`. All others keep the first
format, which 0.8.0 verifies."""
FORMATS = (FORMAT, PERIOD_FORMAT)


def audit_text(audit: Audit) -> str:
    """The file's content. Raises `ProofFileError` if it would be too large to be read again."""
    text = json.dumps({**readable_audit(audit), "proof": base64.b64encode(encode(audit)).decode()}, indent=2) + "\n"
    if len(text) > FILE_BYTES_MAX:
        raise ProofFileError(
            f"the audit has {len(text)} bytes, but at most {FILE_BYTES_MAX} are allowed: narrow it with --from and --to"
        )
    return text


def audit_in(path: Path, document: dict[str, Any]) -> Audit:
    """The audit in the file's JSON, not verified yet. Raises `ProofFileError`."""
    if document.get("format") not in FORMATS or not isinstance(document.get("proof"), str):
        raise ProofFileError(f"{path} is not an exported audit (its format is not {FORMAT!r})")
    try:
        return decode(Audit, base64.b64decode(document["proof"], validate=True))
    except ValueError as error:
        # Raised also for text that is not base64.
        raise ProofFileError(f"the proof in {path} is damaged: {error}") from error


def check_readable(path: Path, document: dict[str, Any], audit: Audit) -> None:
    """Compare the readable part of the file with its verified audit. Raises `ProofFileError` if they differ."""
    claimed = {name: value for name, value in document.items() if name != "proof"}
    expected = readable_audit(audit, with_earlier=document.get("format") == PERIOD_FORMAT)
    if json.dumps(claimed, sort_keys=True) != json.dumps(expected, sort_keys=True):
        raise ProofFileError(f"the readable part of {path} differs from the audit in it: do not trust this file")


def readable_audit(audit: Audit, *, with_earlier: bool = True) -> dict[str, Any]:
    """The contents of an audit. The audit must have been verified or built locally."""
    header = audit.head.header
    audit_rows = rows(audit)
    earlier = list(earlier_uses(audit, audit_rows)) if with_earlier else []
    transactions = [_row(row) for row in audit_rows]
    # A file of the first format stays valid whatever it lists.
    has_closing = with_earlier and any(closes_rules(row, audit.subject.data) for row in transactions)
    return {
        "format": PERIOD_FORMAT if earlier or has_closing else FORMAT,
        "chain": header.chain.hex(),
        "data": audit.subject.data,
        "org": audit.subject.org,
        "from_ms": audit.from_ms,
        "until_ms": audit.until_ms,
        "lowest_block": audit.base,
        "head": {"height": header.height, "time_ms": header.time_ms, "block": header_digest(header).hex()},
        "access": [_use(use) for use in uses(audit, audit_rows, earlier)],
        "transactions": transactions,
        "whole": [
            {"what": claim.what, "counted": claim.counted, "shown": claim.shown, "whole": claim.is_whole}
            for claim in claims(audit, audit_rows)
        ],
        "not_proven": list(not_proven(audit)),
    }


def closes_rules(transaction: dict[str, Any], data: str) -> bool:
    """Whether a transaction in this data set's audit is a version of an access contract that doesn't list it."""
    is_upgrade = transaction["call"] == "rules.upgrade" and transaction["accepted"]
    return bool(is_upgrade and data and data not in transaction["data"])


def own_uses(report: dict[str, Any]) -> list[dict[str, Any]]:
    """The subject's uses in a `readable_audit`, which also has those of other members in the same job or study."""
    subject = Subject(report["data"], report["org"])
    return [use for use in report["access"] if subject.covers(use["data"], use["recipient"])]


def not_proven(audit: Audit) -> tuple[str, ...]:
    """The limits of what the audit proves. These sentences are part of the file format."""
    gaps = []
    if audit.base > 1:
        gaps.append(f"The member that exported this holds no block below height {audit.base}: all of it is missing.")
    if audit.is_windowed:
        gaps.append("Only the times that were asked for are here; nothing is said of what was before or after them.")
    return (*gaps, *UNPROVEN)


def _row(row: Row) -> dict[str, Any]:
    return {
        "height": row.height,
        "time_ms": row.time_ms,
        "block": row.block.hex(),
        "transaction": row.transaction.hex(),
        "org": row.org,
        "call": row.call,
        "accepted": row.accepted,
        "code": row.code,
        "reason": row.reason,
        "events": list(row.events),
        "data": list(row.data),
        "recipient": row.recipient,
        "basis": row.basis.hex(),
        "agreement": row.agreement.hex(),
        "job": row.job.hex(),
        "purpose": row.purpose,
        "operation": row.operation,
        "version": row.version,
        "rule_line": row.rule_line,
        "words": row.words,
        "used": [{"data": use.data, "version": use.version, "basis": use.basis.hex()} for use in row.used],
        **({"scope": _scope(row.scope)} if row.scope else {}),
    }


def _use(use: Use) -> dict[str, Any]:
    analysed = [{**(_location(row) or {}), "query": row.job.hex()} for row in use.analysed]
    return {
        "basis": use.basis.hex(),
        "data": use.data,
        "recipient": use.recipient,
        "purpose": use.purpose,
        "operation": use.operation,
        "agreement": use.agreement.hex(),
        "words": use.words,
        "asked": _location(use.asked),
        "decided": _location(use.decided),
        "outcome": "" if use.decided is None else _outcome(use.decided),
        "ended": _location(use.ended),
        "at_head": use.now,
        "fetched": [_location(row) for row in use.fetched],
        "trained": [{**(_location(row) or {}), "job": row.job.hex()} for row in use.trained],
        # Files are compared with this result, and those from before studies have no such key.
        **({"analysed": analysed} if analysed else {}),
        **({"terms": _terms(use.terms)} if use.terms else {}),
        **({"deleted": _location(use.deleted)} if use.deleted else {}),
    }


def _terms(terms: access.GrantTerms) -> dict[str, Any]:
    return {
        "versions": None if terms.versions is None else list(terms.versions),
        "ends_ms": terms.ends_ms,
        "beneficiaries": None if terms.beneficiaries is None else list(terms.beneficiaries),
        "is_by_rule": terms.ruled is not None,
        **({"columns": list(terms.columns)} if terms.columns else {}),
    }


def _scope(scope: agreements.Scope) -> dict[str, Any]:
    return {
        "versions": {limit.data: list(limit.numbers) for limit in scope.versions},
        "other_beneficiaries": list(scope.others),
        "document": (scope.document or b"").hex(),
        **({"recipients": list(scope.recipients)} if scope.recipients else {}),
    }


def _outcome(row: Row) -> str:
    by: str = row.org
    if row.call in REQUEST_CALLS:
        # The owner's contract decided in the block of the request, which only the requester signed.
        line = f"line {row.rule_line}" if row.rule_line else "the default"
        by = f"{line} of {row.data[0].partition('/')[0]}'s rules"
    for name in ("granted", "refused", "authorized"):
        if name in row.events:
            return f"{name} by {by}"
    return ""


def _location(row: Row | None) -> dict[str, Any] | None:
    if row is None:
        return None
    return {"height": row.height, "time_ms": row.time_ms, "transaction": row.transaction.hex()}
