"""Finds the joins that have a person's REDCap record without the row that has their id, as after `--last`.

Functions block.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import compress

from node.api.datasets.derivation import Inherited, Passed
from node.api.exclusions.filtering import find_excluded, stored_table
from node.base.errors import ExplainedError
from node.base.spellings import match_names
from node.core.permits.lineage import Ancestor, Lineage
from node.edge.vault import Vault, Version
from node.tables import parse_read_as
from node.tables.ids import row_ids
from node.tables.matcher import match_ids
from node.tables.redcap import key_columns


def has_missed_records(
    vault: Vault, lineage: Lineage, name: str, inherited: Inherited, passed: Mapping[str, Passed]
) -> bool:
    """Whether a join in use would keep a row of a record that leaves its source. `passed` is by bare name."""
    sources = {vault.full_name(source): each for source, each in passed.items()}
    for version in vault.records.look(name)[0]:
        if vault.exclusions.retired_by(version.root):
            continue
        for ancestor in lineage.ancestors_at(version.data, version.copy_of or version.root):
            if ancestor.data not in sources or ancestor.linkage is not None:
                continue
            keys = key_columns(list(ancestor.names))
            if keys is None or keys.record is None:
                continue
            records = _excluded_records(vault, lineage, ancestor, keys.record, sources[ancestor.data])
            if records and _keeps_any(vault, version, inherited, ancestor.names[keys.record], records):
                return True
    return False


def _excluded_records(vault: Vault, lineage: Lineage, source: Ancestor, column: str, passed: Passed) -> set[str]:
    """Those in the version that was joined. If that was removed, the other versions have to tell."""
    lists = [each for each in passed.lists if not match_names([each.column], [column])]
    if not lists:
        return set()
    stored = vault.records.look(source.data.partition("/")[2])[0]
    joined = [each for each in stored if lineage.original(each.root) == lineage.original(source.root)]
    records: set[str] = set()
    for version in joined or stored:
        # Another version may lack one of the columns.
        with suppress(ExplainedError):
            table = stored_table(vault, version)
            matches = find_excluded(table, lists, passed.exclusions)
            ids = row_ids(table.source, column, parse_read_as(passed.exclusions.read_as))
            records.update(filter(None, compress(ids, matches.is_listed)))
    return records


def _keeps_any(vault: Vault, version: Version, inherited: Inherited, column: str, records: set[str]) -> bool:
    earlier = vault.exclusions.read(version.name)
    # The exclusion itself deals with a version that it cannot search.
    with suppress(ExplainedError):
        table = stored_table(vault, version)
        matches = find_excluded(table, inherited.lists, replace(earlier, seen=earlier.seen | inherited.seen))
        ids = row_ids(table.source, column, parse_read_as(earlier.read_as))
        kept = set(filter(None, compress(ids, ~matches.is_listed)))
        pairs, similar = match_ids(sorted(records), sorted(kept))
        return bool(pairs or similar)
    return False
