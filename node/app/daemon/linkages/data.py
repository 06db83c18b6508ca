"""This member's data in a linkage: whether it may be used, the worker that holds its ids, and the new data set."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.app.daemon.transactions import Transactions
from node.app.folder.approved_data import ApprovedRows
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.derived_data import Inheritance
from node.app.folder.exclusions import why_paused
from node.app.folder.linkage_results import Matches, NewDataSet, ResultLost
from node.app.folder.linked_data import Stored, Target, check_target, store_deduplicated, store_matched
from node.app.folder.permits.gate import Gate
from node.app.folder.permits.linkages import Choices, IdSource
from node.app.folder.settings import Folder
from node.app.folder.vaults import registration
from node.base.codec import encode
from node.base.ports import StateReader
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest
from node.core.permits import Refusal
from node.core.permits.egress import allows_linkage
from node.edge.vault import Busy, Vault, Version
from node.ledger.contracts import sharing
from node.ledger.contracts.linkages import Purpose, Terms
from node.linkage.client import LinkageWorker
from node.linkage.errors import LinkageError
from node.linkage.messages import IdSummary, IdTable
from node.programs.extra_files import digest_of

BUSY_PAUSE_S: Final = 1.0
REGISTER_WAIT_S: Final = 60.0
_COPY_ADVICE: Final = "a linkage cannot use it"


@dataclass(frozen=True, slots=True)
class LinkageData:
    """Methods raise `ExplainedError` and `OSError`. Their texts are only for this member's people."""

    folder: Folder
    state: StateReader
    gate: Gate
    rows: ApprovedRows
    vault: Callable[[], Vault]
    transactions: Transactions
    memory_mb: int | None

    def why_not(self, data: str, root: Digest) -> str | None:
        """Why no linkage may use this version of one of this member's data sets."""
        if not allows_linkage(self.gate.policy):
            return f"{Refusal.NO_LINKAGE.value}; to change that, set allow_linkage = true under [egress] in node.toml"
        rules = Inheritance(self.folder, self.gate.org, self.state, self.gate.journal.read())
        if rules.has_budget(data):
            return f"{data} has a privacy budget, and a linkage is not differentially private"
        if why := rules.why_not_shared(data) or why_paused(self.folder.vault, self.gate.org, data):
            return why
        if not self.rows.is_stored(data, root):
            return f"the approved version of {data} was deleted, or persons were excluded from it; approve the latest"
        return None

    @asynccontextmanager
    async def loaded(self, terms: Terms, source: IdSource) -> AsyncIterator[tuple[LinkageWorker, IdSummary]]:
        """A new worker that has read the ids. The table is decrypted only while it does."""
        await asyncio.to_thread(self._version, source)
        worker = LinkageWorker(self.memory_mb)
        try:
            async with self._decrypted(source) as path:
                await self.rows.require_no_bypass(path, (), _COPY_ADVICE)
                table = IdTable(
                    path=str(path),
                    sha256=await asyncio.to_thread(digest_of, path),
                    columns=source.columns,
                    kinds=tuple(field.kind for field in terms.fields),
                    read_as=source.read_as,
                )
                summary = await worker.load(table)
            yield worker, summary
        finally:
            await worker.stop()

    def check(self, id_: Digest, terms: Terms, choices: Choices) -> None:
        """Raise unless the new data set can be stored as chosen. Blocks."""
        target = self._target(id_, terms, choices)
        check_target(self.folder, self.vault(), target, has_keys=terms.purpose is Purpose.MATCH)

    async def store(self, id_: Digest, terms: Terms, choices: Choices, matches: Matches) -> NewDataSet:
        """Add the new data set to the vault, and register it. It can be repeated after a crash."""
        while True:
            try:
                stored = await asyncio.to_thread(self._store, id_, terms, choices, matches)
            except Busy:
                await asyncio.sleep(BUSY_PAUSE_S)
            else:
                break
        version = stored.version
        if version is None:
            return NewDataSet(None, None, 0)
        if version.transaction is None:
            await asyncio.to_thread(self._record_added, id_, version, choices.source)
            transaction = await self._register(version)
            await asyncio.to_thread(self.vault().published, version, transaction)
        return NewDataSet(version.data, version.number, stored.rows)

    @asynccontextmanager
    async def _decrypted(self, source: IdSource) -> AsyncIterator[Path]:
        # A review may read other data while the linkage runs, so the file is not named after the linkage.
        handle = Digest(secrets.token_bytes(32))
        try:
            yield await self.rows.choose(handle, source.selection)
        finally:
            await self.rows.release(handle)

    def _version(self, source: IdSource) -> Version:
        records, name = self.vault().records_of(source.data)
        version = records.find(name, source.root)
        if version is None:
            raise LinkageError(f"version {source.number} of {source.data} is no longer in the vault")
        if version.kind not in TABLE_KINDS.values():
            raise LinkageError(f"{source.data} has the type {version.kind}, but a linkage needs a table")
        return version

    def _target(self, id_: Digest, terms: Terms, choices: Choices) -> Target:
        source = choices.source
        kinds = tuple(field.kind for field in terms.fields)
        return Target(id_, self._version(source), choices.name, source.columns, kinds, source.read_as, choices.columns)

    def _store(self, id_: Digest, terms: Terms, choices: Choices, matches: Matches) -> Stored:
        target = self._target(id_, terms, choices)
        if terms.purpose is Purpose.MATCH:
            return store_matched(self.folder, self.vault(), target, matches.positions(), matches.common_keys())
        return store_deduplicated(self.folder, self.vault(), target, matches.positions())

    def _record_added(self, id_: Digest, version: Version, source: IdSource) -> None:
        fields = {"data": version.data, "version": version.number, "fingerprint": version.root, "linkage": id_}
        AuditTrail(self.folder).record("data-added", actor=None, sources=[source.data], **fields)

    async def _register(self, version: Version) -> bytes:
        """Returns the transaction. The ledger may have it already, from before a crash."""
        call = encode(registration(version))
        while True:
            outcome = await self.transactions.submit(sharing.NAME, "register", call, REGISTER_WAIT_S)
            if outcome.accepted or outcome.code == "already-registered":
                return outcome.transaction
            if outcome.final:
                raise ResultLost(f"{version.data} is in the vault, but the ledger refused it: {outcome.reason}")
