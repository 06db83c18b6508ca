"""Rehearses a study on several tables of one machine: `lepton.rehearse`, and `lepton stats` with several sites."""

import hashlib
import secrets
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pyarrow as pa

from node.analytics.data.amending import amend
from node.analytics.data.choices import parse_choices, remedy
from node.analytics.data.cohort_choice import choose_cohort
from node.analytics.data.drafting import draft_plan
from node.analytics.data.reading import with_missing_codes
from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.queries.registry import computation_for
from node.analytics.reports.build import build_report
from node.analytics.spec.conditions import as_number
from node.analytics.spec.derived import with_inputs
from node.analytics.spec.earlier_fits import EarlierFit, earlier_fit, needed_fits, predicting_model
from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.fields import is_name
from node.analytics.spec.names import listed
from node.analytics.spec.plan import SITE, Plan, encode_plan, parse_plan
from node.analytics.spec.query import Analysis, Query
from node.analytics.spec.recipe import encode_recipe
from node.analytics.sums.procedure import Result
from node.analytics.worker.rehearsal import LocalStudy
from node.api.blocking import blocking
from node.api.errors import InvalidArgument, QueryBlocked, QueryFailed
from node.api.queries import Queries
from node.api.session import run_in_thread
from node.api.simulation.partition import Division, divide, site_names
from node.api.statistics.cohort_advice import with_cohort_advice
from node.api.statistics.needed_amendment import require_approved
from node.api.statistics.query_requests import QueryRequest
from node.api.statistics.site_advice import with_site_advice
from node.api.statistics.spending import Spending
from node.api.stats_result import StatsResult
from node.app.authoring.files.studyfile import read_study_file
from node.app.jobs.queries import require_bounded
from node.base.findings.acceptance import accepting, require_accepted
from node.base.limits import PARTICIPANTS_MAX
from node.base.messages import Message
from node.base.parquet_folders import is_parquet_folder
from node.base.read_hints import hints_for_copy
from node.learning.data.split import write_table
from node.learning.data.table import read_table
from node.tables import as_text, file_source, parse_read_as, plain
from node.tables.matching import match_names


@dataclass(frozen=True, slots=True)
class Setup:
    """The arguments of `rehearse`. A site without a name is named after its file."""

    data: Sequence[tuple[str, Path]]
    split_by: str | None = None
    study: str = ""
    read_as: Sequence[str] = ()
    missing: Sequence[str] = ()
    real: Sequence[str] = ()
    derive: Sequence[str] = ()
    levels: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Columns that the draft must treat as categorical, with their levels in order, as R's factors have them."""
    accept: Sequence[str] = ()


class Rehearsal(Queries):
    """The queries of `member.stats`, answered by the sites' real procedures and rules."""

    def __init__(self, setup: Setup, *, keeps_fits: bool = False, folder: Path | None = None) -> None:
        """Nothing is read before the first query. With `keeps_fits`, a fit has an id, and is stored in `folder`."""
        self._setup = setup
        self._scratch = Path(tempfile.mkdtemp(prefix="lepton-"))
        weakref.finalize(self, shutil.rmtree, self._scratch, ignore_errors=True)
        self._keeps_fits = keeps_fits
        self._folder = folder or self._scratch
        self._studies: dict[str, tuple[LocalStudy, tuple[str, ...]]] = {}
        self._unshared: dict[str, str] = {}
        """For each column that the drafted plan leaves out because a site lacks it, the first such site."""
        self._left_out: Mapping[str, str] = {}
        """Why the drafted plan lacks each other column."""
        self._guesses: Mapping[str, str] = {}
        """See `Draft.guesses`."""

    def approved(self, file: str = "") -> tuple[LocalStudy, tuple[str, ...]]:
        """The study of this file or else the default one, and the notes of its draft. Raises `ExplainedError`."""
        file = file or self._setup.study
        if file not in self._studies:
            with accepting(self._setup.accept):
                self._studies[file] = self._approve(file)
        return self._studies[file]

    def _approve(self, file: str) -> tuple[LocalStudy, tuple[str, ...]]:
        paths, read_as = self._sites()
        plan, notes = (_read_plan(file), ()) if file else self._draft(paths, read_as)
        choices = parse_choices(missing=self._setup.missing, real=self._setup.real)
        plan = amend(plan, derive=self._setup.derive)
        study = LocalStudy(plan, paths, choices, read_as)
        require_accepted(study.findings)
        return study, notes

    async def _run(self, request: QueryRequest, study: str, cohort: str | None, spending: Spending) -> StatsResult:
        return await run_in_thread(lambda: self._answer(request, study, cohort, spending))

    async def _validate(self, model: Path | str, study: str) -> StatsResult:
        raise InvalidArgument(Message.of("a rehearsal has no jobs. To validate a model file, give {--data} one table"))

    def _answer(self, request: QueryRequest, file: str, cohort: str | None, spending: Spending) -> StatsResult:
        study, notes = self.approved(file)
        unshared = {} if file or self._setup.study else self._unshared
        _require_shared(request, study.plan, unshared)
        plan, query = study.plan, request.query(study.plan)
        if not (file or self._setup.study):
            _require_whole_dot(request, plan, self._left_out)
            _require_declared_codes(query, plan)
            with accepting(self._setup.accept):
                require_accepted(_guess_findings(query, plan, self._guesses))
        incomplete = study.incomplete if plan.disclosure == "guarded" else ()
        if plan.disclosure == "guarded" and (query.where or query.computed_columns):
            require_approved(Analysis(plan, query, study.sites), cohort, incomplete)
        cohort = choose_cohort(plan, query.complete_columns, incomplete, cohort)
        query = query.model_copy(update={"cohort": cohort, "cost": _cost(plan, spending)})
        analysis = Analysis(plan, query, study.sites)
        require_bounded(computation_for(analysis), encode_recipe(query))
        ids = needed_fits(query, lambda id_: self._fit(id_, plan).query)
        fits = tuple((id_, self._fit(id_, plan)) for id_ in ids)
        try:
            result = study.answer(analysis, fits)
        except AnalyticsError as error:
            reason = with_cohort_advice(str(error), analysis, study.incomplete)
            reason = with_site_advice(reason, study.sizes, analysis.k)
            if isinstance(error, Blocked):
                raise QueryBlocked("", error.rule.value, reason) from error
            raise QueryFailed("", "the query has no result: " + reason) from error
        report = build_report(result, analysis, study.incomplete)
        report = replace(report, facts=(*report.facts, ("Rehearsal", "all sites' rows were on this machine")))
        id_ = self._keep_fit(analysis, result) if self._keeps_fits and plan.disclosure == "exact" else None
        return StatsResult(report, id_, notes=[*study.row_notes, *_notes_on(query, notes), *_unshared_notes(unshared)])

    def _keep_fit(self, analysis: Analysis, result: Result) -> str | None:
        """Returns its id, or None if the result has no fitted values."""
        id_ = secrets.token_hex(4)
        with suppress(AnalyticsError):
            if fit := earlier_fit(predicting_model(id_, analysis.query), result):
                self._fit_path(id_, analysis.plan).write_bytes(fit.model_dump_json().encode())
                return id_
        return None

    def _fit(self, id_: str, plan: Plan) -> EarlierFit:
        if not self._keeps_fits:
            raise InvalidArgument(
                Message.of(
                    "a command with {--data} keeps no earlier fits. Use fitted() in an exact study, or with rehearse() "
                    "in Python or R"
                )
            )
        path = self._fit_path(id_, plan)
        if not path.exists():
            raise InvalidArgument(
                f"this rehearsal has no fitted values with the id {id_}. They need a `glm` that converged, in the same "
                "study and the same rehearsal in Python or R"
            )
        return EarlierFit.model_validate_json(path.read_bytes())

    def _fit_path(self, id_: str, plan: Plan) -> Path:
        return self._folder / f"{id_}-{hashlib.sha256(encode_plan(plan)).hexdigest()}.fit"

    def _sites(self) -> tuple[dict[str, Path], tuple[str, ...]]:
        """Each site's table, and the hints for reading it."""
        data, split_by, read_as = self._setup.data, self._setup.split_by, tuple(self._setup.read_as)
        if absent := [path for _, path in data if not (path.is_file() or is_parquet_folder(path))]:
            raise InvalidArgument(f"{absent[0]} is not a file; give each site's table")
        if not 1 <= len(data) <= (1 if split_by else PARTICIPANTS_MAX):
            raise InvalidArgument(
                Message.of(
                    "give a table for each of up to {count} sites, or one with {--split-by}", count=PARTICIPANTS_MAX
                )
            )
        if not split_by:
            return dict(zip(_names_of(data), (path for _, path in data), strict=True)), read_as
        folder = Path(tempfile.mkdtemp(dir=self._scratch))
        notes: list[str] = []
        parts = divide(Division(split_by, None, read_as), data[0][1], folder, None, lambda _note: None, notes.append)
        # The parts are copies, which no longer show what is doubtful about the file.
        require_accepted(notes)
        return dict(parts), hints_for_copy(read_as)

    def _draft(self, paths: Mapping[str, Path], read_as: tuple[str, ...]) -> tuple[Plan, tuple[str, ...]]:
        """An exact study, drafted from all sites' rows so that its levels are those of R on the pooled table."""
        pooled = self._scratch / "pooled.csv"
        tables = {site: _as_texts(read_table(path, read_as)) for site, path in paths.items()}
        table = pa.concat_tables(tables.values(), promote_options="default")
        self._unshared = _find_unshared(table.column_names, tables)
        if len(self._unshared) == table.num_columns:
            raise InvalidArgument("the sites' tables have no column in common: give their columns the same names")
        write_table(table.drop_columns(list(self._unshared)), pooled)
        source, choices = file_source(pooled), parse_choices(missing=self._setup.missing, real=self._setup.real)
        hints = with_missing_codes(source, parse_read_as(hints_for_copy(read_as)), choices)
        real = [
            (name, number)
            for name, texts in choices.real.items()
            for text in texts
            if (number := as_number(text)) is not None
        ]
        draft = draft_plan(source, replace(hints, real=(*hints.real, *real)), disclosure="exact")
        self._left_out = draft.left_out
        self._guesses = {name: guess for name, guess in draft.guesses.items() if name not in self._setup.levels}
        fields = draft.plan.model_dump()
        # Declared, they stop only the queries that use their column.
        for name, codes in draft.undecided.items():
            fields["columns"][name]["missing"] = (*draft.plan.columns[name].missing, *codes)
        for name, levels in self._setup.levels.items():
            if name in fields["columns"]:
                fields["columns"][name] = {"kind": "categorical", "levels": tuple(levels), "r_class": "factor"}
        return parse_plan(fields), (*draft.notes, *_unshared_notes(self._unshared))


def rehearse(
    data: Mapping[str, Path | str] | Sequence[Path | str] | Path | str,
    *,
    split_by: str | None = None,
    study: Path | str = "",
    read_as: Sequence[str] = (),
    missing: Sequence[str] = (),
    real: Sequence[str] = (),
    derive: Sequence[str] = (),
    accept: Sequence[str] = (),
) -> Any:
    """Return the queries of `member.stats` for several sites on this machine. They answer and refuse as daemons do.

    Args:
        data: Each site's table, with or without the sites' names. With `split_by`, one table.
        split_by: The column that says which site a row belongs to.
        study: A study file. Defaults to an exact study of all columns.
        read_as: Overrides for parsing the tables, like the `--read-as` option.
        missing: Their missing codes, each as `COLUMN=CODE`.
        real: Values that only look like missing codes, each as `COLUMN=VALUE`.
        derive: Columns to compute, such as `bmi = weight / (height / 100)^2`.
        accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

    Example::

        lepton.rehearse({"north": "a.csv", "south": "b.csv"}).glm("disease ~ age + site", family="binomial")
    """
    if isinstance(data, Path | str):
        data = [data]
    named = data.items() if isinstance(data, Mapping) else [("", path) for path in data]
    sites = [(name, Path(path).expanduser().absolute()) for name, path in named]
    setup = Setup(sites, split_by, str(study), read_as, missing, real, derive, accept=accept)
    return blocking(Rehearsal(setup, keeps_fits=True))


def _names_of(data: Sequence[tuple[str, Path]]) -> list[str]:
    """The levels of `site`. Nothing goes on a ledger, so they need not be valid names of members."""
    given = [name for name, _ in data]
    if all(map(is_name, given)) and len(set(given)) == len(given):
        return given
    return site_names(data)


def _read_plan(file: str) -> Plan:
    if not file.lower().endswith(".toml"):
        raise InvalidArgument(
            Message.of("in a rehearsal, {--study} names a study file. `{lepton study new}` drafts one")
        )
    return read_study_file(Path(file)).plan


def _cost(plan: Plan, spending: Spending) -> int:
    if plan.disclosure != "private":
        spending.reject(f"this study is {plan.disclosure}")
        return 0
    if spending.dry_run or spending.spend is None:
        raise InvalidArgument(
            Message.of("a rehearsal of a private study needs {--spend}, and no {--dry-run}. It has no budget to use up")
        )
    return spending.cost(plan)


def _as_texts(table: pa.Table) -> pa.Table:
    return pa.table({name: as_text(plain(table[name].combine_chunks())) for name in table.column_names})


def _find_unshared(names: Sequence[str], tables: Mapping[str, pa.Table]) -> dict[str, str]:
    """For each column that some site lacks in every spelling, the first such site."""
    unshared: dict[str, str] = {}
    for site, table in tables.items():
        for name in names:
            if name not in table.column_names and not match_names([name], table.column_names):
                unshared.setdefault(name, site)
    return unshared


def _require_shared(request: QueryRequest, plan: Plan, unshared: Mapping[str, str]) -> None:
    """Raise `InvalidArgument` if the query uses a column that some site lacks."""
    if not unshared:
        return
    known = [*plan.columns, *unshared, SITE]
    for name in (*request.uses(known), request.cluster(known)):
        if name is not None and name in unshared and name not in plan.columns:
            raise InvalidArgument(
                f"site {unshared[name]} has no column {name!r}: add it to that table, or remove it from the query"
            )


def _require_whole_dot(request: QueryRequest, plan: Plan, left_out: Mapping[str, str]) -> None:
    """Raise `InvalidArgument` if a formula's dot would lack some of the tables' columns."""
    used = request.uses([*plan.columns, SITE])
    for name in request.uses([*plan.columns, *left_out, SITE]):
        if name not in used:
            raise InvalidArgument(
                f"the dot includes {name!r}, which the study lacks ({left_out[name]}). List the terms, or remove that "
                "column from the tables"
            )


def _columns_read(query: Query, plan: Plan) -> Iterable[str]:
    names = [*query.columns, *query.tested_columns]
    names += [name for text in query.computed_columns for name in parse_expression(text).columns]
    return with_inputs(plan, names)


def _guess_findings(query: Query, plan: Plan, guesses: Mapping[str, str]) -> list[str]:
    template = "{column}: {guess}. If that is wrong, draft a study file, correct it, and rehearse with {--study}"
    return [
        Message.finding("levels-guessed", template, column=name, guess=guesses[name])
        for name in _columns_read(query, plan)
        if name in guesses
    ]


def _require_declared_codes(query: Query, plan: Plan) -> None:
    """Raise `InvalidArgument` if the query would read a number as missing only because the draft guessed so."""
    for name in _columns_read(query, plan):
        codes = [code for code in plan.columns[name].missing if as_number(code) is not None]
        if codes:
            raise InvalidArgument(
                Message.error(
                    "missing-code-undecided",
                    "column {column} has {value}, which looks like a missing-value code. If it is, rehearse with "
                    "{missing}. If not, rehearse with {real}",
                    column=name,
                    value=codes[0],
                    missing=remedy("missing", name, codes[0]),
                    real=remedy("real", name, codes[0]),
                )
            )


def _unshared_notes(unshared: Mapping[str, str]) -> list[str]:
    return [f"left out the columns that only some sites have: {listed(unshared)}"] if unshared else []


def _notes_on(query: Query, notes: Sequence[str]) -> list[str]:
    """The draft's guesses about the query's columns, which nobody has reviewed."""
    prefixes = tuple(f"{name}: " for name in (*query.columns, *query.tested_columns))
    return [note for note in notes if note.startswith(prefixes)]
