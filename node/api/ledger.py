"""Blocks, proofs, audits and backups from this member's copy of the ledger."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypedDict

from node.api.arguments import parse_digest, parse_org, parse_period
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, no_progress, run_in_thread
from node.app.admin.audit import gather
from node.app.admin.chain import export_chain, find_damage, import_chain, prune_chain, set_aside
from node.app.documents.prooffile import key_bytes, proof_text
from node.app.documents.statement import prove_statement, statement_text, verified_contents
from node.app.folder.formats import require_supported_formats
from node.app.folder.reserve import using_reserve
from node.app.folder.settings import Folder
from node.app.text.versions import installed_cel_version
from node.base.atomic_files import atomic_write
from node.base.messages import Message
from node.base.types import CertifiedBlock, Digest, Genesis, Height, OrgId, Receipt, data_owner, final_votes
from node.edge.storage import SqliteReader, read_genesis
from node.ledger.audit import Audit, Subject
from node.ledger.contracts import agreements, membership, sharing
from node.ledger.contracts.contract import view
from node.ledger.errors import ChainBroken
from node.ledger.inclusion import prove_state, prove_transaction
from node.ledger.stored import Verified
from node.ledger.verification import verify_chain


class BlockSummary(TypedDict):
    """An entry in the list of blocks."""

    height: int
    digest: str
    time_ms: int
    author: str
    transactions: int
    round: int
    state_root: str


class Ledger:
    """This member's ledger. It is read from disk, so the daemon needn't be running.

    Example::

        (latest,) = await member.ledger.blocks(last=1)
        proof = await member.ledger.prove_transaction(outcome.id)
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._folder = Folder(session.folder)

    async def blocks(self, last: int = 20) -> list[BlockSummary]:
        """List the `last` most recent blocks, newest first."""

        def newest(reader: SqliteReader) -> list[BlockSummary]:
            top, base = reader.height(), reader.base()
            return [_summary(_block(reader, height)) for height in range(top, max(base - 1, top - last), -1)]

        return await self._read(newest)

    async def base(self) -> int:
        """Return the height of the oldest block that hasn't been pruned."""
        return await self._read(lambda reader: reader.base())

    async def block(self, height: int) -> dict[str, Any]:
        """Return a block's header, signers and receipts. Raises `InvalidArgument` if it isn't stored here."""

        def describe(reader: SqliteReader) -> dict[str, Any]:
            certified = _block(reader, height)
            receipts, header = reader.receipts(Height(height)) or (), certified.block.header
            return {
                **_summary(certified),
                "chain": header.chain.hex(),
                "parent": header.parent.hex(),
                "transactions_root": header.transactions_root.hex(),
                "receipts_root": header.receipts_root.hex(),
                "members": header.members.hex(),
                "next_members": header.next_members.hex(),
                "signed_by": [entry.org for entry in certified.certificate.signatures],
                "receipts": [
                    {**_receipt(receipt), "org": tx.body.org, "contract": tx.body.contract, "method": tx.body.method}
                    for tx, receipt in zip(certified.block.transactions, receipts, strict=True)
                ],
            }

        return await self._read(describe)

    async def transaction(self, transaction: str) -> dict[str, Any]:
        """Return a transaction and its receipt by full id. Raises `InvalidArgument` if it isn't in a block."""
        id_ = parse_digest(transaction, "transaction")

        def describe(reader: SqliteReader) -> dict[str, Any]:
            record = reader.transaction(id_)
            if record is None:
                raise InvalidArgument(f"transaction {transaction} is not in any block of this member's chain")
            body = _block(reader, record.height).block.transactions[record.index].body
            return {
                **_receipt(record.receipt),
                "height": record.height,
                "index": record.index,
                "org": body.org,
                "nonce": body.nonce,
                "valid_until_ms": body.valid_until_ms,
                "contract": body.contract,
                "method": body.method,
                "payload": body.payload.hex(),
            }

        return await self._read(describe)

    async def verify(self, *, progress: Progress = no_progress) -> Verified:
        """Replay the chain from genesis and verify every signature. Raises `ChainBroken`."""
        await run_in_thread(lambda: require_supported_formats(self._folder))
        genesis = read_genesis(self._folder.genesis)

        def run_verification(reader: SqliteReader) -> Verified:
            height = reader.height()
            return verify_chain(
                genesis, reader, progress=lambda done: progress(done, height), cel_version=installed_cel_version()
            )

        return await self._read(run_verification)

    async def prove_transaction(self, transaction: str) -> str:
        """Return a proof that a transaction is final. `lepton verify` checks it against the genesis file."""
        id_ = parse_digest(transaction, "transaction")
        return await self._read(lambda reader: proof_text(prove_transaction(reader, reader, id_)))

    async def prove_state(self, key: str) -> str:
        """Return a Merkle proof of a state key's value or absence. `key` is text, or hexadecimal after `0x`."""
        return await self._read(lambda reader: proof_text(prove_state(reader, reader, key_bytes(key))))

    async def statement(self, agreement: str, file: Path | str | None = None) -> dict[str, Any]:
        """Return an agreement's terms, signatures, versions, grants, uses and deletions. See docs/disputes.md.

        Args:
            agreement: The agreement's id, or a unique prefix.
            file: Also write the statement with its proofs to this file, for `lepton verify`.

        Raises:
            InvalidArgument: No agreement, or more than one, has this prefix.
        """

        def read(reader: SqliteReader) -> dict[str, Any]:
            statement = prove_statement(reader, _find_agreement(reader, agreement))
            contents = verified_contents(self._genesis(), statement)
            if file is not None:
                with atomic_write(Path(file), mode=0o666) as out:
                    out.write(statement_text(statement, contents).encode())
            return contents

        return await self._read(read)

    def is_registered(self, data: str) -> bool:
        """Whether the ledger has this data set, so that `audit` can report on it. Blocks the calling thread."""
        if not self._folder.ledger.exists():
            return False
        with _reader(self._folder) as reader:
            return sharing.data_set(view(reader, sharing.NAME), self._session.full_name(data)) is not None

    def check_audit(self, *, data: str = "", org: str = "", since: str = "", until: str = "") -> None:
        """Raise the `InvalidArgument` that `audit` would, without reading any block. Blocks the calling thread."""
        subject = self._subject(data, org)
        parse_period(since, until)
        with _reader(self._folder) as reader:
            _require_known(reader, subject)

    def audit(
        self, *, data: str = "", org: str = "", since: str = "", until: str = "", progress: Progress = no_progress
    ) -> Iterator[Audit]:
        """Yield the ledger's report on a data set or an organisation, with proofs. It names no people.

        A long audit comes in several parts to bound memory use; `readable_audit` converts a part to JSON. This is a
        synchronous generator, so it blocks the calling thread.

        Args:
            data: The data set to audit.
            org: The organisation to audit, instead of `data`.
            since: The start, as an ISO 8601 date or time, in UTC by default.
            until: The end, which is excluded, in the same format. If both are the same date, the period is that day.
            progress: Called with the current height and the chain's height.

        Raises:
            InvalidArgument: Both or neither of `data` and `org` were given, the ledger doesn't know the name, or the
                period is invalid.
        """
        subject = self._subject(data, org)
        from_ms, until_ms = parse_period(since, until)
        with _reader(self._folder) as reader:
            _require_known(reader, subject)
            top = reader.height()
            yield from gather(
                reader, subject, from_ms=from_ms, until_ms=until_ms, progress=lambda height: progress(height, top)
            )

    async def export(self, file: Path | str, *, progress: Progress = no_progress) -> int:
        """Export the chain to `file` and return its height. Anyone with the genesis file can verify the export."""
        height = await run_in_thread(lambda: export_chain(self._folder, self._genesis(), Path(file), progress))
        await self._session.record("ledger-exported", file=file, height=height)
        return height

    async def import_from(self, file: Path | str, *, progress: Callable[[int], None] = lambda _done: None) -> Verified:
        """Verify and import an exported chain. The member's folder must not have a ledger yet."""
        return await run_in_thread(lambda: import_chain(self._folder, self._genesis(), Path(file), progress))

    async def prune(self, keep: int) -> tuple[int, int]:
        """Prune all but the last `keep` blocks. Stop the daemon first.

        Returns:
            The height of the oldest complete block, before and after pruning.
        """
        async with using_reserve(self._folder):
            return await run_in_thread(lambda: prune_chain(self._folder, self._genesis(), keep))

    async def damage(self, *, progress: Callable[[int], None] = lambda _done: None) -> ChainBroken | None:
        """Return the first error in the stored chain, or None if it is valid."""
        return await run_in_thread(lambda: find_damage(self._folder, self._genesis(), progress))

    def set_aside(self) -> Path:
        """Move a corrupt database aside so that the daemon resyncs from its peers. Stop the daemon first."""
        return set_aside(self._folder)

    def _genesis(self) -> Genesis:
        return read_genesis(self._folder.genesis)

    async def _read[T](self, query: Callable[[SqliteReader], T]) -> T:
        def read() -> T:
            with _reader(self._folder) as reader:
                return query(reader)

        return await run_in_thread(read)

    def _subject(self, data: str, org: str) -> Subject:
        if bool(data) == bool(org):
            raise InvalidArgument(Message.of("specify what to audit: either --data NAME or --org ORGANISATION"))
        if org:
            return Subject("", parse_org(org))
        name = self._session.full_name(data)
        if data_owner(name) is None:
            raise InvalidArgument(
                Message.of("{data!r} is not the name of a data set; write it as owner/name", data=data)
            )
        return Subject(name, "")


@contextmanager
def _reader(folder: Folder) -> Iterator[SqliteReader]:
    reader = SqliteReader(folder.ledger, frozen=True)
    try:
        yield reader
    finally:
        reader.close()


def _find_agreement(reader: SqliteReader, prefix: str) -> Digest:
    ids = [
        id_ for id_ in view(reader, agreements.NAME).listed("all", None) if prefix and id_.startswith(prefix.lower())
    ]
    if len(ids) != 1:
        problem = "several agreements begin" if ids else "no agreement begins"
        raise InvalidArgument(
            Message.of(
                "{problem} with {prefix!r}; to list them: {lepton agreement list}", problem=problem, prefix=prefix
            )
        )
    return parse_digest(ids[0], "agreement")


def _require_known(reader: SqliteReader, subject: Subject) -> None:
    """Reject an unknown name, whose empty audit would wrongly suggest that nobody had access."""
    if subject.data and sharing.data_set(view(reader, sharing.NAME), subject.data) is None:
        raise InvalidArgument(
            Message.of(
                "the ledger has no data set {data}; to list them: {lepton data list}. A file that was approved or "
                "uploaded is only in the audit trail: use --trail or --csv",
                data=subject.data,
            )
        )
    if subject.org and membership.status_of(view(reader, membership.NAME), OrgId(subject.org)) is None:
        raise InvalidArgument(
            Message.of("the ledger has no organisation {org}; to list them: {lepton network members}", org=subject.org)
        )


def _block(reader: SqliteReader, height: int) -> CertifiedBlock:
    certified = reader.block(Height(height))
    if certified is None:
        raise InvalidArgument(
            Message.of(
                "there is no block {height} here; this member stores heights {first} to {last}",
                height=height,
                first=reader.base(),
                last=reader.height(),
            )
        )
    return certified


def _summary(certified: CertifiedBlock) -> BlockSummary:
    header = certified.block.header
    return {
        "height": header.height,
        "digest": certified.block.digest.hex(),
        "time_ms": header.time_ms,
        "author": header.author,
        "transactions": len(certified.block.transactions),
        "round": final_votes(certified.certificate)[1],
        "state_root": header.state_root.hex(),
    }


def _receipt(receipt: Receipt) -> dict[str, Any]:
    return {
        "transaction": receipt.transaction.hex(),
        "accepted": receipt.accepted,
        "code": receipt.code,
        "reason": receipt.reason,
        "events": [f"{event.contract}.{event.name}" for event in receipt.events],
    }
