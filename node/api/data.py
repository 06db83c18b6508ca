"""Data sets in this member's vault and on the ledger."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from node.api.converting import Converted, convert
from node.api.errors import InvalidArgument
from node.api.session import Progress, Question, Session, counted, run_in_thread, unseen
from node.api.shapes import DataSet, ListedDataSet
from node.api.sharing import Sharing
from node.api.tables import Checked, check, registered_schema
from node.app.folder.settings import Folder
from node.app.folder.vaults import registration
from node.base.types import is_data_name
from node.edge.storage import SqliteReader
from node.edge.vault import (
    AlreadyKept,
    Busy,
    Damage,
    Source,
    Strays,
    Vault,
    Version,
    VersionDamaged,
    open_source,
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
    """The chunk's index, or None if the version's record or key is affected."""
    reason: str


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying a vault."""

    versions: int
    problems: tuple[Problem, ...]
    strays: tuple[Strays, ...]
    """Leftovers of interrupted commands, which the verification deleted."""


@dataclass(frozen=True, slots=True)
class Extracted:
    """A data set version that was extracted to files."""

    version: int
    files: tuple[Path, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """A deleted version of a data set."""

    version: int
    strays: Strays
    copies: tuple[dict[str, Any], ...]
    """The encrypted replicas that other members still hold. `Sharing.release` deletes them."""
    is_damaged: bool = False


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
        """Describe a version in this member's vault, including its file count and replicas."""
        vault = await self._session.vault()
        records, own_name = vault.records_of(name)
        selected = records.version(own_name, version)
        files = await run_in_thread(lambda: vault.files(selected))
        return {
            **_public(selected),
            "versions": [known.number for known in records.versions(own_name)],
            "sealed_bytes": selected.sealed_bytes,
            "place": selected.place,
            "transaction": None if selected.transaction is None else selected.transaction.hex(),
            "files": len(files),
            "operation": None if selected.received is None else selected.received.operation,
            "copies": self._copies(selected),
        }

    async def check(
        self,
        table: Path | str,
        schema: str,
        *,
        version: int | None = None,
        examples: int = 3,
        read_as: Sequence[str] = (),
        progress: Progress = unseen,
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
        progress: Progress = unseen,
    ) -> Converted:
        """Convert a table, or preview the conversion.

        Args:
            table: A file, or the name of a data set in the vault.
            out: The output file, or None for a preview.
            conversions: The conversion rules as TOML text; see docs/settings.md.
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
        progress: Progress = unseen,
    ) -> Outcome:
        """Encrypt data into the vault and register it on the ledger.

        The name, label, purpose and columns become permanently visible to all members. The rows do not.

        Args:
            path: A table, an NPZ file or a folder of images.
            name: The data set's name. Reusing a name adds a version.
            label: A short description.
            purpose: What the data is for.
            place: A folder or URL in which to store the encrypted chunks.
            schema: A registered schema that the rows must match.
            replicas: How many other members to ask to store an encrypted replica.

        Raises:
            InvalidArgument: The name is invalid, or there are too few members for `replicas`.
            DoesNotFit: The rows don't match `schema`.
        """
        if not is_data_name(name):
            raise InvalidArgument(f"{name!r} is not a valid data set name: use 1 to 63 of a-z, 0-9, '.', '-' and '_'")
        session, copies = self._session, Sharing(self._session)
        # This also fails early, before any encryption, if the daemon isn't running.
        holders = await copies.choose_holders(replicas)
        vault = await session.vault()
        source = await run_in_thread(lambda: open_source(Path(path)))
        for note in source.notes:
            session.say(note)
        fitted = None if schema is None else await self._require_match(Path(path), schema, progress)
        session.confirm(Question(_public_rows(name, label, purpose, source, fitted)))
        advance = counted(progress, source.plain_bytes)
        version = await run_in_thread(lambda: _add(vault, source, name, label, purpose, place, advance))
        outcome = await session.submit("sharing", "register", registration(version, fitted))
        vault.published(version, outcome.transaction)
        await copies.ask_for_copies(name, version.root, holders)
        return outcome

    async def verify(self, name: str | None = None, *, progress: Progress = unseen) -> Verified:
        """Decrypt and verify every chunk of one data set, or of all. Also deletes leftovers of interrupted commands."""
        vault = await self._session.vault()
        strays = await run_in_thread(lambda: _strays(vault))
        versions, damages = _versions(vault, name)
        own = f"{self._session.settings.org}/"
        problems = [Problem(damage.data.removeprefix(own), damage.number, None, damage.reason) for damage in damages]
        advance = counted(progress, sum(version.plain_bytes for version in versions))
        for version in versions:
            problems += await run_in_thread(lambda version=version: _problems(vault, version, advance))  # type: ignore[misc]
        return Verified(len(versions) + len(damages), tuple(problems), tuple(strays))

    async def extract(
        self, name: str, to: Path | str, *, version: int | None = None, progress: Progress = unseen
    ) -> Extracted:
        """Decrypt a data set into the folder `to`. Another member's data set requires a download grant."""
        vault = await self._session.vault()
        records, own_name = vault.records_of(name)
        chosen = records.version(own_name, version)
        files = await run_in_thread(lambda: vault.extract(chosen, Path(to), counted(progress, chosen.plain_bytes)))
        return Extracted(chosen.number, tuple(files))

    async def remove(self, name: str, *, version: int | None = None) -> Removed:
        """Delete a version and its key from the vault. Its ledger entry and other members' replicas remain."""
        session, vault = self._session, await self._session.vault()
        if (damage := _damage(vault, name, version)) is not None:
            session.say(damage.reason)
            session.confirm(
                Question(words="Delete the remaining data? A backup of the record will no longer repair it.")
            )
            return Removed(
                damage.number, await run_in_thread(lambda: vault.remove_damaged(damage)), (), is_damaged=True
            )
        records, own_name = vault.records_of(name)
        chosen = records.version(own_name, version)
        kept = tuple(copy for copy in self._copies(chosen) if copy["state"] != "dropped")
        warning = "It can only be restored from other members' copies." if kept else "This cannot be undone."
        session.confirm(Question(words=f"Delete version {chosen.number} of {name}? {warning}"))
        return Removed(chosen.number, await run_in_thread(lambda: vault.remove(chosen)), kept)

    async def _require_match(self, path: Path, schema: str, progress: Progress) -> str:
        name, _ = await registered_schema(self._session, schema)
        checked = await self.check(path, name, progress=progress)
        if checked.fit.misfits:
            raise DoesNotFit(path, checked)
        return name

    def _copies(self, version: Version) -> list[dict[str, Any]]:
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
                {**copy, "version": number} for number in numbers for copy in read_copies(reader, version.data, number)
            ]
        finally:
            reader.close()

    # Defined last because it shadows the built-in `list` in the class body.
    async def list(self) -> list[ListedDataSet]:
        """List this member's data sets and the network's most recent ones, with their grants and downloads."""
        client = self._session.client
        data_sets = await client.query(topics.SHARING, owner=self._session.settings.org)
        arrivals = await client.arrivals()
        grants = await client.query(topics.GRANTS, org=self._session.settings.org)
        return [
            {
                **data,
                "here": [arrival for arrival in arrivals if arrival["data"] == data["data"]],
                "grants": [grant for grant in grants if grant["data"] == data["data"]],
            }
            for data in data_sets
        ]


class DoesNotFit(InvalidArgument):
    """A table was not added because it doesn't match its schema. `checked` has the details."""

    def __init__(self, path: Path, checked: Checked) -> None:
        super().__init__(f"{path} does not fit {checked.schema}: nothing was added; fix it with: lepton data convert")
        self.checked = checked


def _damage(vault: Vault, name: str, version: int | None) -> Damage | None:
    """Return the damage to the selected version's record, if any."""
    records, own_name = vault.records_of(name)
    versions, damages = records.look(own_name)
    numbers = [entry.number for entry in versions] + [entry.number for entry in damages]
    wanted = version or max(numbers, default=0)
    return next((damage for damage in damages if damage.number == wanted), None)


def _problems(vault: Vault, version: Version, progress: Callable[[int], None]) -> list[Problem]:
    name = version.name if version.received is None else version.data
    try:
        return [
            Problem(name, version.number, problem.chunk, problem.reason) for problem in vault.verify(version, progress)
        ]
    except VersionDamaged as error:
        return [Problem(name, version.number, None, str(error))]


def _versions(vault: Vault, name: str | None) -> tuple[list[Version], list[Damage]]:
    """Return the intact and the damaged versions of one data set, or of the whole vault."""
    if name is None:
        return vault.look()
    records, own_name = vault.records_of(name)
    versions, damages = records.look(own_name)
    return (versions, damages) if versions or damages else ([records.version(own_name)], [])


def _strays(vault: Vault) -> list[Strays]:
    """Delete leftovers of interrupted additions and removals. Does nothing while another command is adding data."""
    try:
        return [strays for strays in vault.sweep() if strays.deleted or strays.fault]
    except (Busy, VersionDamaged):
        # With a damaged record, we can't tell which chunks are still referenced.
        return []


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
    except AlreadyKept as same:
        known = vault.records.version(name, same.version)
        if known.transaction is not None:
            raise
        return replace(known, label=label, purpose=purpose)


def _public(version: Version) -> dict[str, Any]:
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


def _public_rows(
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
