"""Data sets in this member's vault (its encrypted store) and on the ledger."""

import shlex
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from node.api.arguments import require_none
from node.api.converting import Converted, convert
from node.api.errors import InvalidArgument
from node.api.session import Progress, Question, Session, no_progress, progress_counter, run_in_thread
from node.api.shapes import DataSet, ListedDataSet
from node.api.sharing import Sharing
from node.api.tables import Checked, check, registered_schema
from node.app.folder.settings import Folder
from node.app.folder.vaults import published_columns, registration
from node.app.formats.checks.data import description_problems
from node.app.formats.checks.values import name_problems
from node.edge.storage import SqliteReader
from node.edge.vault import (
    Busy,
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
        require_none(name_problems("data set", name))
        require_none(description_problems(label, purpose))
        session, sharing_api = self._session, Sharing(self._session)
        # This also fails early, before any encryption, if the daemon isn't running.
        holders = await sharing_api.choose_holders(replicas)
        vault = await session.vault()
        source = await run_in_thread(lambda: open_source(Path(path)))
        _require_known_kind(source, (await session.client.status())["protocol"])
        require_none(description_problems(label, purpose, published_columns(source.columns)))
        for note in source.notes:
            session.say(note)
        schema_name = None if schema is None else await self._require_match(Path(path), schema, progress)
        session.confirm(Question(_confirmation_fields(name, label, purpose, source, schema_name)))
        advance = progress_counter(progress, source.plain_bytes)
        version = await run_in_thread(lambda: _add(vault, source, name, label, purpose, place, advance))
        outcome = await session.submit("sharing", "register", registration(version, schema_name))
        vault.published(version, outcome.transaction)
        await sharing_api.ask_for_copies(name, version.root, holders)
        return outcome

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
        """Delete a version and its key from the vault. Its ledger entry and other members' replicas remain."""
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
        session.confirm(Question(words=f"Delete version {selected.number} of {name}? {warning}"))
        return Removed(selected.number, await run_in_thread(lambda: vault.remove(selected)), live_replicas)

    async def _require_match(self, path: Path, schema: str, progress: Progress) -> str:
        name, _ = await registered_schema(self._session, schema)
        checked = await self.check(path, name, progress=progress)
        if checked.fit.misfits:
            raise DoesNotFit(path, checked)
        return name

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

    def __init__(self, path: Path, checked: Checked) -> None:
        super().__init__(
            f"{path} does not match {checked.schema}, so nothing was added; fix it with: lepton data convert"
        )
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
    vault: Vault,
    source: Source,
    name: str,
    label: str,
    purpose: str,
    place: str | None,
    progress: Callable[[int], None],
) -> Version:
    """Add a version, or reuse an identical one from an earlier attempt that never reached the ledger."""
    now_ms = time.time_ns() // 1_000_000
    try:
        return vault.add(source, name, label=label, purpose=purpose, now_ms=now_ms, place=place, progress=progress)
    except DuplicateVersion as duplicate:
        stored = vault.records.version(name, duplicate.version)
        if stored.transaction is not None:
            raise
        return replace(stored, label=label, purpose=purpose)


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


def _confirmation_fields(
    name: str, label: str, purpose: str, source: Source, schema: str | None
) -> tuple[tuple[str, object], ...]:
    columns = ", ".join(f"{column.name} ({column.type})" for column in source.columns)
    return (
        ("name", name),
        ("kind", source.kind),
        ("label", label),
        ("purpose", purpose),
        ("size", f"{source.plain_bytes:,} bytes"),
        ("columns", columns),
        ("schema", schema),
    )
