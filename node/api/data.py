"""Data sets in this member's vault (its encrypted store) and on the ledger."""

import re
import shlex
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.arguments import require_none
from node.api.converting import Converted, convert
from node.api.errors import InvalidArgument
from node.api.session import Progress, Question, Session, no_progress, progress_counter, run_in_thread
from node.api.shapes import DataSet, ListedDataSet
from node.api.sharing import Sharing
from node.api.snapshots import Origin, as_stream, column_changes, read_origin, run_query, size_warning
from node.api.tables import Checked, check, registered_schema
from node.app.folder.settings import Folder
from node.app.folder.vaults import published_columns, registration
from node.app.folder.withdrawals import WithdrawalFiles
from node.app.formats.checks.data import description_problems
from node.app.formats.checks.values import name_problems
from node.base.types import OrgId
from node.edge.databases import read_query_file
from node.edge.storage import SqliteReader
from node.edge.vault import (
    Busy,
    Content,
    Damage,
    DuplicateVersion,
    OrphanCleanup,
    Source,
    Vault,
    Version,
    VersionDamaged,
    open_source,
    redact,
    s3_endpoint,
)
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.operator import Outcome, topics

if TYPE_CHECKING:
    from node.api.data_uses import Use
    from node.edge.databases.snapshot import Snapshot


@dataclass(frozen=True, slots=True)
class Problem:
    """A missing or corrupt part of a data set."""

    name: str
    version: int
    chunk: int | None
    """The chunk's index, or None if the version's metadata or key is affected."""
    reason: str


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying a vault."""

    versions: int
    problems: tuple[Problem, ...]
    strays: tuple[OrphanCleanup, ...]
    """Orphaned chunks of interrupted commands, which the verification deleted."""


@dataclass(frozen=True, slots=True)
class Extracted:
    """A data set version that was extracted to files."""

    version: int
    files: tuple[Path, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """A deleted version of a data set."""

    version: int
    strays: OrphanCleanup
    """The outcome of deleting the chunks that were stored outside the member's folder."""
    copies: tuple[dict[str, Any], ...]
    """The encrypted replicas that other members still hold. `Sharing.release` deletes them."""
    is_damaged: bool = False
    """Whether the version's metadata was corrupt."""


@dataclass(frozen=True, slots=True)
class Refreshed:
    """The result of running a data set's query again."""

    version: int
    """The latest version in the vault."""
    rows: int
    outcome: Outcome | None
    """The registration of the new version; None if the result has not changed, so that nothing was added."""
    column_changes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _NewVersion:
    """How a version is to be described and stored."""

    name: str
    label: str
    purpose: str
    place: str | None
    schema: str | None
    """The schema's full name, with its version."""
    holders: Sequence[OrgId]


class Data:
    """Data sets. Use `name` for this member's data sets and `owner/name` for others.

    `version` defaults to the latest. `progress` is called with the bytes processed and the total. `read_as` overrides
    how a table is parsed, like the `--read-as` option.

    Example::

        await member.data.add("visits.csv", "visits", label="Visits in 2026", purpose="research")
        print((await member.data.show("visits"))["columns"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def get(self, name: str) -> DataSet:
        """Return a registered data set with its versions. Raises `InvalidArgument` if it isn't registered."""
        return await self._session.data_set(name)

    async def show(self, name: str, version: int | None = None) -> dict[str, Any]:
        """Describe a version in this member's vault, including its file count and replicas.

        In the result, `sealed_bytes` is the encrypted size, `place` the storage location without credentials,
        `endpoint` its S3 endpoint if one is stored, `fingerprint` the Merkle root of the chunks, and `copies` the
        replicas at other members.
        """
        vault = await self._session.vault()
        records, short_name = vault.records_of(name)
        selected = records.version(short_name, version)
        files = await run_in_thread(lambda: vault.files(selected))
        return {
            **_public_metadata(selected),
            "versions": [stored.number for stored in records.versions(short_name)],
            "sealed_bytes": selected.sealed_bytes,
            "place": redact(selected.place),
            "endpoint": s3_endpoint(selected.place),
            "transaction": None if selected.transaction is None else selected.transaction.hex(),
            "files": len(files),
            "operation": None if selected.received is None else selected.received.operation,
            "copies": self._read_replicas(selected),
        }

    async def check(
        self,
        table: Path | str,
        schema: str,
        *,
        version: int | None = None,
        examples: int = 3,
        read_as: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Checked:
        """Validate a table against a schema, locally.

        Args:
            table: A file, or the name of a data set in the vault.
            schema: A schema file, or the name of a registered schema.
            examples: How many invalid values to report as examples.

        Raises:
            InvalidArgument: `table` is neither a file nor a table in the vault.
        """
        return await check(self._session, table, schema, version, examples, read_as, progress)

    async def convert(
        self,
        table: Path | str,
        out: Path | None = None,
        *,
        conversions: str = "",
        schema: str | None = None,
        version: int | None = None,
        read_as: Sequence[str] = (),
        progress: Progress = no_progress,
    ) -> Converted:
        """Convert a table, or preview the conversion.

        Args:
            table: A file, or the name of a data set in the vault.
            out: The output file, or None for a preview.
            conversions: The conversion rules as TOML text; see docs/reference/conversions-file.md.
            schema: A schema that sets the output's column types, and against which the output is validated.

        Raises:
            NotConverted: Some values could not be converted. Nothing is written.
        """
        return await convert(self._session, str(table), out, conversions, schema, version, read_as, progress)

    async def add(
        self,
        path: Path | str,
        name: str,
        *,
        label: str,
        purpose: str,
        place: str | None = None,
        schema: str | None = None,
        replicas: int = 0,
        progress: Progress = no_progress,
    ) -> Outcome:
        """Encrypt data into the vault and register it on the ledger.

        The name, label, purpose and columns become permanently visible to all members. The rows do not.

        Args:
            path: A table, an NPZ file or a folder of images.
            name: The data set's name. Reusing a name adds a version.
            label: A short description of the data set (not the column to predict).
            purpose: What the data is for.
            place: The storage location: a folder or URL in which to store the encrypted chunks.
            schema: A registered schema that the rows must match.
            replicas: How many other members to ask to store an encrypted replica.

        Raises:
            InvalidArgument: The name, the label, the purpose or a column's name is invalid, or there are too few
                members for `replicas`.
            DoesNotFit: The rows don't match `schema`.
        """
        new = await self._describe(name, label, purpose, place, schema, replicas)
        vault = await self._session.vault()
        source = await run_in_thread(lambda: open_source(Path(path)))
        _require_known_kind(source, (await self._session.client.status())["protocol"])
        require_none(description_problems(label, purpose, published_columns(source.columns)))
        for note in source.notes:
            self._session.say(note)
        if new.schema is not None:
            checked = await self.check(path, new.schema, progress=progress)
            if checked.fit.misfits:
                raise DoesNotFit(Path(path), checked)
        return (await self._register(vault, source, new, progress))[1]

    async def add_query(
        self,
        source: str,
        query: Path | str,
        name: str,
        *,
        label: str,
        purpose: str,
        place: str | None = None,
        schema: str | None = None,
        replicas: int = 0,
        progress: Progress = no_progress,
    ) -> Outcome:
        """Run a read-only SQL query, and add its result like a table with `add`. See docs/databases.md.

        The query is stored encrypted, for `refresh`, and never leaves this member.

        Args:
            source: The name of a `[sources.NAME]` table in node.toml.
            query: One SELECT statement as a string, or a file with one: a `Path`, or a name that ends in .sql.
            progress: Counts rows, not bytes. The total is 0 until the last row has arrived.

        Raises:
            DatabaseError: The connection or the query failed, or there are no rows. Nothing is added.
            DoesNotFit: The rows don't match `schema`.
        """
        text = query if isinstance(query, str) and not re.fullmatch(r".*\.sql", query) else read_query_file(Path(query))
        new = await self._describe(name, label, purpose, place, schema, replicas)
        vault = await self._session.vault()
        snapshot = await run_query(self._session, source, text, progress)
        with snapshot.file:
            try:
                return (await self._register_snapshot(vault, snapshot, source, text, new, progress))[1]
            except DuplicateVersion:
                self._session.say(f"lepton data refresh {name} now runs this query")
                raise

    async def refresh(self, name: str, *, progress: Progress = no_progress) -> Refreshed:
        """Run the query of a data set's latest version again, and add a version if the result has changed.

        The new version has the same label, purpose, schema, storage location and replica holders. Approved jobs and
        studies keep the version that they have. `progress` and the errors are as for `add_query`.
        """
        session, vault = self._session, await self._session.vault()
        records, short_name = vault.records_of(name)
        if records is not vault.records:
            raise InvalidArgument(
                f"only your own data sets can be refreshed; for {name}, use: lepton data fetch {name}"
            )
        latest = records.version(short_name)
        origin = read_origin(vault, latest)
        # This also fails early, before the query, if the daemon isn't running.
        members = await session.require_members(())
        replicas = [replica for replica in self._read_replicas(latest) if replica["state"] != "dropped"]
        holders = sorted({OrgId(replica["holder"]) for replica in replicas if replica["holder"] in members})
        new = _NewVersion(short_name, latest.label, latest.purpose, latest.place, origin.schema, holders)
        snapshot = await run_query(session, origin.source, origin.query, progress)
        with snapshot.file:
            if snapshot.file.digest == origin.digest and latest.transaction is not None:
                return Refreshed(latest.number, snapshot.rows, None)
            changes = column_changes(latest.columns, as_stream(snapshot, short_name).columns)
            for change in changes:
                session.say(change)
            version, outcome = await self._register_snapshot(
                vault, snapshot, origin.source, origin.query, new, progress
            )
        return Refreshed(version.number, snapshot.rows, outcome, changes)

    async def verify(self, name: str | None = None, *, progress: Progress = no_progress) -> Verified:
        """Decrypt and verify every chunk of one data set, or of all. Also deletes orphaned chunks."""
        vault = await self._session.vault()
        orphans = await run_in_thread(lambda: _delete_orphans(vault))
        versions, damages = _scan_versions(vault, name)
        own_prefix = f"{self._session.settings.org}/"
        problems = [
            Problem(damage.data.removeprefix(own_prefix), damage.number, None, damage.reason) for damage in damages
        ]
        advance = progress_counter(progress, sum(version.plain_bytes for version in versions))
        for version in versions:
            problems += await run_in_thread(lambda version=version: _verify_version(vault, version, advance))  # type: ignore[misc]
        return Verified(len(versions) + len(damages), tuple(problems), tuple(orphans))

    async def extract(
        self, name: str, to: Path | str, *, version: int | None = None, progress: Progress = no_progress
    ) -> Extracted:
        """Decrypt a data set into the folder `to`. Another member's data set requires a download grant."""
        vault = await self._session.vault()
        records, short_name = vault.records_of(name)
        selected = records.version(short_name, version)
        files = await run_in_thread(
            lambda: vault.extract(selected, Path(to), progress_counter(progress, selected.plain_bytes))
        )
        return Extracted(selected.number, tuple(files))

    async def remove(self, name: str, *, version: int | None = None) -> Removed:
        """Delete a version and its key from the vault, which ends every job, query and task on it at this member.

        Its ledger entry and other members' replicas remain.
        """
        session, vault = self._session, await self._session.vault()
        if (damage := _find_corruption(vault, name, version)) is not None:
            session.say(damage.reason)
            session.confirm(
                Question(
                    words="This version's metadata is corrupt. Delete its data? "
                    "Restoring the metadata from a backup will then no longer recover the version."
                )
            )
            return Removed(
                damage.number, await run_in_thread(lambda: vault.remove_damaged(damage)), (), is_damaged=True
            )
        records, short_name = vault.records_of(name)
        selected = records.version(short_name, version)
        live_replicas = tuple(replica for replica in self._read_replicas(selected) if replica["state"] != "dropped")
        warning = (
            "It can then be restored only from other members' replicas." if live_replicas else "This cannot be undone."
        )
        uses = self._read_uses(selected)
        notes = tuple(use.effect for use in uses)
        session.confirm(Question(words=f"Delete version {selected.number} of {name}? {warning}", notes=notes))
        for withdrawal in filter(None, (use.withdrawal for use in uses)):
            WithdrawalFiles(Folder(session.folder)).add(withdrawal)
        return Removed(selected.number, await run_in_thread(lambda: vault.remove(selected)), live_replicas)

    async def _describe(
        self, name: str, label: str, purpose: str, place: str | None, schema: str | None, replicas: int
    ) -> _NewVersion:
        require_none(name_problems("data set", name))
        require_none(description_problems(label, purpose))
        # This also fails early, before any encryption, if the daemon isn't running.
        holders = await Sharing(self._session).choose_holders(replicas)
        schema_name = None if schema is None else (await registered_schema(self._session, schema))[0]
        return _NewVersion(name, label, purpose, place, schema_name, holders)

    async def _register_snapshot(
        self, vault: Vault, snapshot: "Snapshot", source: str, query: str, new: _NewVersion, progress: Progress
    ) -> tuple[Version, Outcome]:
        from node.tables import TableSource

        def in_rows(done_bytes: int, total_bytes: int) -> None:
            progress(snapshot.rows * done_bytes // total_bytes, snapshot.rows)

        stream = as_stream(snapshot, new.name)
        require_none(description_problems(new.label, new.purpose, published_columns(stream.columns)))
        for note in (*snapshot.notes, *size_warning(stream.plain_bytes)):
            self._session.say(note)
        if new.schema is not None:
            table = TableSource("the query's result", stream.kind, stream.plain_bytes, snapshot.file.open)
            checked = await check(self._session, table, new.schema, None, 3, (), in_rows)
            if checked.fit.misfits:
                raise DoesNotFit(table.name, checked, "change the query, and add it with: lepton data add")
        origin = Origin(source, query, new.schema, snapshot.file.digest)
        return await self._register(vault, stream, new, in_rows, origin.to_bytes())

    async def _register(
        self, vault: Vault, content: Content, new: _NewVersion, progress: Progress, origin: bytes | None = None
    ) -> tuple[Version, Outcome]:
        """Confirm, encrypt and publish a version, and ask for its replicas."""
        self._session.confirm(Question(_confirmation_fields(new, content)))
        advance = progress_counter(progress, content.plain_bytes)
        version = await run_in_thread(lambda: _add(vault, content, new, advance, origin))
        outcome = await self._session.submit("sharing", "register", registration(version, new.schema))
        vault.published(version, outcome.transaction)
        await Sharing(self._session).ask_for_copies(new.name, version.root, new.holders)
        return version, outcome

    def _read_uses(self, version: Version) -> Sequence["Use"]:
        # Imported lazily: loads the catalogue of programs.
        from node.api.data_uses import uses_of

        if not (ledger := Folder(self._session.folder).ledger).exists():
            return ()
        with closing(SqliteReader(ledger, frozen=True)) as state:
            return tuple(uses_of(state, self._session.settings.org_id, version.data, version.root))

    def _read_replicas(self, version: Version) -> list[dict[str, Any]]:
        """Read a version's replicas directly from the ledger file, so that the daemon needn't be running."""
        # Imported lazily: the package loads every ledger query.
        from node.app.daemon.queries.sharing import read_copies

        folder = Folder(self._session.folder)
        if version.received is not None or not folder.ledger.exists():
            return []
        reader = SqliteReader(folder.ledger, frozen=True)
        try:
            registered = sharing.versions(view(reader, sharing.NAME), version.data)
            numbers = [entry.number for entry in registered if entry.commitment == version.root]
            return [
                {**replica, "version": number}
                for number in numbers
                for replica in read_copies(reader, version.data, number)
            ]
        finally:
            reader.close()

    # Defined last because it shadows the built-in `list` in the class body.
    async def list(self) -> list[ListedDataSet]:
        """List this member's data sets and the network's most recent ones, with their grants and downloads.

        In each entry, `here` lists this member's downloads of the data set.
        """
        client = self._session.client
        data_sets = await client.query(topics.SHARING, owner=self._session.settings.org)
        downloads = await client.arrivals()
        grants = await client.query(topics.GRANTS, org=self._session.settings.org)
        return [
            {
                **data,
                "here": [download for download in downloads if download["data"] == data["data"]],
                "grants": [grant for grant in grants if grant["data"] == data["data"]],
            }
            for data in data_sets
        ]


class DoesNotFit(InvalidArgument):
    """A table was not added because it doesn't match its schema. `checked` has the details."""

    def __init__(self, path: Path | str, checked: Checked, advice: str = "fix it with: lepton data convert") -> None:
        super().__init__(f"{path} does not match {checked.schema}, so nothing was added; {advice}")
        self.checked = checked


def _find_corruption(vault: Vault, name: str, version: int | None) -> Damage | None:
    """Return the error in the selected version's metadata, or None if it is intact."""
    records, short_name = vault.records_of(name)
    versions, damages = records.look(short_name)
    numbers = [entry.number for entry in versions] + [entry.number for entry in damages]
    wanted = version or max(numbers, default=0)
    return next((damage for damage in damages if damage.number == wanted), None)


def _verify_version(vault: Vault, version: Version, progress: Callable[[int], None]) -> list[Problem]:
    name = version.name if version.received is None else version.data
    try:
        return [
            Problem(name, version.number, problem.chunk, problem.reason) for problem in vault.verify(version, progress)
        ]
    except VersionDamaged as error:
        return [Problem(name, version.number, None, str(error))]


def _scan_versions(vault: Vault, name: str | None) -> tuple[list[Version], list[Damage]]:
    """Return the intact and the damaged versions of one data set, or of the whole vault."""
    if name is None:
        return vault.look()
    records, short_name = vault.records_of(name)
    versions, damages = records.look(short_name)
    return (versions, damages) if versions or damages else ([records.version(short_name)], [])


def _delete_orphans(vault: Vault) -> list[OrphanCleanup]:
    """Delete the orphaned chunks of interrupted commands. Does nothing while another command is adding data."""
    try:
        return [orphans for orphans in vault.sweep() if orphans.deleted or orphans.fault]
    except (Busy, VersionDamaged):
        # With corrupt metadata, we can't tell which chunks are still referenced.
        return []


def _require_known_kind(source: Source, protocol: int) -> None:
    if not sharing.is_known_kind(source.kind, protocol):
        convert = ["lepton", "data", "convert", str(source.root), "--out", str(source.root.with_suffix(".parquet"))]
        raise InvalidArgument(
            f"a {source.root.suffix} file needs protocol version {sharing.STATISTICAL_KINDS_SINCE}, but the network "
            f"has {protocol}. Vote for it with lepton network upgrade, or convert it first: {shlex.join(convert)}"
        )


def _add(
    vault: Vault, content: Content, new: _NewVersion, progress: Callable[[int], None], origin: bytes | None
) -> Version:
    """Add a version, or reuse an identical one from an earlier attempt that never reached the ledger."""
    now_ms = time.time_ns() // 1_000_000
    try:
        return vault.add(
            content,
            new.name,
            label=new.label,
            purpose=new.purpose,
            now_ms=now_ms,
            place=new.place,
            progress=progress,
            origin=origin,
        )
    except DuplicateVersion as duplicate:
        stored = vault.records.version(new.name, duplicate.version)
        if stored.transaction is not None:
            raise
        return replace(stored, label=new.label, purpose=new.purpose)


def _public_metadata(version: Version) -> dict[str, Any]:
    """Return the metadata that all members can see."""
    return {
        "name": version.name,
        "version": version.number,
        "kind": version.kind,
        "label": version.label,
        "purpose": version.purpose,
        "plain_bytes": version.plain_bytes,
        "chunks": len(version.digests),
        "fingerprint": version.root.hex(),
        "columns": [{"name": column.name, "type": column.type} for column in version.columns],
    }


def _confirmation_fields(new: _NewVersion, source: Content) -> tuple[tuple[str, object], ...]:
    columns = ", ".join(f"{column.name} ({column.type})" for column in source.columns)
    return (
        ("name", new.name),
        ("kind", source.kind),
        ("label", new.label),
        ("purpose", new.purpose),
        ("size", f"{source.plain_bytes:,} bytes"),
        ("columns", columns),
        ("schema", new.schema),
    )
