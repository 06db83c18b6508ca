"""Stores the conversion of a data set as a derived one. See docs/lineage.md#convert-a-data-set."""

from dataclasses import dataclass, replace
from typing import Any, Self

import pyarrow as pa

from node.api.arguments import require_none
from node.api.converting import Converted, convert_rows
from node.api.data_results import Joined
from node.api.datasets.derivation import add_derived, deriving, stored_rows
from node.api.datasets.new_version import NewVersion
from node.api.datasets.versions import outdated_findings, warn_of_outdated
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.tables import open_stored
from node.app.authoring.files.checks.data import description_problems
from node.app.authoring.files.checks.values import name_problems
from node.app.consent.datasets.deriving import ancestors_of, as_parquet
from node.app.folder.settings import Folder
from node.app.folder.vaults import published_columns
from node.base.codec import decode, encode
from node.base.limits import OPEN_BYTES_MAX
from node.base.ports import Sealer
from node.core.permits.lineage import Step
from node.tables import TableSource, parse_read_as, read_conversions
from node.tables.joins import read_columns

_SEALED_AS = "conversion"


@dataclass(frozen=True, slots=True)
class ConversionOptions:
    """What a rebuild needs besides the source. The journal stores their encoding, so it is part of its format."""

    conversions: str
    read_as: tuple[str, ...]

    def sealed(self, sealer: Sealer) -> bytes:
        """Encrypted, because a map can quote the rows' values."""
        return sealer.seal(_SEALED_AS, encode(self))

    @classmethod
    def opened(cls, sealer: Sealer, parameters: bytes) -> Self:
        """The inverse of `sealed`."""
        return decode(cls, sealer.open(_SEALED_AS, parameters))


async def convert_data_set(session: Session, source: str, options: ConversionOptions, name: str) -> Converted:
    """See `Data.convert`."""
    require_none(name_problems("data set", name))
    converted = await make_conversion(session, source, options, NewVersion(name, "", "", None, None, ()))
    await warn_of_outdated(session, [name])
    return converted


async def make_conversion(session: Session, source: str, options: ConversionOptions, new: NewVersion) -> Converted:
    """Convert the source's latest version. An empty label or purpose becomes that of the source."""
    # This fails early if the daemon isn't running, whose ledger says which budgets and grants there are.
    await session.require_members(())
    vault = await session.vault()
    with deriving(session, vault, [source], new.name) as (version,):
        if version.plain_bytes > OPEN_BYTES_MAX:
            raise InvalidArgument(f"{source} is too large to convert in memory: its limit is {OPEN_BYTES_MAX:,} bytes")
        rows = await open_stored(session, source, version.number)
        converted, table, kept, labelled = await run_in_thread(lambda: _convert(session, rows, options))
        content = await run_in_thread(lambda: as_parquet(table, new.name))
        new = replace(new, label=new.label or version.label or new.name, purpose=new.purpose or version.purpose)
        for note in await run_in_thread(lambda: outdated_findings(session, [version.data])):
            session.report(note)
        require_none(description_problems(new.label, new.purpose, published_columns(content.columns)))
        ancestors = ancestors_of(Folder(session.folder), version, kept, labelled)
        earlier = vault.records.numbers(new.name)
        parameters = options.sealed(vault.sealer)
        added, outcome = await add_derived(session, vault, content, new, Step.CONVERSION, ancestors, parameters)
    count = await run_in_thread(lambda: stored_rows(vault, added))
    is_changed = added.number not in earlier or outcome is not None
    return replace(converted, rows=count, stored=Joined(added.number, count, {}, outcome, is_changed))


def _convert(
    session: Session, source: TableSource, options: ConversionOptions
) -> tuple[Converted, Any, dict[str, str], tuple[str, ...]]:
    """The previews, the table, the new name of each column that keeps its values, and those with value labels.

    Those columns are stored as a join stores them, so that an opt-out finds the same ids in them.
    """
    batches: list[Any] = []
    converted = convert_rows(session, source, options.conversions, options.read_as, batches.append)
    if not converted.rows:
        raise InvalidArgument(f"{source.name} has no rows to convert")
    table = pa.Table.from_batches(batches)
    columns, labelled = read_columns(source, parse_read_as(options.read_as))
    kept = read_conversions(options.conversions).unchanged(columns)
    for name, new_name in kept.items():
        table = table.set_column(table.column_names.index(new_name), new_name, columns[name])
    return converted, table, kept, labelled
