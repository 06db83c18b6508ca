"""Recognizes copies of tables that have excluded persons, and rules them out. See docs/opt-out.md.

Functions block, and raise `OSError` and `VaultError`.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from node.app.consent.datasets.copies import content_digest
from node.app.consent.entries.approvals import approved_files
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.commitments import file_commitment, folder_commitment
from node.app.folder.settings import Folder
from node.base.limits import GROUP_IDS
from node.base.read_hints import ZEROED
from node.base.types import Digest
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.exclusions import Filtered
from node.edge.vault.originals import Identity
from node.edge.vault.traces import Trace


def identities_of(vault: Vault, versions: Iterable[Version | Trace]) -> set[Identity]:
    """Those of the versions that have a single, readable file."""
    identities = set()
    for version in versions:
        with suppress(VaultError):
            identities.add((version.plain_bytes, vault.sha256(version)))
    return identities


def versions_among[Known: Version | Trace](
    vault: Vault, versions: Iterable[Known], files: Collection[Identity]
) -> Iterator[tuple[Identity, Known]]:
    """Those versions that have the content of one of the files. Decrypts only those that have its size."""
    sizes = {size for size, _ in files}
    for version in versions:
        # What cannot be read is not used either.
        with suppress(VaultError):
            if version.plain_bytes in sizes and (file := (version.plain_bytes, vault.sha256(version))) in files:
                yield file, version


def copies_of(tables: Collection[tuple[int, Digest]], vault: Vault, folder: Folder) -> Iterator[Digest]:
    """The fingerprints of all own versions and approved files or folders with one of these sizes and digests."""
    for _, version in versions_among(vault, vault.records.history(), tables):
        yield version.root
    for approved in approved_files(journal_of(folder).read()):
        for commit in (file_commitment, folder_commitment):
            if any(commit(approved.salt, digest) == approved.commitment for _, digest in tables):
                yield approved.commitment


def ruled_out(vault: Vault, sizes: Collection[int], *, only_certain: bool = False) -> dict[Identity, str]:
    """The contents of these sizes that opt-outs rule out, each with the bare name of that opt-out's data set."""
    causes: dict[Identity, str] = {}
    for name, record in vault.exclusions.all().items():
        if unsearched := {table for table in record.unsearched if table[0] in sizes and not only_certain}:
            # The same content lacks the persons if it has been added or derived again since.
            filtered = [each for each in vault.records.history() if each.name == name or each.name in vault.derived]
            usable = [each for each in filtered if vault.exclusions.retired_by(each.root) is None]
            unsearched -= {table for table, _ in versions_among(vault, usable, unsearched)}
        causes |= {table: name for table in (*unsearched, *record.retired) if table[0] in sizes}
    return causes


def zeroed_hints(vault: Vault, data: str, path: Path, unit: str | None, read_as: Sequence[str]) -> tuple[str, ...]:
    """The hint with which a private job counts what was excluded from this version of a data set, if anything was."""
    records, name = vault.records_of(data)
    if records is not vault.records or not (exclusions := vault.exclusions.read(name)).filtered:
        return ()
    if (origin := exclusions.origin_of(content_digest(path))) is None:
        return ()
    # Imported lazily: loads pyarrow.
    from node.tables.matching import match_names

    values, columns = dict(origin.values), [entry.column for entry in exclusions.lists]
    units = match_names([] if unit is None else [unit], list(values))
    # Only the program knows which column its `group_ids` reads.
    names = match_names(columns, list(values)) if unit == GROUP_IDS else units
    rows, persons_max = _removed_among_read(origin, read_as)
    persons = max((values[name] for name in names), default=0)
    return (f"{ZEROED}{rows},{min(persons, persons_max)}",)


def is_rewritten(vault: Vault, version: Version) -> bool:
    """Whether an exclusion wrote this version as Parquet. Its types and labels may then depend on all its rows."""
    filtered = vault.exclusions.read(version.name).filtered if version.kind == "parquet" else ()
    return bool(filtered) and vault.sha256(version) in {entry.table for entry in filtered}


def paused_sizes(vault: Vault, name: str) -> set[int]:
    """Only sizes identify its copies: the backup may predate the data set, and the ledger has no plaintext digests."""
    sizes = vault.pauses.sizes(name) | {
        version.plain_bytes for version in vault.records.history() if version.name == name
    }
    return sizes | {size for size, _ in vault.originals.of_data_set(name)}


def _removed_among_read(origin: Filtered, read_as: Sequence[str]) -> tuple[int, int]:
    """How many removed rows a job or study with these hints would have read, and of at most how many persons."""
    # Imported lazily: they load pyarrow.
    from node.tables import parse_read_as
    from node.tables.redcap_choices import is_chosen

    if not origin.choices:
        return origin.rows, origin.rows
    hints = parse_read_as(read_as)
    counts = [count for count in origin.choices if is_chosen(count.form, count.event, hints)]
    return sum(count.rows for count in counts), sum(count.records for count in counts)
