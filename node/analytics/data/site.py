"""A site's rows in a study, and the checks of its cohorts.

A site vetoes a cohort if it or its complement has 1 to k - 1 rows, or if it differs by that many, in either direction,
from an earlier cohort of the plan or from one that a query has used on the same data.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

import numpy as np

from node.analytics.data import row_sets
from node.analytics.data.choices import NO_CHOICES, Choices, option
from node.analytics.data.cohorts import cohort_mask, select_rows
from node.analytics.data.reading import SiteRows, read_rows, rows_text
from node.analytics.data.row_sets import RowSet, from_mask, is_small, small_difference
from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.names import listed
from node.analytics.spec.plan import Plan
from node.analytics.sums.frame import Frame
from node.tables import TableSource
from node.tables.read_as import AUTO_DETECT, ReadAs

MASKED_SITES_MIN = 3
"""With fewer data owners, one can subtract its own sums and learn the other's."""


@dataclass(frozen=True, slots=True)
class _Veto:
    rule: Rule
    reason: str
    """For the owner only: it has a count below k."""


@dataclass(frozen=True, slots=True)
class Site:
    """A site's checked rows. A `history` holds the `record` of each cohort that a query has used on the same data."""

    plan: Plan
    frame: Frame
    cohorts: Mapping[str, tuple[RowSet, RowSet]]
    """The rows of each permitted cohort, before and after trimming."""
    vetoes: Mapping[str, Rule]
    incomplete: tuple[str, ...]
    """The columns with missing values in the rows that were not dropped."""
    notes: tuple[str, ...]
    """What the owner should know before approving. They quote values and small counts."""

    @property
    def rows(self) -> int:
        """The number of rows in the file."""
        return self.frame.rows

    def select(self, query: BaseQuery, site: int = 0, history: Collection[bytes] = ()) -> Frame:
        """The query's rows and columns. `site` is the index in `Analysis.sites`. Raises `Blocked` to veto."""
        rows = self._rows(query.cohort)[1]
        # Another study may have used the same data since this one was checked.
        if any(small_difference(rows, row_sets.decode_record(record)[1], self.plan.k) for record in history):
            raise self._blocked(query.cohort, Rule.COHORT_DIFFERENCE)
        return select_rows(self.plan, query, self.frame, row_sets.to_mask(rows, self.rows), site)

    def record(self, cohort: str) -> bytes:
        """What to add to the history before a query uses this cohort."""
        return row_sets.encode_record(*self._rows(cohort))

    def _rows(self, cohort: str) -> tuple[RowSet, RowSet]:
        self.plan.cohort(cohort)
        if cohort in self.vetoes:
            raise self._blocked(cohort, self.vetoes[cohort])
        return self.cohorts[cohort]

    def _blocked(self, cohort: str, rule: Rule) -> Blocked:
        return Blocked(rule, f"cohort {cohort!r} isolates fewer than {self.plan.k} rows: approve with --trim-cohorts")


def open_site(
    source: TableSource,
    plan: Plan,
    choices: Choices = NO_CHOICES,
    history: Collection[bytes] = (),
    read_as: ReadAs = AUTO_DETECT,
    *,
    owners: int = MASKED_SITES_MIN,
) -> Site:
    """Read and check a site's table. Raises `TableError` and `AnalyticsError`."""
    return check_site(read_rows(source, plan, choices, read_as), plan, choices, history, owners=owners)


def check_site(table: SiteRows, plan: Plan, choices: Choices, history: Collection[bytes], *, owners: int) -> Site:
    """Decide which cohorts this site permits. Raises `AnalyticsError` if it has too few rows for any."""
    frame, kept = table.frame, from_mask(table.kept)
    if kept.bit_count() < plan.k:
        raise AnalyticsError(
            f"the study would have {rows_text(kept.bit_count())} of this site, and needs at least {plan.k}: "
            "use more data, or drop fewer rows"
        )
    records = [row_sets.decode_record(record) for record in sorted(history)]
    used = [rows for _, rows in records]
    declared = {name: from_mask(cohort_mask(plan, name, frame)) & kept for name in plan.cohorts}
    vetoes = _vetoes(declared, kept, used, plan.k)
    cohorts = {name: (rows, rows) for name, rows in declared.items() if name not in vetoes}
    missing = {name: from_mask(~frame.present(name)) & kept for name in plan.columns}
    notes = [*table.notes, *_column_notes(table, missing, plan.k)]
    if dropped := frame.rows - kept.bit_count():
        notes.append(f"dropped {rows_text(dropped)} from the whole study; results count them as excluded")
    if choices.trim_cohorts:
        for name in vetoes:
            # A cohort keeps the rows that it was first used with, so that a restart cannot change a running query.
            start = dict(records).get(row_sets.digest(declared[name]), declared[name]) & declared[name]
            start = next((rows for before, rows in cohorts.values() if before == declared[name]), start)
            others = [kept, *used, *(rows for _, rows in cohorts.values())]
            cohorts[name] = (declared[name], row_sets.trimmed(start, others, plan.k))
            lost = (declared[name] ^ cohorts[name][1]).bit_count()
            notes.append(f"trimmed {rows_text(lost)} from cohort {name!r}; its results count them as excluded")
        vetoes = {}
    notes += [f"cohort {name!r} is vetoed here: {veto.reason}" for name, veto in vetoes.items()]
    if vetoes:
        notes += _remedies(declared, kept, used, missing, plan.k)
    if owners < MASKED_SITES_MIN:
        notes.append(
            "with fewer than three data owners, masks cannot hide this site's sums from the other participants, "
            "so the cell rules also apply to its own rows"
        )
    rules = {name: veto.rule for name, veto in vetoes.items()}
    return Site(plan, frame, cohorts, rules, tuple(name for name, rows in missing.items() if rows), tuple(notes))


def _vetoes(declared: Mapping[str, RowSet], kept: RowSet, used: Collection[RowSet], k: int) -> dict[str, _Veto]:
    earlier = dict.fromkeys(used, "a cohort that an earlier query used")
    vetoes = {}
    for name, rows in declared.items():
        rows &= kept
        if is_small(rows, k):
            vetoes[name] = _Veto(Rule.COHORT_SIZE, f"it has only {rows_text(rows.bit_count())}")
        elif is_small(kept ^ rows, k):
            vetoes[name] = _Veto(Rule.COHORT_SIZE, f"it excludes only {rows_text((kept ^ rows).bit_count())}")
        elif conflicts := [
            (count, label) for other, label in earlier.items() if (count := small_difference(rows, other, k))
        ]:
            count, label = conflicts[0]
            vetoes[name] = _Veto(Rule.COHORT_DIFFERENCE, f"comparing it with {label} would isolate {rows_text(count)}")
        else:
            earlier.setdefault(rows, repr(name))
    return vetoes


def _remedies(
    declared: Mapping[str, RowSet], kept: RowSet, used: Collection[RowSet], missing: Mapping[str, RowSet], k: int
) -> list[str]:
    """The options that clear vetoes. The drops are minimal: each is needed, and together they veto nothing new."""

    def after(columns: Collection[str]) -> RowSet:
        rows = kept
        for name in columns:
            rows &= ~missing[name]
        return rows

    def vetoed(columns: Collection[str]) -> set[str]:
        return set(_vetoes(declared, after(columns), used, k))

    before = vetoed(())
    few = sorted((name for name in missing if is_small(missing[name], k)), key=lambda name: missing[name].bit_count())
    drops = few
    remaining = vetoed(drops)
    if not remaining <= before:
        drops, remaining = [], before
        for name in few:
            if (fewer := vetoed([*drops, name])) < remaining:
                drops, remaining = [*drops, name], fewer
    for name in reversed(drops):
        if (fewer := vetoed(others := [other for other in drops if other != name])) <= remaining:
            drops, remaining = others, fewer
    notes = ["to permit every cohort, pass --trim-cohorts: it excludes a few more rows, from the vetoed cohorts only"]
    if drops and after(drops).bit_count() >= k:
        options = " ".join(option("--drop-incomplete", name) for name in drops)
        notes.append(
            f"to permit {listed(name for name in declared if name in before - remaining)} by dropping "
            f"{rows_text((kept ^ after(drops)).bit_count())} from the whole study, pass {options}"
        )
    return notes


def _column_notes(table: SiteRows, missing: Mapping[str, RowSet], k: int) -> list[str]:
    notes, rows = [], int(table.kept.sum())
    if empty := [name for name in missing if missing[name].bit_count() == rows]:
        notes.append(f"every value of {listed(empty)} is missing, so models with it use no rows of this site")
    isolating = []
    for name, numbers in table.frame.numbers.items():
        values = numbers[table.kept & ~np.isnan(numbers)]
        # A value that all but k - 1 rows have is the most frequent one among any 2k - 1 rows.
        distinct, counts = np.unique(values[: 2 * k], return_counts=True)
        if len(values) >= 2 * k and 0 < np.count_nonzero(values != distinct[counts.argmax()]) < k:
            isolating.append(name)
    if isolating:
        notes.append(
            f"all but fewer than {k} rows have the same value of {listed(isolating)}, so results could single out the "
            f"others. To take part without such a column, pass {option('--omit', isolating[0])}"
        )
    return notes
