"""Adds a data set that is derived from others. See docs/lineage.md.

A command that derives one only has to compute its table, and say where each source's columns are in it.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from node.api.datasets.new_version import NewVersion
from node.api.datasets.registration import publish_version, store_version
from node.api.errors import InvalidArgument
from node.api.session import Session, no_progress, run_in_thread
from node.app.consent.datasets.derived_schemas import DerivedSchema, SourceSchemas
from node.app.consent.datasets.deriving import ancestors_of, locked, require_derivable
from node.app.consent.datasets.lineage import lineage_of, record_sources, record_version
from node.app.consent.datasets.stored_tables import stored_source
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.base.messages import Message
from node.core.permits.lineage import Ancestor, Derivation, Step
from node.edge.rpc import Outcome
from node.edge.vault import Content, DuplicateVersion, SourceRefused, Stream, Vault, Version
from node.tables.parquet import schema_and_rows


@contextmanager
def deriving(session: Session, vault: Vault, sources: Sequence[str], name: str) -> Iterator[list[Version]]:
    """Yield the sources' latest versions, and keep exclusions from changing them. Raises `InvalidArgument`."""
    located = [vault.records_of(source) for source in sources]
    own = {short for records, short in located if records is vault.records and records.numbers(short)}
    with locked(vault, own):
        versions = [records.version(short) for records, short in located]
        ancestors = [each for version in versions for each in ancestors_of(Folder(session.folder), version, {})]
        for version in versions:
            vault.require_usable(version)
        try:
            require_derivable(Folder(session.folder), session.settings.org_id, vault, name, ancestors)
        except SourceRefused as error:
            raise InvalidArgument(str(error)) from error
        yield versions


async def add_derived(
    session: Session,
    vault: Vault,
    content: Stream,
    new: NewVersion,
    step: Step,
    ancestors: Sequence[Ancestor],
    parameters: bytes = b"",
    nullable: Sequence[str] = (),
) -> tuple[Version, Outcome | None]:
    """Confirm and store the version, within `deriving`. One with fetched rows is not registered, so nobody can ask.

    If the latest version has the same rows, that is returned, and counts as made from these ancestors.
    The `nullable` columns may have missing values, whatever the schemas of their sources say.
    """
    is_shareable = all(ancestor.grant is None for ancestor in ancestors)
    if not is_shareable:
        session.say(
            Message.of(
                "{name} has another member's rows, so it stays in your vault, and none of this is "
                "published. It serves only the purpose and the operation of that grant, and stops with it",
                name=new.name,
            )
        )
    elif _first_publishes_linkage(vault, new.name, ancestors):
        warning = Message.finding(
            "linkage-join-unpadded",
            "{name} has rows that a linkage selected, and is not padded. All members will see its size and column "
            "types. If it has few rows, or the other member chose them, that can reveal its persons and their values.",
            name=new.name,
        )
        session.report(warning)

    folder = Folder(session.folder)
    derivation = Derivation(vault.full_name(new.name), step, tuple(ancestors), parameters)
    recording = partial(record_sources, folder, vault, derivation)
    schema = DerivedSchema()
    if is_shareable:
        schema = await run_in_thread(lambda: _schema_of(session, derivation, content, nullable))
    if schema.fault:
        session.say(
            Message.of(
                "{name} gets no schema, because those of its sources cannot be combined. {fault}",
                name=new.name,
                fault=schema.fault,
            )
        )
    new = replace(new, schema=schema.reference)
    summary = [Message.of("Rows derived from the sources: {count:,}.", count=content.row_count)]
    try:
        # With an origin, only the latest version counts as a duplicate, so a join can return to earlier rows.
        version = await store_version(
            session,
            vault,
            content,
            new,
            no_progress,
            b"",
            record_sources=recording,
            is_published=is_shareable,
            notes=summary,
        )
    except DuplicateVersion as duplicate:
        version = vault.records.version(new.name, duplicate.version)
    await run_in_thread(partial(record_version, folder, derivation, version))
    if version.transaction is not None:
        return version, None
    sources = sorted({ancestor.data for ancestor in ancestors})
    await session.record(
        "data-added", data=version.data, version=version.number, fingerprint=version.root, sources=sources
    )
    if not is_shareable:
        return version, None
    if schema.registration is not None:
        await session.submit("schemas", "register", schema.registration)
    return version, await publish_version(session, vault, version, new)


def _first_publishes_linkage(vault: Vault, name: str, ancestors: Sequence[Ancestor]) -> bool:
    """The owner decides once for each data set, so that a monthly rebuild does not stop."""
    if all(ancestor.linkage is None for ancestor in ancestors):
        return False
    return not vault.records.numbers(name) or vault.records.version(name).transaction is None


def stored_rows(vault: Vault, version: Version) -> int:
    """Fewer than were derived, if persons were excluded from an earlier version of the result. Blocks."""
    _, count = schema_and_rows(stored_source(vault, version, version.name, vault.open))
    return count


def _schema_of(session: Session, derivation: Derivation, content: Content, nullable: Sequence[str]) -> DerivedSchema:
    folder = Folder(session.folder)
    name = derivation.data.partition("/")[2]
    with stored_ledger(folder) as state:
        schemas = SourceSchemas(state, lineage_of(folder))
        return schemas.combined(session.settings.org_id, name, derivation.sources, content.columns, nullable)
