"""A site's rows in a study, and the checks of its cohorts.

A cohort isolates rows if it or its complement has 1 to k - 1 rows, or if it differs by that many, in either direction,
from one that a query has used on the same data, or from the complete cases of a column that it needs. The site then
trims it, even at a first query, or vetoes it if its owner prefers that.
A cohort's rows are decided at its first use and never change, so cohorts that nobody queries cost no rows.
Exact and private studies have none of these checks, and neither read nor extend the history.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from node.analytics.data import row_sets
from node.analytics.data.choices import NO_CHOICES, Choices, remedy
from node.analytics.data.cohort_choice import complete_in, query_cohort
from node.analytics.data.cohorts import cohort_mask, select_cohort, select_rows
from node.analytics.data.computed_columns import with_formula_columns
from node.analytics.data.deriving import isolating_derived, similar_groups
from node.analytics.data.private_reading import read_private
from node.analytics.data.private_rows import select_private
from node.analytics.data.reading import SiteRows, describe_empty, describe_suspected, read_rows, rows_text
from node.analytics.data.row_sets import Numbering, Record, RowSet, is_small
from node.analytics.data.site_column import site_column_notes
from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.derived import with_dependents
from node.analytics.spec.exclusions import filters
from node.analytics.spec.names import listed
from node.analytics.spec.plan import Cohort, Plan
from node.analytics.sums.frame import Frame
from node.base.messages import Message
from node.tables import TableSource
from node.tables.positions import row_positions
from node.tables.read_as import AUTO_DETECT, ReadAs

MASKED_SITES_MIN = 3
"""With fewer data owners, one can subtract its own sums and learn the other's."""


@dataclass(frozen=True, slots=True)
class Selection:
    """A query's rows and columns."""

    frame: Frame
    record: bytes
    """If not empty, add it to the history before the first round, and before another query selects its rows."""


@dataclass(frozen=True, slots=True)
class Site:
    """A site's checked rows. A `history` holds the record of each cohort that a query has used on the same data."""

    plan: Plan
    frame: Frame
    choices: Choices
    numbering: Numbering
    """Studies that read different rows of a file share its history, so sets of rows use the file's positions."""
    kept: RowSet
    """The rows that the owner did not drop."""
    missing: Mapping[str, RowSet]
    """Those of them that lack each column."""
    vetoes: Mapping[str, Rule]
    """The cohorts that the next query could not use when the site was checked."""
    incomplete: tuple[str, ...]
    """The columns with missing values in the rows that were not dropped."""
    notes: tuple[str, ...]
    """What the owner should know before approving. They quote values and small counts."""
    problems: tuple[str, ...] = ()
    """What prevents a new approval. A study that is already approved keeps running."""

    @property
    def rows(self) -> int:
        """The number of rows that were read."""
        return self.frame.rows

    def select(self, query: BaseQuery, site: int = 0, history: Collection[bytes] = (), owner: str = "") -> Selection:
        """The query's rows and columns. `site` is the `owner`'s index in `Analysis.sites`. Raises `Blocked` to veto."""
        plan, name = self.plan, query.cohort
        if plan.disclosure == "private":
            kept = self.numbering.to_mask(self.kept)
            return Selection(select_private(plan, query, self.frame, site, owner, kept, self.choices.omit), b"")
        if plan.disclosure == "exact":
            plan, frame = with_formula_columns(plan, query, self.frame, self.choices.omit)
            frame = select_cohort(plan, query, frame, site, self.numbering.to_mask(self.kept), owner)
            omitted = with_dependents(plan, self.choices.omit)
            lacks_column = any(step == ("missing", each) for step in filters(plan, query) for each in omitted)
            has_dropped = self.kept.bit_count() < self.rows or lacks_column
            return Selection(replace(frame, has_dropped=has_dropped, omitted=frozenset(omitted)), b"")
        cohort = query_cohort(plan, name, query.complete_columns)
        declared = self.numbering.from_mask(cohort_mask(plan, name, self.frame)) & self.kept
        for column in cohort.complete:
            declared &= ~self.missing[column]
        records = _decode(history)
        rows = _permitted_rows(plan, cohort, declared, self.kept, self.missing, records)
        if rows != declared and self.choices.trim_cohorts is False:
            raise Blocked(
                _veto(declared, self.kept, plan.k)[0],
                f"cohort {name!r} isolates fewer than {plan.k} rows: approve with --trim-cohorts",
            )
        frame = select_rows(plan, query, self.frame, self.numbering.to_mask(rows), site)
        # Whether a dropped row is in the cohort must not matter: a series of filters would reveal its values.
        omitted = with_dependents(plan, self.choices.omit)
        has_dropped = self.kept.bit_count() < self.rows or bool(complete_in(cohort) & omitted)
        return Selection(
            replace(frame, is_trimmed=rows != declared, has_dropped=has_dropped),
            row_sets.encode_record(Record(row_sets.digest(declared), plan.k, rows)),
        )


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
    if plan.disclosure == "private":
        table = read_private(source, plan, choices, read_as)
        numbering = Numbering(np.arange(table.frame.rows))
        notes = (*table.notes, *site_column_notes(source, read_as, is_private=True))
        return Site(plan, table.frame, choices, numbering, numbering.from_mask(table.kept), {}, {}, (), notes)
    table = read_rows(source, plan, choices, read_as, rows_min=plan.k if plan.disclosure == "guarded" else 0)
    table = replace(table, notes=(*table.notes, *site_column_notes(source, read_as, is_private=False)))
    assert table.numbers is not None
    # Finding the positions reads the file again, and only a guarded study has a history.
    positions = row_positions(source, table.numbers, read_as) if plan.disclosure == "guarded" else table.numbers
    return _check_site(table, Numbering(positions), plan, choices, history, owners)


def _check_site(
    table: SiteRows, numbering: Numbering, plan: Plan, choices: Choices, history: Collection[bytes], owners: int
) -> Site:
    """Decide which cohorts this site permits. Raises `AnalyticsError` if it has too few rows for any."""
    frame, kept = table.frame, numbering.from_mask(table.kept)
    if plan.disclosure == "guarded" and frame.rows < plan.k:
        missing = dict.fromkeys(plan.columns, 0)
        return Site(plan, frame, choices, numbering, 0, missing, {}, (), (_too_small_note(plan.k),))
    if kept.bit_count() < (least := plan.k if plan.disclosure == "guarded" else 1):
        raise AnalyticsError(
            Message.of(
                "the study would have {rows} of this site, and needs at least {least}: use more data, or drop fewer "
                "rows",
                rows=rows_text(kept.bit_count()),
                least=least,
            )
        )
    missing = {name: numbering.from_mask(~frame.present(name)) & kept for name in plan.columns}
    notes = [*table.notes, *_column_notes(table, missing, choices.omit)]
    if dropped := frame.rows - kept.bit_count():
        notes.append(
            Message.of(
                "dropped {rows} from the whole study; results warn that some site dropped rows", rows=rows_text(dropped)
            )
        )
    incomplete = tuple(name for name, rows in missing.items() if rows)
    problems = tuple(describe_suspected(table.suspected))
    site = Site(plan, frame, choices, numbering, kept, missing, {}, incomplete, tuple(notes), problems)
    if plan.disclosure != "guarded":
        return site
    problems = (*problems, *isolating_derived(plan, frame, table.kept, choices.omit))
    notes += _constant_notes(table, plan.k)
    notes += similar_groups(plan, frame, table.kept, is_exposed=plan.per_site_rules or owners < MASKED_SITES_MIN)
    site = replace(site, problems=problems, notes=tuple(notes))
    return _check_cohorts(site, _decode(history), owners)


def _too_small_note(k: int) -> str:
    return Message.finding(
        "site-too-small",
        "your table has fewer than {k} rows, so the study uses none of them, and its results count them as excluded. "
        "Your daemon must still be online for each query. To leave instead, have an amendment proposed with "
        "`{lepton study amend} --without MEMBER`",
        k=k,
    )


def _check_cohorts(site: Site, records: Sequence[Record], owners: int) -> Site:
    plan, choices, kept, missing = site.plan, site.choices, site.kept, site.missing
    declared = {name: site.numbering.from_mask(cohort_mask(plan, name, site.frame)) & kept for name in plan.cohorts}
    losses = _losses(plan, declared, kept, missing, records)
    notes = list(site.notes)
    vetoes = {}
    if choices.trim_cohorts is False:
        for name in losses:
            vetoes[name], reason = _veto(declared[name], kept, plan.k)
            notes.append(
                Message.note("cohort-vetoed", "cohort {cohort!r} is vetoed here: {reason}", cohort=name, reason=reason)
            )
        notes += _remedies(plan, declared, kept, missing, records) if losses else []
    else:
        notes.append(_trimming_note(losses, plan.k))
    if owners < MASKED_SITES_MIN:
        notes.append(
            Message.finding(
                "too-few-owners-to-mask",
                "with fewer than three data owners, masks cannot hide this site's sums from the other participants, "
                "so the cell rules also apply to its own rows",
            )
        )
    return replace(site, vetoes=vetoes, notes=tuple(notes))


def _decode(history: Collection[bytes]) -> list[Record]:
    return [row_sets.decode_record(record) for record in sorted(history)]


def _permitted_rows(
    plan: Plan,
    cohort: Cohort,
    declared: RowSet,
    kept: RowSet,
    missing: Mapping[str, RowSet],
    records: Sequence[Record],
    *,
    is_preview: bool = False,
) -> RowSet:
    """The rows of a cohort that a query may use. Once they are recorded, later records cannot change them.

    A preview skips the check of linear combinations, which takes too long for all cohorts at once.
    """
    digest = row_sets.digest(declared)
    earlier = {record.k: record.rows for record in records if record.cohort == digest}
    if plan.k in earlier:
        return earlier[plan.k]
    start = min(earlier.values(), key=int.bit_count, default=declared)
    # Table 1 on all rows describes each column's untrimmed complete cases, which no record shows.
    described = (kept & ~missing[column] for column in sorted(complete_in(cohort)))
    others = [kept, *described, *(record.rows for record in records)]
    rows = row_sets.with_fixed_gap(start, others, plan.k) if cohort.where else start
    released = [kept, *(record.rows for record in records)]
    columns = list(dict.fromkeys([kept, *(kept & ~lacking for lacking in missing.values())]))
    while True:
        before = rows
        if not is_preview:
            rows = row_sets.without_small_combinations(rows, released, columns, plan.k)
        rows = row_sets.trimmed(rows, [declared, *others], plan.k)
        if rows == before:
            break
    # Rows that were released before show nothing new, whereas other trimmed rows could leave one in some group.
    known = [record.rows for record in records if record.k >= plan.k and not record.rows & ~start]
    return max([*known, rows], key=int.bit_count)


def _losses(
    plan: Plan, declared: Mapping[str, RowSet], kept: RowSet, missing: Mapping[str, RowSet], records: Sequence[Record]
) -> dict[str, int]:
    """The cohorts that would be trimmed if the next query used them, with the number of rows lost."""
    losses = {}
    for name, rows in declared.items():
        permitted = _permitted_rows(plan, plan.cohort(name), rows & kept, kept, missing, records, is_preview=True)
        losses[name] = (rows & kept & ~permitted).bit_count()
    return {name: lost for name, lost in losses.items() if lost}


def _veto(declared: RowSet, kept: RowSet, k: int) -> tuple[Rule, str]:
    """Why a cohort cannot be used whole. The reason is for the owner only: it has a count below k."""
    if is_small(declared, k):
        return Rule.COHORT_SIZE, Message.of("it has only {rows}", rows=rows_text(declared.bit_count()))
    if is_small(kept ^ declared, k):
        return Rule.COHORT_SIZE, Message.of("it excludes only {rows}", rows=rows_text((kept ^ declared).bit_count()))
    return (
        Rule.COHORT_DIFFERENCE,
        Message.of(
            "it differs by fewer than {k} rows from a column's complete cases, or a cohort that an earlier query used",
            k=k,
        ),
    )


def _trimming_note(losses: Mapping[str, int], k: int) -> str:
    now = Message(", ").join(
        Message.of("{name!r} loses {rows}", name=name, rows=rows_text(rows)) for name, rows in losses.items()
    )
    return Message.finding(
        "cohorts-trimmed" if losses else "no-cohort-trimmed",
        "a cohort that would isolate fewer than {k} of your rows, alone or beside one used earlier, loses a few more "
        "rows, and its results warn that some site trimmed it. So far, {now}. To veto such cohorts instead, pass "
        "{--no-trim-cohorts}",
        k=k,
        now=now or Message.of("none does"),
    )


def _remedies(
    plan: Plan, declared: Mapping[str, RowSet], kept: RowSet, missing: Mapping[str, RowSet], records: Sequence[Record]
) -> list[str]:
    """The options that clear vetoes. The drops are minimal: each is needed, and together they veto nothing new."""

    def after(columns: Collection[str]) -> RowSet:
        rows = kept
        for name in columns:
            rows &= ~missing[name]
        return rows

    def vetoed(columns: Collection[str]) -> set[str]:
        return set(_losses(plan, declared, after(columns), missing, records))

    before, k = vetoed(()), plan.k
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
    notes = [
        Message.of(
            "to permit every cohort, pass {--trim-cohorts}: it excludes a few more rows, from the vetoed cohorts only"
        )
    ]
    if drops and after(drops).bit_count() >= k:
        options = Message(" ").join(remedy("drop_incomplete", name) for name in drops)
        notes.append(
            Message.note(
                "drop-to-permit",
                "to permit {cohorts} by dropping {rows} from the whole study, pass {drop_incomplete}",
                cohorts=listed(name for name in declared if name in before - remaining),
                rows=rows_text((kept ^ after(drops)).bit_count()),
                drop_incomplete=options,
            )
        )
    return notes


def _column_notes(table: SiteRows, missing: Mapping[str, RowSet], omitted: Collection[str]) -> list[str]:
    notes, rows = [], int(table.kept.sum())
    if omitted:
        notes.append(
            Message.finding(
                "columns-omitted",
                "you leave out {columns}, which queries see as missing in all rows of this site",
                columns=listed(omitted),
            )
        )
    if empty := [name for name in missing if name not in omitted and missing[name].bit_count() == rows]:
        notes.append(describe_empty(empty))
    return notes


def _constant_notes(table: SiteRows, k: int) -> list[str]:
    isolating = []
    for name, numbers in table.frame.numbers.items():
        values = numbers[table.kept & ~np.isnan(numbers)]
        # A value that all but k - 1 rows have is the most frequent one among any 2k - 1 rows.
        distinct, counts = np.unique(values[: 2 * k], return_counts=True)
        if len(values) >= 2 * k and 0 < np.count_nonzero(values != distinct[counts.argmax()]) < k:
            isolating.append(name)
    if not isolating:
        return []
    finding = Message.finding(
        "columns-nearly-constant",
        "all but fewer than {k} rows have the same value of {columns}, so results could single out the others. To "
        "take part without such a column, pass {omit}",
        k=k,
        columns=listed(isolating),
        omit=remedy("omit", isolating[0]),
    )
    return [finding]
