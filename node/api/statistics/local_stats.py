"""Statistical queries on a local file, with the arithmetic of a study and none of its disclosure rules."""

from collections.abc import Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path

import numpy as np

from node.analytics.data.amending import amend, only_columns, with_cohort, with_levels
from node.analytics.data.choices import Choices, parse_choices
from node.analytics.data.cohort_choice import complete_in
from node.analytics.data.cohorts import select_cohort
from node.analytics.data.draft import DATE, Draft
from node.analytics.data.drafting import local_plan
from node.analytics.data.grids import cut_points, value_range
from node.analytics.data.private_reading import read_private
from node.analytics.data.reading import describe_suspected, read_rows, read_unchecked, with_missing_codes
from node.analytics.errors import AnalyticsError
from node.analytics.private.registry import private_procedure_for
from node.analytics.private.regression.glm import defined_rows
from node.analytics.queries.local import run_locally
from node.analytics.queries.registry import procedure_for
from node.analytics.reports.build import build_report
from node.analytics.spec.derived import parse_definitions, query_statistics
from node.analytics.spec.descriptive import Table1
from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.names import listed
from node.analytics.spec.plan import SITE, SITE_IS_RESERVED, Cohort, NumericColumn, Plan, parse_plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Glm
from node.analytics.sums.frame import Frame
from node.api.accepting import audited_accepting
from node.api.datasets.local_data import find_data, is_data_set, with_encoding
from node.api.errors import InvalidArgument
from node.api.queries import Queries
from node.api.session import Session, run_in_thread
from node.api.statistics.query_requests import QueryRequest
from node.api.statistics.spending import Spending
from node.api.stats_result import StatsResult
from node.api.studies import Studies
from node.api.study.choice import plan_of
from node.app.authoring.files.studyfile import read_study_file
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message, is_detail, without_label
from node.tables import TableSource, code_hints, column_names, file_source
from node.tables.read_as import parse_read_as

_NOT_PRIVATE = (
    "This result is exact, so it is not private. Unlike the private study's, it has no noise, clips no value to its "
    "range, and counts each row in full."
)
_NOT_WEIGHTED = (
    "It is not weighted by person. In the study, each of a person's n selected rows counts 1/n, and rows without an id "
    "are not used, so estimates can differ."
)


class LocalStats(Queries):
    """The queries of `member.stats`, on one file or own data set. Nothing is published, and no disclosure rule applies.

    `study` is optional here. It may be a study file or an id, whose levels, missing codes and cohorts then apply.
    """

    def __init__(
        self,
        session: Session,
        data: Path,
        read_as: Sequence[str],
        missing: Sequence[str],
        real: Sequence[str] = (),
        derive: Sequence[str] = (),
        accept: Sequence[str] = (),
    ) -> None:
        self._session = session
        self._data = data if is_data_set(session, data) else session.find_file(data)
        self._options = tuple(read_as)
        self._read_as = parse_read_as(read_as)
        self._choices = parse_choices(missing=missing, real=real)
        self._definitions = parse_definitions(derive)
        self._accept = accept

    async def _run(self, request: QueryRequest, study: str, cohort: str | None, spending: Spending) -> StatsResult:
        spending.reject("a query on your own file adds no noise")
        if cohort is not None and not study:
            raise InvalidArgument(
                Message.of("a file has no cohorts: add {--study} with a study file or an id, or remove {--cohort}")
            )
        plan = await self._study_plan(study) if study else None
        notes: tuple[str, ...] = ()
        if plan is not None and plan.disclosure == "private":
            notes = (_NOT_PRIVATE, *[_NOT_WEIGHTED] * (plan.unit is not None), *_why_rejected(plan, request))
        self._read_as = parse_read_as(await with_encoding(self._session, self._data, self._options))
        async with self._accepting(), find_data(self._session, self._data) as path:
            result = await run_in_thread(lambda: self._compute(path, request, plan, cohort))
        return StatsResult(result.report, notes=notes)

    async def _validate(self, model: Path | str, study: str) -> StatsResult:
        # Imported lazily: they load the learning code.
        from node.api.models import read_model, reading_hints
        from node.api.training.model_code import require_runnable
        from node.api.training.validation import validate_file

        if study:
            raise InvalidArgument(Message.of("a model has its own columns and missing codes: remove {--study}"))
        if self._definitions:
            raise InvalidArgument(Message.of("a model has its own columns: remove {--derive}"))
        missing, real = (
            [f"{name}={value}" for name, values in pairs.items() for value in values]
            for pairs in (self._choices.missing, self._choices.real)
        )
        content = await read_model(self._session, model)
        await run_in_thread(lambda: require_runnable(self._session, model, content, self._data))
        folder, notes = self._session.folder, list[str]()
        async with self._accepting(), find_data(self._session, self._data, shows_rows=False) as path:
            hints = await reading_hints(
                self._session, model, content, self._data, (*self._options, *code_hints(missing, real)), labelled=True
            )
            result, analysis = await run_in_thread(lambda: validate_file(folder, content, path, hints, notes.append))
            require_accepted(notes)
        return StatsResult(build_report(result, analysis), notes=_for_report(notes))

    def _accepting(self) -> AbstractAsyncContextManager[None]:
        return audited_accepting(self._session, "stats.on_file", self._accept)

    async def _study_plan(self, study: str) -> Plan:
        if study.lower().endswith(".toml"):
            return read_study_file(Path(study)).plan
        return plan_of(await Studies(self._session).get(study))

    def _compute(self, path: Path, request: QueryRequest, declared: Plan | None, cohort: str | None) -> StatsResult:
        source, sites = file_source(path), (self._data.name,)
        private = declared if declared and declared.disclosure == "private" else None
        if private:
            declared = parse_plan(private.model_dump(exclude={"epsilon", "delta", "unit"}) | {"disclosure": "exact"})
        plan, left_out = (
            (self._with_definitions(source, declared), ()) if declared else self._inferred_plan(source, request)
        )
        # No disclosure rule applies, so `scale()` is an expression even in a guarded plan.
        query = request.query(plan.model_copy(update={"disclosure": "exact"}))
        base = Cohort() if cohort is None else plan.cohort(cohort)
        if declared and SITE in request.uses([*plan.columns, SITE]) and SITE in column_names(source, self._read_as):
            raise InvalidArgument(SITE_IS_RESERVED)
        choices = self._choices
        if declared is None:
            # A flaw in a column that the query doesn't read must not stop it.
            named = [name for name in (*query.columns, *query.tested_columns) if name not in query.computed_columns]
            plan, whole = only_columns(plan, [*named, *_inputs(query.computed_columns)]), plan
            missing, real = (
                {name: own for name, own in pairs.items() if whole.column(name) and name in plan.columns}
                for pairs in (choices.missing, choices.real)
            )
            choices = Choices(missing=missing, real=real)
        if private:
            rows = read_private(source, private.model_copy(update={"columns": plan.columns}), choices, self._read_as)
        else:
            rows = read_rows(source, plan, choices, self._read_as)
        require_accepted(rows.notes)
        if rows.suspected:
            raise AnalyticsError(*describe_suspected(rows.suspected))
        if (
            not private
            and isinstance(query, Glm)
            and query.distribution.is_count
            and not _is_derived(plan, query.outcome)
        ):
            # The report can warn about codes only if the plan has them as levels.
            values = rows.frame.numbers.get(query.outcome)
            if values is not None and set(np.unique(values[rows.frame.present(query.outcome)])) == {1, 2}:
                plan = with_levels(plan, query.outcome, ["1", "2"]) if declared is None else plan
                rows = read_rows(source, plan, choices, self._read_as)
        needed = [
            name for name in query.complete_columns if name not in (SITE, *query.computed_columns) and plan.column(name)
        ]
        incomplete = [name for name in needed if not rows.frame.present(name).all()]
        plan, name = with_cohort(plan, None, base.where, [*base.complete, *incomplete])
        analysis = Analysis(plan, query.model_copy(update={"cohort": name}), sites, is_protected=False)
        analysis.check_names()
        frame = select_cohort(plan, analysis.query, rows.frame, name=sites[0])
        if private:
            frame, left_out = _without_undefined(analysis, frame)
        result = run_locally(analysis, [frame], rules=False)
        if declared is None or private:
            # Without a study, the groups need not be persons. A private study has its own note on them.
            result.pop("identifiers", None)
        notes = (*left_out, *_for_report(rows.notes))
        if cohort is not None and (lacking := [each for each in incomplete if each not in complete_in(base)]):
            notes += (f"Also excluded from cohort {cohort}: rows with a missing value in {listed(lacking)}.",)
        return StatsResult(build_report(result, analysis), notes=notes)

    def _inferred_plan(self, source: TableSource, request: QueryRequest) -> tuple[Plan, Sequence[str]]:
        """The plan, and notes on the columns that a Table 1 of all columns lacks."""
        known = [*column_names(source, self._read_as), *self._definitions, SITE]
        uses = request.uses(known)
        inputs = _inputs(self._definitions.values())
        # A missing code must not become a level.
        read_as = with_missing_codes(source, self._read_as, self._choices)
        names = [*uses, *inputs, *self._choices.missing, *self._choices.real]
        names = [name for name in dict.fromkeys(names) if name not in (SITE, *self._definitions)]
        draft = local_plan(source, read_as, [name for name, is_factor in uses.items() if is_factor], names)
        dates = [name for name in names if draft.left_out.get(name) == DATE]
        for name in (*uses, *inputs):
            if name in draft.left_out and name not in (*dates, *self._definitions):
                raise InvalidArgument(f"column {name!r} cannot be used: {draft.left_out[name]}")
        plan = self._with_definitions(source, amend(draft.plan, dates=[*dates, *_compact_dates(draft, inputs)]))
        for name in request.identifiers(known):
            if name not in (*uses, *inputs, *self._definitions, SITE):
                plan = plan.model_copy(update={"columns": plan.columns | {name: NumericColumn(identifier=True)}})
        query = request.query(plan)
        plan = amend(plan, dates=_compact_dates(draft, _inputs(query.computed_columns)))
        wants_all = isinstance(query, Table1) and not uses.keys() >= set(query.variables)
        return plan, [f"left out {name!r}: {why}" for name, why in draft.left_out.items() if wants_all]

    def _with_definitions(self, source: TableSource, plan: Plan) -> Plan:
        """Add the derived columns, with what a local file's other numeric columns have."""
        if not self._definitions:
            return plan
        plan = amend(plan, disclosure="exact", derive=[f"{name} = {text}" for name, text in self._definitions.items()])
        own = only_columns(plan, list(self._definitions))
        codes = {name: codes for name, codes in self._choices.missing.items() if name in own.columns}
        numbers = read_unchecked(source, own, Choices(missing=codes), self._read_as).frame.numbers
        columns = dict(plan.columns)
        for name in self._definitions.keys() & numbers.keys():
            values = numbers[name][np.isfinite(numbers[name])]
            fields = {"cuts": cut_points(values, 1), "boundary_knots": value_range(values), "exposure": True}
            columns[name] = columns[name].model_copy(update=fields)
        return plan.model_copy(update={"columns": columns})


def _for_report(notes: Iterable[str]) -> list[str]:
    """A report labels its warnings itself, and has no place for details."""
    return [without_label(note) for note in notes if not is_detail(note)]


def _without_undefined(analysis: Analysis, frame: Frame) -> tuple[Frame, Sequence[str]]:
    """The rows that a private model can use, and a note on the others. If it can use none, the fit explains why."""
    if not isinstance(analysis.query, Glm) or query_statistics(analysis.query):
        return frame, ()
    # The procedure checks the formula, and its plan has a column for each expression.
    kept = frame.take(np.flatnonzero(defined_rows(procedure_for(analysis).analysis, analysis.query, frame)))
    if kept.rows in (0, frame.rows):
        return frame, ()
    count = frame.rows - kept.rows
    note = (
        f"Left out {count:,} of {frame.rows:,} rows, in which a term or the outcome is undefined, such as log(0). The "
        "study leaves them out too, unless clipping to a column's range makes them defined."
    )
    return replace(kept, excluded=frame.excluded + count, exclusions=frame.exclusions), (note,)


def _why_rejected(plan: Plan, request: QueryRequest) -> list[str]:
    """Why the private study itself would not answer the query."""
    query = request.query(plan).model_copy(update={"cost": plan.limit, "cohort": next(iter(plan.cohorts))})
    try:
        private_procedure_for(Analysis(plan, query, ("one", "another")))
    except AnalyticsError as error:
        return (
            []
            if SITE in query.tested_columns
            else [Message.of("The study would reject this query: {error}", error=error)]
        )
    return []


def _inputs(expressions: Iterable[str]) -> list[str]:
    return [name for text in expressions for name in parse_expression(text).columns]


def _is_derived(plan: Plan, name: str) -> bool:
    return name not in plan.columns or bool(plan.columns[name].expression)


def _compact_dates(draft: Draft, inputs: Iterable[str]) -> list[str]:
    """The inputs that have dates such as 20240131, whose difference as numbers would be no duration."""
    return [name for name in inputs if draft.comments.get(name) == DATE]
