"""Checks column names before they are published, or drafted for publication. Functions block."""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from node.api.datasets.local_data import is_data_set
from node.api.session import Session
from node.app.folder.settings import Folder
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message

if TYPE_CHECKING:
    from node.tables import TableSource


def check_header(session: Session, table: "TableSource", name: str | None, read_as: Sequence[str]) -> None:
    """Raise `FindingError` if the names that the data set `name` has never published resemble the table's rows."""
    # Imported lazily: they load pyarrow.
    from node.tables import parse_read_as
    from node.tables.headers import header_notes

    published = () if name is None else _published_names(session, name)
    require_accepted(header_notes(table, parse_read_as(read_as), published))


def check_draft_header(session: Session, data: Path | str, path: Path, read_as: Sequence[str]) -> None:
    """Like `check_header`, for the file or data set `data`, which is open at `path`.

    A proposal has no rows to compare its names with, so this finds more than `check_declared_names`.
    """
    # Imported lazily: loads pyarrow.
    from node.tables import file_source

    name = Path(data).as_posix() if is_data_set(session, data) else None
    check_header(session, file_source(path), name, read_as)


def check_declared_names(session: Session, levels: Mapping[str, Sequence[str]], known: Collection[str] = ()) -> None:
    """Raise `FindingError` if a file's column names look like values, and are neither published nor `known`."""
    # Imported lazily: they load pyarrow and the vault.
    from node.app.authoring.files.checks.column_names import resembles_row
    from node.app.folder.vaults import write_private
    from node.edge.vault.records import Records

    if not resembles_row(levels, known):
        return
    published = set(known)
    for name in Records(Folder(session.folder).vault, session.settings.org_id, write_private).names():
        published |= _published_names(session, name)
    if resembles_row(levels, published):
        finding = Message.finding(
            "header-resembles-values",
            "the file's column names look like the first row of a table without a header. Published names are visible "
            "to all members forever, so add the header and draft the file again. If these really are the names, put "
            "`accept_header = true` at the top of the file",
        )
        require_accepted([finding])


def new_name_warnings(session: Session, name: str, columns: Sequence[str]) -> list[str]:
    """A finding if most columns are new to the data set, as in a wrong file, or a first row that looks like names."""
    published = _published_names(session, name)
    count = sum(column not in published for column in columns)
    if not published or 2 * count <= len(columns):
        return []
    warning = Message.finding(
        "column-names-new",
        "{count} of the {total} column names are new to {name}. Check that this is the right table and that it has "
        "its header, because published names can never be erased",
        count=count,
        total=len(columns),
        name=name,
    )
    return [warning]


def _published_names(session: Session, name: str) -> set[str]:
    """By the vault's records, because a forged ledger could list likely values to disable the check."""
    # Imported lazily: loads the vault.
    from node.app.folder.vaults import stored_records

    versions = stored_records(Folder(session.folder), session.settings.org_id, session.full_name(name))
    return {column.name for version in versions if version.transaction is not None for column in version.columns}
