"""Finds the earlier tables of a study and of those that it amends, with which a new table can be compared.

Query version 1 chooses the partner of a rare level by the counts. A second table with another partner reveals that
level's rows. So a study with such tables keeps that choice, and its sites veto small cells once its rules have changed.
"""

from collections.abc import Iterator
from typing import Final

from node.analytics.spec.plan import decode_plan
from node.analytics.spec.recipe import recipe_version
from node.analytics.sums.computation import MASKING_SITES_MIN
from node.base.ports import StateReader
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView

TABLE_KINDS: Final = ("table1", "crosstab", "histogram")


def has_version_1_tables(state: StateReader, study: StudyView, query: JobView) -> bool:
    """Whether the query is a table, and the owners have computed one of version 1."""
    versions = (version for each in (study, *_amended(state, study)) for version in _table_versions(state, each))
    return query.name in TABLE_KINDS and 1 in versions


def rules_changed(state: StateReader, study: StudyView, query: JobView) -> bool:
    """Whether the query is a table, and the owners have computed one under other cell rules."""
    return query.name in TABLE_KINDS and any(
        any(_table_versions(state, earlier)) and _rules(earlier) != _rules(study) for earlier in _amended(state, study)
    )


def _amended(state: StateReader, study: StudyView) -> Iterator[StudyView]:
    while study.terms.amends and (earlier := studies.study(view(state, studies.CONTRACT), study.terms.amends)):
        yield (study := earlier)


def _table_versions(state: StateReader, study: StudyView) -> Iterator[int]:
    """Only queries that every owner approved count, so that an analyst cannot bring version 1 back."""
    for query in studies.queries(view(state, studies.CONTRACT), study.id):
        if query.name in TABLE_KINDS and query.training_round > 0:
            yield recipe_version(query.terms.recipe)


def _rules(study: StudyView) -> tuple[int, bool]:
    plan = decode_plan(study.terms.plan)
    return plan.k, plan.per_site_rules or study.owners_changed or len(study.terms.owners) < MASKING_SITES_MIN
