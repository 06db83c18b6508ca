"""Reads and writes proof files: readable JSON that also contains the proof's exact bytes.

`node.ledger.inclusion` verifies the bytes. The readable part is compared with them, so its format is fixed: files
that were written earlier would no longer verify.
"""

import base64
import json
from pathlib import Path
from typing import Any, cast

from node.base.codec import decode, encode
from node.base.documents import read_object
from node.base.errors import ExplainedError
from node.base.types import header_digest
from node.ledger.inclusion import Proof, StateKeyProof

FORMAT = "lepton proof 1"
FILE_BYTES_MAX = 32 << 20
_PROOF = cast("type[Proof]", Proof)


class ProofFileError(ExplainedError):
    """The file is not a usable proof; the message says why."""


def proof_text(proof: Proof) -> str:
    """The file's content."""
    return json.dumps({**readable(proof), "proof": base64.b64encode(encode(proof, _PROOF)).decode()}, indent=2) + "\n"


def read_proof_json(path: Path) -> dict[str, Any]:
    """Read the JSON of a proof or audit file without verifying it. Raises `ProofFileError`."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ProofFileError(f"cannot read {path} ({error.strerror}): check that it exists and is readable") from error
    if len(content) > FILE_BYTES_MAX:
        raise ProofFileError(f"{path} is larger than {FILE_BYTES_MAX} bytes, so it is not a proof")
    try:
        return read_object(content)
    except ValueError as error:
        raise ProofFileError(
            f"{path} is invalid JSON or has duplicate keys: it is not a proof, is incomplete, or was tampered with"
        ) from error


def proof_in(path: Path, document: dict[str, Any]) -> Proof:
    """The proof in the file's JSON, not verified yet. Raises `ProofFileError`."""
    if document.get("format") != FORMAT or not isinstance(document.get("proof"), str):
        raise ProofFileError(f"{path} is not a proof (its format is not {FORMAT!r})")
    try:
        proof = decode(_PROOF, base64.b64decode(document.pop("proof"), validate=True))
    except ValueError as error:
        # Raised also for text that is not base64.
        raise ProofFileError(f"the proof in {path} is damaged: {error}") from error
    if json.dumps(document, sort_keys=True) != json.dumps(readable(proof), sort_keys=True):
        raise ProofFileError(f"the readable part of {path} differs from the proof in it: do not trust this file")
    return proof


def read_proof(path: Path) -> Proof:
    """The proof in the file, not verified yet. Raises `ProofFileError`."""
    return proof_in(path, read_proof_json(path))


def readable(proof: Proof) -> dict[str, Any]:
    """What the proof claims, as a JSON object."""
    certified = proof.path.target
    header = certified.header
    document = {
        "format": FORMAT,
        "kind": "state" if isinstance(proof, StateKeyProof) else "transaction",
        "chain": header.chain.hex(),
        "height": header.height,
        "time_ms": header.time_ms,
        "block": header_digest(header).hex(),
        "signed_by": [signed.org for signed in certified.certificate.signatures],
        "member_changes": [step.certified.header.height + 1 for step in proof.path.steps],
    }
    if isinstance(proof, StateKeyProof):
        value = proof.value
        return {**document, "key": shown_bytes(proof.key), "value": None if value is None else value.hex()}
    entry = proof.entry
    body, receipt = entry.transaction.body, entry.receipt
    return {
        **document,
        "transaction": entry.transaction.id.hex(),
        "org": body.org,
        "contract": body.contract,
        "method": body.method,
        "payload": body.payload.hex(),
        "accepted": receipt.accepted,
        "code": receipt.code,
        "reason": receipt.reason,
        "events": [f"{event.contract}.{event.name}" for event in receipt.events],
    }


def shown_bytes(key: bytes) -> str:
    """A key as text if it is printable ASCII, else as `0x` and hexadecimal digits.

    Non-ASCII characters are excluded, because homoglyphs could make one key look like another.
    """
    try:
        text = key.decode()
    except UnicodeDecodeError:
        return f"0x{key.hex()}"
    return text if text.isascii() and text.isprintable() and not text.startswith("0x") else f"0x{key.hex()}"


def key_bytes(text: str) -> bytes:
    """The reverse of `shown_bytes`. Raises `ProofFileError`."""
    if not text.startswith("0x"):
        return text.encode()
    try:
        return bytes.fromhex(text[2:])
    except ValueError as error:
        raise ProofFileError(f"{text!r} is not a key: write pairs of hexadecimal digits after 0x") from error
