"""Finds the derived data sets that an exclusion may miss, because a person has another id there."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from node.api.datasets.derivation import Inherited
from node.api.exclusions.filtering import find_excluded, merged_lists, stored_table
from node.api.exclusions.steps import Exclusion
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits.lineage import Lineage
from node.edge.vault import Vault
from node.edge.vault.exclusions import IdList
from node.tables.retyped_ids import hides_ids


def changed_id_warnings(
    vault: Vault, lineage: Lineage, source: Exclusion, given: IdList, derived: Sequence[str]
) -> list[str]:
    """One for each derived data set whose source version lacks a person of a later version. Blocks."""
    present = source.survey.found.intersection(given.ids)
    warnings = []
    for name in derived:
        roots = {each.root for each in lineage.ancestors(vault.full_name(name)) if each.data == source.latest.data}
        if not roots or source.latest.root in roots or not vault.records.numbers(name):
            continue
        found = {id_ for root in roots for id_ in _found_in(vault, source, root, given)}
        if absent := present - found:
            warning = Message.warning(
                "id-may-have-changed",
                "{name} was derived from an earlier version of {source}, in which some of these ids were not found "
                "({count}). If a person had another {column} then, exclude that from {source} too",
                name=name,
                source=source.latest.name,
                count=len(absent),
                column=given.column,
            )
            warnings.append(warning)
    return warnings


def has_retyped_ids(vault: Vault, name: str, inherited: Inherited, real: Collection[str]) -> bool:
    """Whether a join in use may have the persons under ids that it has converted. Its sources have the `real` ones."""
    earlier = vault.exclusions.read(name)
    exclusions = replace(earlier, seen=earlier.seen | inherited.seen)
    for version in vault.records.look(name)[0]:
        if vault.exclusions.retired_by(version.root):
            continue
        # An earlier release may have missed the persons of the earlier lists.
        for given in merged_lists([*earlier.lists, *inherited.lists]):
            # The exclusion itself deals with a version that it cannot search.
            with suppress(ExplainedError):
                table = stored_table(vault, version)
                if hides_ids(table.source, given.column, given.ids, find_excluded(table, [given], exclusions), real):
                    return True
    return False


def _found_in(vault: Vault, source: Exclusion, root: Digest, given: IdList) -> frozenset[str]:
    """None of the ids, if the version was removed or lacks the column."""
    with suppress(ExplainedError):
        if version := vault.records.find(source.latest.name, root):
            return find_excluded(stored_table(vault, version), [given], source.survey.exclusions).found
    return frozenset()
