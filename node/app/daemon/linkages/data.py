"""This member's data in a linkage: whether it may be used, the worker that holds its ids, and the new data set."""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import BinaryIO, Final

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.errors import LinkageError
from node.analytics.linkage.messages import Build, IdSummary, IdTable
from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.datasets.derived_schemas import SourceSchemas
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.linkage_results import Matches, NewDataSet, ResultLost
from node.app.consent.datasets.linked_data import Target, add_built, check_target, excluded_ids, loose_exclusions
from node.app.consent.datasets.status import Action, Statuses
from node.app.consent.entries.linkages import Choices, IdSource, name_of
from node.app.consent.lifecycle.gate import Gate
from node.app.daemon.transactions import Transactions
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.folder.vaults import registration
from node.base.codec import encode
from node.base.machine import memory_file
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.sandbox.extra_files import digest_of
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest
from node.core.permits import Output, Refusal
from node.core.permits.egress import allows_linkage
from node.edge.vault import Busy, Vault, Version
from node.ledger.contracts import schemas, sharing
from node.ledger.contracts.linkages import Purpose, Terms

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
            return Message.of(
                "{refusal}; to change that, set allow_linkage = true under [egress] in node.toml",
                refusal=Refusal.NO_LINKAGE.value,
            )
        statuses = Statuses(self.folder, self.gate.org, self.state)
        if statuses.has_budget(data):
            return Message.of("{data} has a privacy budget, and a linkage is not differentially private", data=data)
        return statuses.of_version(data, root, Action.SHARE).reason or None

    @asynccontextmanager
    async def loaded(
        self, terms: Terms, source: IdSource, kept_columns: Sequence[str] = ()
    ) -> AsyncIterator[tuple[LinkageWorker, IdSummary]]:
        """A new worker that has read the ids, and checked these columns. The table is decrypted only while it does."""
        async with self._worker() as worker:
            async with self._decrypted(terms, source, kept_columns) as table:
                summary = await worker.load(table)
            yield worker, summary

    def purpose_of(self, source: IdSource) -> str:
        """What the version is registered for. Blocks."""
        return self._version(source).purpose

    def check(self, id_: Digest, terms: Terms, choices: Choices) -> None:
        """Raise unless the vault can take the new data set. Blocks."""
        check_target(self.folder, self.vault(), self._target(id_, terms, choices))

    async def store(self, id_: Digest, terms: Terms, choices: Choices, matches: Matches) -> NewDataSet:
        """Add the new data set to the vault, and register it. It can be repeated after a crash."""
        version, rows = await self.add(id_, terms, choices, matches)
        if version is None:
            return NewDataSet(None, None, 0)
        if version.transaction is None:
            await asyncio.to_thread(self._record_added, id_, version, choices.source)
            transaction = await self._register(id_, terms, version)
            await asyncio.to_thread(self.vault().published, version, transaction)
        return NewDataSet(version.data, version.number, rows)

    async def add(self, id_: Digest, terms: Terms, choices: Choices, matches: Matches) -> tuple[Version | None, int]:
        """Have a worker build the new data set, and encrypt it. Returns its version, if it has rows, and its rows."""
        target = await asyncio.to_thread(self._target, id_, terms, choices)
        seed = await asyncio.to_thread(self.vault().keyed_digest, b"linkage-row-order", id_)
        excluded = await asyncio.to_thread(excluded_ids, self.vault(), target)
        with _output_file(choices.name) as file:
            output = f"/proc/{os.getpid()}/fd/{file.fileno()}"
            async with self._decrypted(terms, choices.source, choices.columns) as table, self._worker() as worker:
                request = Build(table=table, purpose=terms.purpose, output=output, excluded=excluded)
                built, key_map = await worker.build(request, matches.rows, matches.keys, seed)
            if not built.rows:
                return None, 0
            adding = partial(add_built, self.folder, self.vault(), target, request, built, file, key_map)
            return await _once_vault_is_free(adding), built.rows

    @asynccontextmanager
    async def _worker(self) -> AsyncIterator[LinkageWorker]:
        worker = LinkageWorker(self.memory_mb)
        try:
            yield worker
        finally:
            await worker.stop()

    @asynccontextmanager
    async def _decrypted(self, terms: Terms, source: IdSource, kept_columns: Sequence[str]) -> AsyncIterator[IdTable]:
        version = await asyncio.to_thread(self._version, source)
        publishes_names = terms.proposer == self.gate.org or terms.purpose is Purpose.MATCH
        kinds = tuple(field.kind for field in terms.fields)
        excluded = await asyncio.to_thread(loose_exclusions, self.vault(), version.name, source.columns, kinds)
        # A review may read other data while the linkage runs, so the file is not named after the linkage.
        handle = Digest(secrets.token_bytes(32))
        try:
            path = await self.rows.choose(handle, source.selection)
            await self.rows.require_no_bypass(path, (), _COPY_ADVICE)
            yield IdTable(
                path=str(path),
                sha256=await asyncio.to_thread(digest_of, path),
                columns=source.columns,
                kinds=kinds,
                read_as=await self.rows.hints(source.selection, source.read_as),
                kept_columns=tuple(kept_columns),
                checks_header=publishes_names and version.transaction is None,
                excluded=excluded,
            )
        finally:
            await self.rows.release(handle)

    def _version(self, source: IdSource) -> Version:
        records, name = self.vault().records_of(source.data)
        version = records.find(name, source.root)
        if version is None:
            raise LinkageError(
                Message.of(
                    "version {number} of {data} is no longer in the vault", number=source.number, data=source.data
                )
            )
        if version.kind not in TABLE_KINDS.values():
            raise LinkageError(
                Message.of(
                    "{data} has the type {kind}, but a linkage needs a table", data=source.data, kind=version.kind
                )
            )
        return version

    def _target(self, id_: Digest, terms: Terms, choices: Choices) -> Target:
        source = choices.source
        kinds = tuple(field.kind for field in terms.fields)
        has_keys = terms.purpose is Purpose.MATCH
        peer = terms.peer_of(self.gate.org)
        return Target(id_, peer, self._version(source), choices.name, source.columns, kinds, source.read_as, has_keys)

    def _record_added(self, id_: Digest, version: Version, source: IdSource) -> None:
        fields = {"data": version.data, "version": version.number, "fingerprint": version.root, "linkage": id_}
        AuditTrail(self.folder).record("data-added", actor=None, sources=[source.data], **fields)

    async def _register(self, id_: Digest, terms: Terms, version: Version) -> bytes:
        """Register the version with its source's schema. Returns the transaction."""
        lineage = await asyncio.to_thread(lineage_of, self.folder)
        derivation = lineage.derivation(version.data, version.root)
        assert derivation is not None, "it is recorded before the version is stored"
        known = SourceSchemas(self.state, lineage)
        schema = known.combined(version.owner, version.name, derivation.sources, version.columns)
        if schema.registration is not None:
            await self._submit(id_, terms, version, schemas.NAME, encode(schema.registration))
        return await self._submit(id_, terms, version, sharing.NAME, encode(registration(version, schema.reference)))

    async def _submit(self, id_: Digest, terms: Terms, version: Version, contract: str, call: bytes) -> bytes:
        """Returns the registration's transaction. The ledger may have it already, from before a crash."""
        peers = [org for org in terms.parties if org != self.gate.org]
        while True:
            # The agent cancels a stopped run only at its next poll.
            if refusal := self.gate.why_not(self.gate.use(name_of(id_), encode(terms), Output.INPUT, peers)):
                raise LinkageError(f"{version.data} is in the vault, but was not registered: {refusal.value}")
            outcome = await self.transactions.submit(contract, "register", call, REGISTER_WAIT_S)
            if outcome.accepted or outcome.code == "already-registered":
                return outcome.transaction
            if outcome.final:
                raise ResultLost(f"{version.data} is in the vault, but the ledger refused it: {outcome.reason}")


def _output_file(name: str) -> BinaryIO:
    """A file in memory, so that no row reaches the disk unencrypted."""
    descriptor = memory_file(name)
    if descriptor is None:
        raise LinkageError("cannot build the data set: this system has no in-memory files. Run the member on Linux")
    return os.fdopen(descriptor, "rb")


async def _once_vault_is_free(add: Callable[[], Version]) -> Version:
    while True:
        try:
            return await asyncio.to_thread(add)
        except Busy:
            await asyncio.sleep(BUSY_PAUSE_S)
