"""Finds the versions of a join in which a search for the inherited ids would miss some of the persons' rows.

Functions block.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import compress

from node.app.consent.exclusions.filtering import find_excluded, merged_lists, stored_table
from node.app.consent.exclusions.inherited import Inherited, Passed
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.spellings import match_names
from node.core.permits.lineage import Ancestor, Lineage
from node.edge.vault import Vault, Version
from node.tables import parse_read_as
from node.tables.ids import row_ids
from node.tables.matcher import match_ids
from node.tables.redcap import key_columns
from node.tables.retyped_ids import hides_ids


def why_missed(
    vault: Vault,
    lineage: Lineage,
    version: Version,
    inherited: Inherited,
    real: Collection[str],
    passed: Mapping[str, Passed],
) -> str:
    """Why it would miss some, if so. The sources have the `real` ids, and `passed` is by bare name."""
    if _has_retyped_ids(vault, version, inherited, real):
        return Message.of("has converted the ids to numbers or dates")
    if _has_missed_records(vault, lineage, version, inherited, passed):
        return Message.of("has rows of these persons' REDCap records without their ids")
    return ""


def why_missed_earlier(vault: Vault, lineage: Lineage, version: Version) -> str:
    """Like `why_missed`, for the stored exclusions. A retired version may never have been checked against them."""
    lists = vault.exclusions.read(version.name).unapplied(version.root)
    if not lists:
        return ""
    passed = {name: Passed(record.lists, record) for name, record in vault.exclusions.all().items()}
    real = {id_ for each in lists for id_ in each.ids}
    return why_missed(vault, lineage, version, Inherited(lists), real, passed)


def _has_retyped_ids(vault: Vault, version: Version, inherited: Inherited, real: Collection[str]) -> bool:
    earlier = vault.exclusions.read(version.name)
    exclusions = replace(earlier, seen=earlier.seen | inherited.seen)
    # The persons of the earlier lists may have been missed, but the operator has cleared some versions.
    cleared = dict(earlier.cleared).get(version.root, 0)
    for given in merged_lists([*earlier.lists[cleared:], *inherited.lists]):
        # The exclusion itself deals with a version that it cannot search.
        with suppress(ExplainedError):
            table = stored_table(vault, version)
            if hides_ids(table.source, given.column, given.ids, find_excluded(table, [given], exclusions), real):
                return True
    return False


def _has_missed_records(
    vault: Vault, lineage: Lineage, version: Version, inherited: Inherited, passed: Mapping[str, Passed]
) -> bool:
    """Whether it would keep a row of a REDCap record that leaves its source, as after `--last`."""
    sources = {vault.full_name(source): each for source, each in passed.items()}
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
