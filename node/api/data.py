"""This member's vault, and the data sets that the network registered."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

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
from node.operator import Outcome


@dataclass(frozen=True, slots=True)
class Problem:
    """A part of a data set that is missing or changed."""

    name: str
    version: int
    chunk: int | None
    """None for the version's record, or its key."""
    reason: str


@dataclass(frozen=True, slots=True)
class Verified:
    """What the check of a vault found."""

    versions: int
    problems: tuple[Problem, ...]
    strays: tuple[Strays, ...]
    """What commands that broke off had left, and was deleted now."""


@dataclass(frozen=True, slots=True)
class Extracted:
    """A version of a data set that was written out."""

    version: int
    files: tuple[Path, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """A deleted version of a data set."""

    version: int
    strays: Strays
    copies: tuple[dict[str, Any], ...]
    """The other members that still keep an encrypted copy: `Sharing.release` ends that."""
    is_damaged: bool = False


class Data:
    """Data sets. An own one is named by its name alone, another member's by `owner/name`.

    Methods that take a `version` mean the newest without it.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def get(self, name: str) -> DataSet:
        """A registered data set with all its versions. Raises `InvalidArgument` if there is none of this name."""
        return await self._session.data_set(name)

    async def show(self, name: str, version: int | None = None) -> dict[str, Any]:
        """A version in this member's vault: its description, its files, and which members keep copies."""
        vault = await self._session.vault()
        records, own_name = vault.records_of(name)
        shown = records.version(own_name, version)
        files = await run_in_thread(lambda: vault.files(shown))
        return {
            **_public(shown),
            "versions": [known.number for known in records.versions(own_name)],
            "sealed_bytes": shown.sealed_bytes,
            "place": shown.place,
            "transaction": None if shown.transaction is None else shown.transaction.hex(),
            "files": len(files),
            "operation": None if shown.received is None else shown.received.operation,
            "copies": self._copies(shown),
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
        """Hold a table or a data set of the vault against a schema, or a schema file. Nothing leaves this machine."""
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
        """Write a table in another form to `out`, or only preview it. `conversions` is a TOML text: docs/settings.md.

        The new columns get the types of `schema`, and the new rows are held against it. Raises `NotConverted`.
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
        """Encrypt a table, an NPZ file or a folder of images into the vault, and register it on the ledger.

        A name that is in use makes a new version. All members see name, label, purpose and columns for ever, never a
        row. `place` is a folder or URL for the chunks. Rows must fit `schema`, a registered one. So many other members
        as `replicas` are asked to keep an encrypted copy.
        """
        if not is_data_name(name):
            raise InvalidArgument(f"{name!r} is no name for a data set: 1 to 63 of a-z, 0-9, '.', '-' and '_'")
        session, copies = self._session, Sharing(self._session)
        # Also asks whether the daemon runs: nothing is encrypted for one that does not.
        holders = await copies.choose_holders(replicas)
        vault = await session.vault()
        source = await run_in_thread(lambda: open_source(Path(path)))
        for note in source.notes:
            session.say(note)
        fitted = None if schema is None else await self._fitted(Path(path), schema, progress)
        session.confirm(Question(_shown_to_all(name, label, purpose, source, fitted)))
        advance = counted(progress, source.plain_bytes)
        version = await run_in_thread(lambda: _add(vault, source, name, label, purpose, place, advance))
        outcome = await session.submit("sharing", "register", registration(version, fitted))
        vault.published(version, outcome.transaction)
        await copies.ask_for_copies(name, version.root, holders)
        return outcome

    async def verify(self, name: str | None = None, *, progress: Progress = unseen) -> Verified:
        """Read and decrypt every chunk of one data set, or of all. Also deletes what interrupted commands left."""
        vault = await self._session.vault()
        strays = await run_in_thread(lambda: _strays(vault))
        versions, damages = _versions(vault, name)
        own = f"{self._session.settings.org}/"
        problems = [Problem(one.data.removeprefix(own), one.number, None, one.reason) for one in damages]
        advance = counted(progress, sum(version.plain_bytes for version in versions))
        for version in versions:
            problems += await run_in_thread(lambda version=version: _problems(vault, version, advance))  # type: ignore[misc]
        return Verified(len(versions) + len(damages), tuple(problems), tuple(strays))

    async def extract(
        self, name: str, to: Path | str, *, version: int | None = None, progress: Progress = unseen
    ) -> Extracted:
        """Write a data set's files to a folder, decrypted. Another's must have been granted for download."""
        vault = await self._session.vault()
        records, own_name = vault.records_of(name)
        chosen = records.version(own_name, version)
        files = await run_in_thread(lambda: vault.extract(chosen, Path(to), counted(progress, chosen.plain_bytes)))
        return Extracted(chosen.number, tuple(files))

    async def remove(self, name: str, *, version: int | None = None) -> Removed:
        """Delete a version and its key from the vault. The ledger and the copies of other members stay."""
        session, vault = self._session, await self._session.vault()
        if (damage := _damage(vault, name, version)) is not None:
            session.say(damage.reason)
            session.confirm(Question(words="Delete what is left? A backup of the record cannot mend it then."))
            return Removed(
                damage.number, await run_in_thread(lambda: vault.remove_damaged(damage)), (), is_damaged=True
            )
        records, own_name = vault.records_of(name)
        chosen = records.version(own_name, version)
        kept = tuple(copy for copy in self._copies(chosen) if copy["state"] != "dropped")
        back = "Only copies at other members can bring it back." if kept else "Nobody can bring it back."
        session.confirm(Question(words=f"Delete version {chosen.number} of {name}? {back}"))
        return Removed(chosen.number, await run_in_thread(lambda: vault.remove(chosen)), kept)

    async def _fitted(self, path: Path, schema: str, progress: Progress) -> str:
        name, _ = await registered_schema(self._session, schema)
        checked = await self.check(path, name, progress=progress)
        if checked.fit.misfits:
            raise DoesNotFit(path, checked)
        return name

    def _copies(self, shown: Version) -> list[dict[str, Any]]:
        """What this member's ledger says of copies of an own version; the daemon need not run."""
        # Imported where it is used: the other calls would wait for all that can be read of a ledger.
        from node.app.daemon.queries.sharing import read_copies

        folder = Folder(self._session.folder)
        if shown.received is not None or not folder.ledger.exists():
            return []
        reader = SqliteReader(folder.ledger, frozen=True)
        try:
            registered = sharing.versions(view(reader, sharing.NAME), shown.data)
            numbers = [found.number for found in registered if found.commitment == shown.root]
            return [
                {**copy, "version": number} for number in numbers for copy in read_copies(reader, shown.data, number)
            ]
        finally:
            reader.close()

    # Last, as `list` means this method below it.
    async def list(self) -> list[ListedDataSet]:
        """The own data sets and the newest of the network, with their grants and fetches."""
        client = self._session.client
        found = await client.read("sharing", owner=self._session.settings.org)
        arrivals = await client.arrivals()
        grants = await client.read("grants", org=self._session.settings.org)
        listed = [
            {
                **data,
                "here": [one for one in arrivals if one["data"] == data["data"]],
                "grants": [one for one in grants if one["data"] == data["data"]],
            }
            for data in found
        ]
        return cast("list[ListedDataSet]", listed)


class DoesNotFit(InvalidArgument):
    """Rows that do not fit the schema under which they were to be added."""

    def __init__(self, path: Path, checked: Checked) -> None:
        super().__init__(f"{path} does not fit {checked.schema}: nothing was added; mend it with: lepton data convert")
        self.checked = checked


def _damage(vault: Vault, name: str, version: int | None) -> Damage | None:
    """What is wrong with the record of the chosen version, if anything is."""
    records, own_name = vault.records_of(name)
    versions, damages = records.look(own_name)
    numbers = [found.number for found in versions] + [found.number for found in damages]
    wanted = version or max(numbers, default=0)
    return next((damage for damage in damages if damage.number == wanted), None)


def _problems(vault: Vault, version: Version, progress: Callable[[int], None]) -> list[Problem]:
    name = version.name if version.received is None else version.data
    try:
        return [Problem(name, version.number, found.chunk, found.reason) for found in vault.verify(version, progress)]
    except VersionDamaged as error:
        return [Problem(name, version.number, None, str(error))]


def _versions(vault: Vault, name: str | None) -> tuple[list[Version], list[Damage]]:
    """All versions of one data set, or all that the vault holds; and those whose record is damaged."""
    if name is None:
        return vault.look()
    records, own_name = vault.records_of(name)
    versions, damages = records.look(own_name)
    return (versions, damages) if versions or damages else ([records.version(own_name)], [])


def _strays(vault: Vault) -> list[Strays]:
    """Delete what addings and removals that broke off left; nothing while another command adds."""
    try:
        return [strays for strays in vault.sweep() if strays.deleted or strays.fault]
    except (Busy, VersionDamaged):
        # Of a damaged record nobody can say which chunks it wants.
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
    """A new version, or the same data from an earlier try that did not get as far as the ledger."""
    now_ms = time.time_ns() // 1_000_000
    try:
        return vault.add(source, name, label=label, purpose=purpose, now_ms=now_ms, place=place, progress=progress)
    except AlreadyKept as same:
        known = vault.records.version(name, same.version)
        if known.transaction is not None:
            raise
        return replace(known, label=label, purpose=purpose)


def _public(version: Version) -> dict[str, Any]:
    """What all members see."""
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


def _shown_to_all(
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
