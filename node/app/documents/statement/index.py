"""Finds the records that belong in a statement. A proof cannot cover a scan, so the statement lists their ids."""

from collections.abc import Iterator
from dataclasses import dataclass

from node.app.documents.statement.grants import concerns
from node.app.documents.statement.uses import Uses
from node.base.codec import decode
from node.base.types import Digest
from node.ledger.contracts import access, agreements
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class Index:
    """The ids of a statement's records, each sorted."""

    grants: tuple[Digest, ...]
    """Requests and authorizations."""
    fetches: tuple[Digest, ...]
    jobs: tuple[Digest, ...]
    """Including queries."""
    studies: tuple[Digest, ...]
    tasks: tuple[Digest, ...]


def find_records(ledger: Readable, agreement: Digest, terms: agreements.Terms) -> Index:
    """Scan the state, which keeps these records even if their blocks are pruned."""
    bases = sorted((*_ids(ledger, b"access/request/"), *_ids(ledger, b"sharing/authorization/")))
    grants = {id_ for id_ in bases if concerns(terms, access.basis(ledger, id_))}
    fetches = (
        _id(key) for key, value in ledger.scan(b"access/fetch/") if decode(access.Fetched, value).basis in grants
    )
    uses = Uses(ledger, agreement, terms)
    return Index(
        grants=tuple(sorted(grants)),
        fetches=tuple(fetches),
        jobs=tuple(sorted(uses.jobs(list(_ids(ledger, b"training/job/"))))),
        studies=tuple(id_ for id_ in _ids(ledger, b"studies/study/") if uses.study(id_)),
        tasks=tuple(id_ for id_ in _ids(ledger, b"tasks/task/") if uses.task(id_)),
    )


def _ids(ledger: Readable, prefix: bytes) -> Iterator[Digest]:
    return (_id(key) for key, _ in ledger.scan(prefix))


def _id(key: bytes) -> Digest:
    return Digest(bytes.fromhex(key.rpartition(b"/")[2].decode()))
