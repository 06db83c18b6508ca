"""Statistical results as HTML pages, which anyone with the genesis file can verify."""

from contextlib import closing
from pathlib import Path

from node.api.session import Session, run_in_thread
from node.app.documents.result_page import ResultPageError, VerifiedResult, verify_page, write_page
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.edge.storage import SqliteReader, read_genesis

__all__ = ["ResultPageError", "VerifiedResult", "result_page", "verify_result"]


async def result_page(session: Session, query: str, state: bytes) -> str:
    """Return the page of a query, given its full id and its final state, with proofs from this member's ledger."""
    return await run_in_thread(lambda: read_result_page(session.folder, query, state))


def read_result_page(member: Path, query: str, state: bytes) -> str:
    """Like `result_page`, but blocking, and given the member's folder."""
    folder = Folder(member)
    with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
        return write_page(read_genesis(folder.genesis), reader, reader, Digest(bytes.fromhex(query)), state)


def verify_result(page: Path | str, *, genesis: Path | str) -> VerifiedResult:
    """Verify a query's saved HTML result offline. Needs no member.

    Raises:
        ResultPageError: The page was changed, is from another network, or was computed from a local file.
    """
    return verify_page(Path(page), read_genesis(Path(genesis)))
