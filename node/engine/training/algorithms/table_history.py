"""Finds the earlier tables of all versions of a study, with which a new table can be compared.

Query version 1 chooses the partner of a rare level by the counts. A second table with another partner reveals that
level's rows. So a study with such tables keeps that choice, and its sites veto small cells once its rules have changed.
Version 2 chooses it by the order of the levels, so its sites veto small cells once that order has changed.
"""

from collections.abc import Iterator
from typing import Final

from node.analytics.spec.kinds import KINDS
from node.analytics.spec.plan import CategoricalColumn, Plan, decode_plan
from node.analytics.spec.recipe import recipe_version
from node.base.limits import MASKING_SITES_MIN
from node.base.ports import StateReader
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView

TABLE_KINDS: Final = tuple(name for name, kind in KINDS.items() if kind.merges_cells)


def has_version_1_tables(state: StateReader, study: StudyView, query: JobView) -> bool:
    """Whether the query is a table, and the owners have computed one of version 1."""
    return any(1 in _table_versions(state, each) for each in _comparable(state, study, query))


def rules_changed(state: StateReader, study: StudyView, query: JobView) -> bool:
    """Whether the query is a table, and the owners have computed one under other cell rules."""
    return any(_rules(other) != _rules(study) for other in _comparable(state, study, query))


def levels_reordered(state: StateReader, study: StudyView, query: JobView) -> bool:
    """Whether the query is a table, and the owners have computed one with another order of some column's levels."""
    plans = [decode_plan(other.terms.plan) for other in _comparable(state, study, query) if other.id != study.id]
    own = _levels(decode_plan(study.terms.plan)) if plans else {}
    return any(
        [level for level in levels if level in own[name]] != [level for level in own[name] if level in levels]
        for plan in plans
        for name, levels in _levels(plan).items()
        if name in own
    )


def _comparable(state: StateReader, study: StudyView, query: JobView) -> list[StudyView]:
    """If the query is a table, the study's versions that have tables. Amendments may branch."""
    if query.name not in TABLE_KINDS:
        return []
    every = studies.newest_studies(view(state, studies.CONTRACT), None)
    return [other for other in every if other.origin == study.origin and any(_table_versions(state, other))]


def _levels(plan: Plan) -> dict[str, list[str]]:
    """The levels of each column that has a choice of partners, under any spelling."""
    return {
        _unspelled(name): [_unspelled(level) for level in column.levels]
        for name, column in plan.columns.items()
        if isinstance(column, CategoricalColumn) and len(column.levels) > 2
    }


def _unspelled(text: str) -> str:
    return "".join(filter(str.isalnum, text.casefold())) or text


def _table_versions(state: StateReader, study: StudyView) -> Iterator[int]:
    """Only queries that every owner approved count, so that an analyst cannot bring version 1 back."""
    for query in studies.queries(view(state, studies.CONTRACT), study.id):
        if query.name in TABLE_KINDS and query.training_round > 0:
            yield recipe_version(query.terms.recipe)


def _rules(study: StudyView) -> tuple[int, bool]:
    plan = decode_plan(study.terms.plan)
    return plan.k, plan.per_site_rules or study.owners_changed or len(study.terms.owners) < MASKING_SITES_MIN
