"""Writes and verifies a statement's file: readable JSON, with the proof from which all of it is derived."""

import base64
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.app.documents.prooffile import FILE_BYTES_MAX, ProofFileError
from node.app.documents.statement.contents import read_agreement, read_contents
from node.app.documents.statement.grants import Entry
from node.app.documents.statement.index import Index, find_records
from node.app.documents.statement.signatures import prove_acts, verify_acts
from node.base import crypto
from node.base.codec import decode, encode
from node.base.ports import Verifier
from node.base.types import Digest, Genesis, header_digest
from node.edge.storage import SqliteReader
from node.ledger import system
from node.ledger.audit.excerpt import Excerpt, prove_query, verify_query
from node.ledger.inclusion import TransactionProof
from node.ledger.state import Readable

FORMAT: Final = "lepton agreement statement 1"


@dataclass(frozen=True, slots=True)
class Statement:
    """The proof in a file."""

    agreement: Digest
    index: Index
    excerpt: Excerpt
    acts: tuple[TransactionProof, ...]


def prove_statement(reader: SqliteReader, agreement: Digest) -> Statement:
    """The statement after the newest block. `reader` must be frozen. Raises `Unprovable` or `Untrusted`."""
    index = find_records(reader, agreement, read_agreement(reader, agreement).terms)
    time_ms = system.head(reader).time_ms
    excerpt = prove_query(reader, reader, lambda ledger: read_contents(ledger, agreement, index, {}, time_ms))
    return Statement(agreement, index, excerpt, tuple(prove_acts(reader, agreement, index.grants)))


def verified_contents(genesis: Genesis, statement: Statement, verify: Verifier = crypto.verify) -> Entry:
    """Verify a statement, and return its readable part. Raises `Untrusted`."""
    header = statement.excerpt.path.target.header
    id_ = statement.agreement

    def read(ledger: Readable) -> Entry:
        acts = verify_acts(genesis, statement.acts, id_, read_agreement(ledger, id_).terms, verify)
        return read_contents(ledger, id_, statement.index, acts, header.time_ms)

    _, contents = verify_query(genesis, statement.excerpt, read, verify)
    head = {"height": header.height, "time_ms": header.time_ms, "block": header_digest(header).hex()}
    # Through JSON, so that tuples become lists, as in the file.
    return dict(json.loads(json.dumps({"format": FORMAT, "chain": header.chain.hex(), "head": head, **contents})))


def statement_text(statement: Statement, contents: Entry) -> str:
    """The file's content. Raises `ProofFileError` if it would be too large to be read again."""
    text = json.dumps({**contents, "proof": base64.b64encode(encode(statement)).decode()}, indent=2) + "\n"
    if len(text) > FILE_BYTES_MAX:
        raise ProofFileError(
            f"the statement has {len(text)} bytes, but a file may have at most {FILE_BYTES_MAX}: "
            "export the report of each data set with --data instead"
        )
    return text


def verify_statement(path: Path, document: Entry, genesis: Genesis, verify: Verifier = crypto.verify) -> Entry:
    """Verify the JSON of a file, and return its readable part. Raises `ProofFileError` or `Untrusted`."""
    try:
        statement = decode(Statement, base64.b64decode(str(document.get("proof")), validate=True))
    except ValueError as error:
        raise ProofFileError(f"the proof in {path} is damaged: {error}") from error
    contents = verified_contents(genesis, statement, verify)
    claimed = {name: value for name, value in document.items() if name != "proof"}
    if json.dumps(claimed, sort_keys=True) != json.dumps(contents, sort_keys=True):
        raise ProofFileError(f"the readable part of {path} differs from the proof in it: do not trust this file")
    return contents
