"""Adds a version of a data set to the vault and registers it on the ledger."""

import hashlib
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

from node.api.arguments import require_none
from node.api.datasets.catalog import read_catalog
from node.api.datasets.column_names import check_header, new_name_warnings
from node.api.datasets.covering import covering_grants
from node.api.datasets.new_version import NewVersion
from node.api.datasets.versions import warn_of_outdated
from node.api.errors import InvalidArgument
from node.api.session import Progress, Question, Session, progress_counter, run_in_thread
from node.api.sharing import Sharing
from node.api.tables import registered_schema
from node.app.authoring.files.checks.data import description_problems
from node.app.authoring.files.checks.values import name_problems
from node.app.consent.datasets.exclusions import versions_among
from node.app.consent.datasets.fetched_exports import exported_versions, known_exports
from node.app.consent.entries.contents import contents_of
from node.app.folder.settings import Folder
from node.app.folder.settings_file import fallback_encoding
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.vaults import registration
from node.app.text.column_types import schema_type
from node.app.text.words import word
from node.base.findings.acceptance import ACCEPTED, is_accepted
from node.base.messages import Message
from node.base.parquet_folders import is_parquet_folder
from node.base.read_hints import HEADER, names_encoding, with_fallback
from node.base.table_formats import TABLE_KINDS
from node.base.types import Digest
from node.edge.rpc import Outcome
from node.edge.vault import (
    Content,
    DuplicateVersion,
    Source,
    SourceRefused,
    Stream,
    Vault,
    Version,
    open_source,
)
from node.edge.vault.sources import WORKBOOK, kind_by_name
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view

_HASHED_BYTES = 1 << 20


async def describe_version(
    session: Session, name: str, label: str, purpose: str, place: str | None, schema: str | None, replicas: int
) -> NewVersion:
    """Validate the description of a new version, and choose the holders of its replicas."""
    require_none(name_problems("data set", name))
    require_none(description_problems(label, purpose))
    # This also fails early, before any encryption, if the daemon isn't running.
    holders = await Sharing(session).choose_holders(replicas)
    if schema is not None:
        return NewVersion(name, label, purpose, place, (await registered_schema(session, schema))[0], holders)
    latest = await _latest_schema(session, name)
    if latest is None or is_accepted("schema-dropped", ACCEPTED.get()):
        return NewVersion(name, label, purpose, place, None, holders)
    return NewVersion(name, label, purpose, place, latest, holders, inherits_schema=True)


async def _latest_schema(session: Session, name: str) -> str | None:
    data = session.full_name(name)
    for data_set in (await read_catalog(session, data))["data_sets"]:
        if data_set["data"] == data:
            return data_set["schema"] or None
    return None


def inherited_schema_note(new: NewVersion, *, is_valid: bool) -> str:
    """The finding for a version that `inherits_schema`. `is_valid` says whether its rows match that."""
    if is_valid:
        return Message.finding("schema-kept", "this version keeps the schema {schema}", schema=new.schema)
    return Message.finding(
        "schema-dropped",
        "the rows don't match {schema}, the schema of the latest version of {name}; {lepton data check} shows why. "
        "Without a schema, the catalog would lose the levels and units. Correct the rows, or pass {option}",
        schema=new.schema,
        name=new.name,
        option=Message.option("--schema NAME"),
    )


async def register_version(
    session: Session,
    vault: Vault,
    content: Content,
    new: NewVersion,
    progress: Progress,
    origin: bytes | None = None,
    notes: Sequence[str] = (),
) -> tuple[Version, Outcome]:
    """Confirm with the `notes`, encrypt and publish a version without the excluded persons, and ask for replicas."""
    if new.name in vault.derived:
        raise InvalidArgument(
            Message.of(
                "{name} is derived from other data sets: repeat its join, or choose another --name", name=new.name
            )
        )
    columns = [column.name for column in content.columns]
    copies = await run_in_thread(lambda: list(_lost_limits(session, vault, new.name, content)))
    renamed = await run_in_thread(lambda: new_name_warnings(session, new.name, columns))
    for note in (*copies, *renamed):
        session.report(note)
    version = await store_version(session, vault, content, new, progress, origin, notes=notes)
    outcome = await publish_version(session, vault, version, new)
    await warn_of_outdated(session, [new.name])
    return version, outcome


def _lost_limits(session: Session, vault: Vault, name: str, content: Content) -> Iterator[str]:
    """A fetched data set is bound by its grant, but an export that is added again has none."""
    known = known_exports(Folder(session.folder), session.settings.org_id)
    if all(each.content.plain_bytes != content.plain_bytes for each in known):
        return
    identity = (content.plain_bytes, _sha256(content))
    for data in sorted({data for data, _ in exported_versions(vault, known, [identity])}):
        yield Message.finding(
            "copy-loses-limits",
            "{name} would be a copy of {data}, but count as your own data. Lepton would not hold it to the "
            "purposes and grants of those rows' sources, even after a grant has ended. Use {data} instead",
            name=name,
            data=data,
        )


def _sha256(content: Content) -> Digest:
    digest = hashlib.sha256()
    buffer = memoryview(bytearray(_HASHED_BYTES))
    for count in content.read_into(lambda: buffer):
        digest.update(buffer[:count])
    return Digest(digest.digest())


async def store_version(
    session: Session,
    vault: Vault,
    content: Content,
    new: NewVersion,
    progress: Progress,
    origin: bytes | None = None,
    record_sources: Callable[[], None] | None = None,
    *,
    is_published: bool = True,
    notes: Sequence[str] = (),
) -> Version:
    """Confirm and encrypt a version without the excluded persons. A derived one needs `record_sources`."""
    # Imported lazily: they load pyarrow.
    from node.app.consent.exclusions.filtering import filtering, record_original
    from node.app.consent.exclusions.overlaps import excluded_elsewhere

    folder = Folder(session.folder)
    with vault.exclusions.locked(new.name), ExitStack() as stack:
        addition = filtering(vault, folder, new.name, content, is_derived=record_sources is not None)
        filtered = await run_in_thread(lambda: stack.enter_context(addition))
        elsewhere = await run_in_thread(lambda: excluded_elsewhere(vault, new.name, filtered.content))
        contents = contents_of(filtered.content.kind, filtered.content.columns, filtered.content.extras)
        grants = await run_in_thread(lambda: covering_grants(session, new, filtered.content.kind, contents))
        for note in (*filtered.notes, *elsewhere, *grants):
            session.report(note)
        duplicate = None
        # Other versions must reach the vault even if they are duplicates, because it updates their origin.
        if origin is None:
            duplicate = await run_in_thread(lambda: _registered_duplicate(vault, new.name, filtered.content))
        if not is_published:
            session.confirm(Question(words=Message.of("Store {name} in your vault?", name=new.name)))
        elif duplicate is None:
            session.confirm(Question(_confirmation_fields(new, filtered.content), notes=tuple(notes)))
        advance = progress_counter(progress, filtered.content.plain_bytes)

        def add(rows: Content) -> Version:
            # Not earlier: opt-outs must also learn of a file that adds no version.
            if duplicate is not None:
                raise duplicate
            return add_version(vault, rows, new, advance, origin)

        if record_sources is not None:
            await run_in_thread(record_sources)
        await run_in_thread(lambda: record_original(vault, folder, new.name, content))
        return await run_in_thread(lambda: filtered.add(add))


def _registered_duplicate(vault: Vault, name: str, content: Content) -> DuplicateVersion | None:
    """The error that adding this file would end with, so that no question promises a new version."""
    versions = sorted(vault.records.look(name)[0], key=lambda version: version.order)
    alike = [each for each in versions if (each.kind, each.plain_bytes) == (content.kind, content.plain_bytes)]
    usable = [each for each in reversed(alike) if vault.exclusions.retired_by(each.root) is None]
    if not usable or len(content.files) != 1:
        return None
    _, same = next(versions_among(vault, usable, [(content.plain_bytes, _sha256(content))]), (None, None))
    if same is None or (same.transaction is None and same.copy_of is None):
        return None  # `add_version` reuses a version that never reached the ledger.
    return DuplicateVersion(name, same.number, is_latest=same is versions[-1] and not same.copy_of)


async def publish_version(session: Session, vault: Vault, version: Version, new: NewVersion) -> Outcome:
    """Register a version of the vault, and ask for its replicas."""
    outcome = await session.submit("sharing", "register", registration(version, new.schema))
    vault.published(version, outcome.transaction)
    await Sharing(session).ask_for_copies(new.name, version.root, new.holders)
    number = await run_in_thread(lambda: _number_on_ledger(session, version))
    if number is not None and number != version.number:
        session.say(
            Message.of(
                "version {version} of {name} is version {number} on the ledger, in results and for other "
                "members, because your vault also numbers unregistered versions, and may lack some after a "
                "restore",
                version=version.number,
                name=version.name,
                number=number,
            )
        )
    return outcome


def _number_on_ledger(session: Session, version: Version) -> int | None:
    with stored_ledger(Folder(session.folder)) as state:
        registered = sharing.versions(view(state, sharing.NAME), version.data)
        return max((entry.number for entry in registered if entry.commitment == version.root), default=None)


@asynccontextmanager
async def opened_content(
    session: Session, path: Path, name: str, read_as: Sequence[str]
) -> AsyncIterator[tuple[Source | Stream, Sequence[str]]]:
    """Inspect a file or folder for the data set `name`. Yields what to store, and the notes for its owner."""
    is_table = kind_by_name(path.name) in TABLE_KINDS.values() or await run_in_thread(lambda: is_parquet_folder(path))
    if not is_table and set(read_as) - {HEADER}:
        raise InvalidArgument(Message.of("{file} is not a table, so --read-as doesn't apply to it", file=path))
    read_as = with_fallback(read_as, fallback_encoding(session.folder)) if is_table else read_as
    encodings = list(filter(names_encoding, read_as))
    needs_header_hint = is_table and await run_in_thread(lambda: _check_file_header(session, path, name, read_as))
    # As Parquet, the table needs no hint from those who read it later.
    if kind_by_name(path.name) == WORKBOOK or needs_header_hint or set(read_as) - {HEADER, *encodings}:
        # Imported lazily: loads pyarrow.
        from node.api.datasets.workbook import sheet_content

        yield await run_in_thread(lambda: sheet_content(path, name, (*read_as, HEADER)))
        return
    with ExitStack() as stack:
        if await run_in_thread(lambda: is_parquet_folder(path)):
            # Imported lazily: loads pyarrow.
            from node.api.datasets.parts import combined_parts

            yield await run_in_thread(
                lambda: stack.enter_context(combined_parts(path, name, Folder(session.folder).vault))
            )
            return
        if encodings:
            # Imported lazily: loads pyarrow.
            from node.api.datasets.recoding import needs_recoding, recoded

            if await run_in_thread(lambda: needs_recoding(path, encodings)):
                copy = recoded(path, encodings, Folder(session.folder).vault)
                yield await run_in_thread(lambda: stack.enter_context(copy))
                return
        source = await run_in_thread(lambda: open_source(path))
        yield source, source.notes


def _check_file_header(session: Session, path: Path, name: str, read_as: Sequence[str]) -> bool:
    """Returns whether it is a text file whose names can be read only with a hint. Raises `SourceRefused`."""
    # Imported lazily: they load pyarrow.
    from node.tables import TableError, file_source, parse_read_as
    from node.tables.headers import is_header_refused

    try:
        table = file_source(path)
        check_header(session, table, name, read_as)
        return table.kind == "csv" and is_header_refused(table, parse_read_as(read_as))
    except TableError as error:
        raise SourceRefused(str(error)) from error


def add_version(
    vault: Vault, content: Content, new: NewVersion, progress: Callable[[int], None], origin: bytes | None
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
        if stored.transaction is not None or stored.copy_of is not None:
            raise
        return replace(stored, label=new.label, purpose=new.purpose)


def _type_text(stored_type: str) -> str:
    """The catalog's word for the type, if it has one."""
    type_ = schema_type(stored_type)
    return word(type_) if type_ else stored_type


def _confirmation_fields(new: NewVersion, source: Content) -> tuple[tuple[str, object], ...]:
    columns = Message(", ").join(Message(f"{each.name} (", _type_text(each.type), ")") for each in source.columns)
    return (
        ("name", new.name),
        ("kind", source.kind),
        ("label", new.label),
        ("purpose", new.purpose),
        ("size", Message.of("{count:,} bytes", count=source.plain_bytes)),
        ("columns", columns),
        ("schema", new.schema),
        *([("replicas at", ", ".join(new.holders))] if new.holders else []),
    )
