"""Opens a version in the vault as a table, in its own encoding. Functions block, and raise `VaultError`, `OSError`."""

import shutil
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, BinaryIO

from node.app.folder.selections import SelectedDataSet
from node.app.migrations.encodings import encoding_of
from node.base.read_hints import with_fallback
from node.edge.vault import Vault, VaultError, Version

if TYPE_CHECKING:
    from node.tables import TableSource


def stored_source(vault: Vault, version: Version, title: str, open_: Callable[[Version], BinaryIO]) -> "TableSource":
    """`title` is for messages, and `open_` is `vault.open` or `vault.inspect`."""
    # Imported lazily: loads pyarrow.
    from node.tables import TableSource

    encoding = encoding_of(vault, version)
    return TableSource(
        title, version.kind, version.plain_bytes, lambda: open_(version), encoding=encoding, identity=version.root
    )


def copy_version(vault: Vault, version: Version, out: BinaryIO, *, as_utf_8: bool) -> None:
    """Write a version's only file: unchanged, or with the text of a CSV file as UTF-8."""
    if not (as_utf_8 and version.kind == "csv" and (encoding := encoding_of(vault, version))):
        with vault.open(version) as file:
            shutil.copyfileobj(file, out, 1 << 20)
        return
    # Imported lazily: they load pyarrow.
    from node.tables import TableError
    from node.tables.compressed import unpacked
    from node.tables.encoding import text_pieces

    try:
        source = unpacked(stored_source(vault, version, version.data, vault.open))
        out.writelines(piece for piece, _ in text_pieces(source, encoding))
    except TableError as error:
        # The task's owner may see this, so it names no line.
        raise VaultError(f"cannot convert {version.data} from {encoding}: its owner must add it again") from error


def selected_version(vault: Vault, chosen: SelectedDataSet) -> Version | None:
    """The version that an approval names, if the vault still has it."""
    records, name = vault.records_of(chosen.data)
    return records.version(name, chosen.number) if chosen.root is None else records.find(name, chosen.root)


def with_stored_encoding(vault: Vault, chosen: SelectedDataSet, read_as: Sequence[str]) -> tuple[str, ...]:
    """The hints for a process that gets the version as a decrypted file, without its record."""
    version = selected_version(vault, chosen)
    if version is None or chosen.is_opaque:
        return tuple(read_as)
    return with_fallback(read_as, encoding_of(vault, version))
