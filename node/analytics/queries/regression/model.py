"""What GLMs and Cox models share: the vetoes, the round of counts with its disclosure rules, and the result's terms."""

import math
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.anova import Anova
from node.analytics.queries.regression.cells import JOINT_ROWS_MIN, Cells, factor_cells, model_cells
from node.analytics.queries.regression.contrasts import estimate_contrast, parse_contrast
from node.analytics.queries.regression.design import Design, base_values, column_values
from node.analytics.queries.regression.fitted import Addition, Fitted, finite
from node.analytics.queries.regression.meta_analysis import MetaAnalysis
from node.analytics.queries.regression.newton import rounds_max, sum_sizes
from node.analytics.queries.regression.propensity import Propensity
from node.analytics.queries.regression.sampling import Sampling, cluster_codes, equal_weights
from node.analytics.queries.rules import exclusion, in_condition, is_small, restriction
from node.analytics.spec.formula.checks import check_model
from node.analytics.spec.formula.levels import is_factor
from node.analytics.spec.plan import K_MIN, SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox, Glm, Variable, term_label
from node.analytics.sums.computation import MASKING_SITES_MIN
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, Sum, counts

PARAMETERS_PER_ROW_MAX: Final = 0.33
_EXPONENT_MAX: Final = 300
_TOTALS: Final = 2
_SAMPLING_SIZE: Final = Size(counts=3, reals=2 + _TOTALS)


@dataclass(frozen=True, slots=True)
class Census:
    """The outcome of the round of counts."""

    rows: int
    design: Design
    exponents: dict[Variable, int]
    """Roughly each numeric variable's binary logarithm. Dividing by it keeps sums within the encoding's range."""
    totals: tuple[float, ...]
    weighted_totals: tuple[float, ...]
    sampling: Sampling


class ModelProcedure(Procedure):
    """The base of the two regression procedures."""

    def __init__(self, analysis: Analysis, query: Glm | Cox, logistic: Callable[[Analysis], "ModelProcedure"]) -> None:
        """`logistic` makes the procedure of the model of the treatment."""
        super().__init__(analysis)
        check_model(query, analysis.plan)
        _check_options(analysis, query)
        if SITE in query.references and query.references[SITE] not in analysis.sites:
            raise AnalyticsError(
                f"There is no site {query.references[SITE]}. Choose from: {', '.join(analysis.sites)}."
            )
        self._model = query
        names = [column.name for column in Design(analysis, query).columns]
        for text in query.contrasts:
            parse_contrast(text, names)
        self._parameters_max = len(names)
        self._additions: list[Addition] = [Anova(analysis, query, len(names))] if query.anova else []
        if query.meta_analysis:
            self._additions.append(MetaAnalysis(analysis, query, len(names)))
        self._treatment = None if query.ipw is None else logistic(replace(analysis, query=query.ipw))
        self._propensity = None if self._treatment is None else Propensity(self._treatment)
        self._cells = model_cells(analysis, query) if analysis.is_guarded else factor_cells(analysis, query)
        columns = {variable.column for variable in query.variables}
        self._groups = [
            cells
            for cells in self._cells
            if cells.factors and columns.issuperset(cells.factors) and not (cells.numbers or cells.is_joint)
        ]
        variables = (*query.variables, query.response) if isinstance(query, Glm) else query.variables
        self._numbers = [variable for variable in variables if not is_factor(analysis.plan, variable)]
        self._partial = [variable for variable in self._numbers if variable.transform in ("log", "sqrt")]

    @property
    def sizes(self) -> tuple[Size, ...]:
        model = self._model
        is_robust = model.is_robust or (isinstance(model, Cox) and model.weights is not None)
        own = self._census_size, *sum_sizes(self._parameters_max, is_robust=is_robust)
        unguarded = () if self.analysis.is_guarded else (Size(1 + len(self._needs())), _SAMPLING_SIZE)
        return *own, *unguarded, *(size for part in self._parts for size in part.sizes)

    @property
    def sums_max(self) -> int:
        is_guarded, parts = self.analysis.is_guarded, self._parts
        return (1 if is_guarded else 3) + rounds_max(is_guarded=is_guarded) + sum(part.sums_max for part in parts)

    @property
    def groups_max(self) -> int:
        return sum(cells.size(self.analysis) for cells in self._groups)

    def steps(self) -> Steps[Result]:
        weights: Callable[[Frame], Array] = equal_weights
        result: Result = {}
        if self._treatment is not None and self._propensity is not None:
            _, treatment = yield from self._treatment._count_and_fit(equal_weights)
            result = yield from self._propensity.describe(treatment)
            weights = partial(self._propensity.weights, treatment)
        elif self._model.weights is not None:
            weights = partial(column_values, self.analysis, self._model.weights)
        census, fitted = yield from self._count_and_fit(weights)
        result |= self._describe(fitted) | self._summarize(census, fitted)
        for addition in self._additions if fitted.fit.estimates is not None else ():
            result |= yield from addition.steps(fitted)
        return result

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        analysis = self.analysis
        for text in self._model.computed_columns:
            if text in frame.numbers and np.isinf(frame.numbers[text]).any():
                raise Blocked(
                    Rule.DOMAIN,
                    f"{text} is infinite in some rows, such as after a division by 0 or log(0). Change it, or "
                    "exclude those rows with --where.",
                )
        if not analysis.is_guarded:
            return
        if any(self._count_invalid(frame)):
            raise Blocked(Rule.DOMAIN, self._explain_domain())
        if own_cells and frame.rows:
            tables = self._count(frame)
            # If `site` is the only reason for this check, the pooled joint cells cover all that it reveals.
            plan, has_site = analysis.plan, SITE in self._model.columns and not self._model.meta_analysis
            is_pooled = len(analysis.sites) >= MASKING_SITES_MIN and not self.is_uninformative(frame)
            if has_site and not plan.per_site_rules and is_pooled:
                tables = {cells: each for cells, each in tables.items() if not cells.is_joint}
            self._check_counts(tables, frame.rows, {})

    def explain_veto(self, rule: str) -> str:
        if rule == Rule.DOMAIN:
            return self._explain_domain()
        if rule == Rule.WEIGHTS:
            return (
                "The fit would rest on fewer than 3 of a site's rows. A term may separate the outcomes, or a column "
                "may have extreme values. Remove such a term, or use log() or sqrt() of a skewed column."
            )
        if rule in (Rule.CELL_SIZE, Rule.PARAMETERS) and self._model.meta_analysis:
            return (
                f"With --meta-analysis, every site needs {self.analysis.k} rows, or none, in each outcome class and "
                "each cell of a term, and three rows per parameter. Remove terms, or omit --meta-analysis. An exact "
                "study has no such rules."
            )
        if rule in (Rule.CELL_SIZE, Rule.PARAMETERS) and SITE in self._model.columns:
            return self._explain_site(rule)
        if rule == Rule.CELL_SIZE:
            return (
                f"A site has a cell with fewer than {self.analysis.k} rows, in the outcome or a term. Each site checks "
                "its own cells if fewer than three sites have rows, or the study requires it. Remove terms, or use a "
                f"larger cohort.{self._explain_levels()}"
            )
        return ""

    @abstractmethod
    def _fit(self, census: Census) -> Steps[Fitted]:
        """One round for each step of Newton's method."""

    @abstractmethod
    def _summarize(self, census: Census, fitted: Fitted) -> Result:
        """The keys that only this kind of model has."""

    @abstractmethod
    def _valid_rows(self, frame: Frame) -> list[NDArray[np.bool_]]:
        """The rows that meet each of the `_requirements`."""

    @abstractmethod
    def _requirements(self) -> list[str]:
        """What the outcome's values must satisfy."""

    @abstractmethod
    def _totals(self, frame: Frame, weights: Array) -> tuple[float, float]:
        """Two weighted sums over the whole cohort, for the round of counts."""

    def _events(self, frame: Frame) -> NDArray[np.bool_] | None:
        """The rows that count as events in the cell rules."""
        return None

    def _count_and_fit(self, weights: Callable[[Frame], Array]) -> Steps[tuple[Census, Fitted]]:
        if not self.analysis.is_guarded and (needs := self._needs()):
            self._require_valid(*(yield from counts(1 + len(needs), lambda f: [f.rows, *self._count_invalid(f)])))
        census = yield from self._take_census()
        if self._model.weighting_columns:
            census = yield from self._weigh(census, weights)
        return census, (yield from self._fit(census))

    def _weigh(self, census: Census, weights: Callable[[Frame], Array]) -> Steps[Census]:
        def local(frame: Frame) -> tuple[list[int], list[float]]:
            own = weights(frame)
            used = own[own > 0]
            clusters = 0 if model.cluster is None else len(np.unique(cluster_codes(frame, model.cluster)[own > 0]))
            tallies = [len(used), clusters, int(np.count_nonzero(used != np.floor(used)))]
            return tallies, [used.sum(), np.log(used).sum(), *self._totals(frame, own)]

        model, k = self._model, self.analysis.k
        totals = yield Sum(_SAMPLING_SIZE, local)
        (rows, clusters, fractions), (total, logs, *weighted) = totals.counts.tolist(), totals.reals.tolist()
        if rows < k:
            few = f"Fewer than {k} rows have" if k > 1 else "No row has"
            raise Blocked(Rule.COHORT_SIZE, f"{few} a weight above 0. Choose another column with --weights.")
        if model.cluster is not None and clusters < 2:
            raise AnalyticsError(f"All rows are in one cluster of {model.cluster}. Choose another column, or none.")
        # As coxph does.
        is_robust = model.is_robust or (isinstance(model, Cox) and fractions > 0)
        sampling = Sampling(rows, is_robust, weights, total / rows, logs, fractions > 0, model.cluster, clusters)
        return replace(census, weighted_totals=tuple(weighted), sampling=sampling)

    def _take_census(self) -> Steps[Census]:
        def local(frame: Frame) -> tuple[NDArray[np.intp], tuple[float, float]]:
            sizes = [self._magnitude(frame, variable) for variable in self._numbers]
            tables = np.concatenate([[frame.rows], *self._count(frame).values(), *sizes])
            return tables, self._totals(frame, equal_weights(frame))

        def group_rows(frame: Frame) -> NDArray[np.intp]:
            return np.concatenate([cells.count(self.analysis, frame, None) for cells in self._groups])

        yield from self.require_sites(self.groups_max, group_rows)
        totals = yield Sum(self._census_size, local)
        ends = np.cumsum([1, *(cells.size(self.analysis) for cells in self._cells)])
        (rows,), *tables, magnitudes = np.split(totals.counts, ends)
        exponents = {
            variable: total // sites - _EXPONENT_MAX if sites else 0
            for variable, (sites, total) in zip(self._numbers, magnitudes.reshape(-1, 2).tolist(), strict=True)
        }
        if any(exponent > _EXPONENT_MAX for exponent in exponents.values()):
            raise InconsistentSumsError
        design = self._check_counts(dict(zip(self._cells, tables, strict=True)), int(rows), exponents)
        self._check_levels(design)
        sums = tuple(totals.reals.tolist())
        return Census(int(rows), design, exponents, sums, sums, Sampling(int(rows), self._model.is_robust))

    def _describe(self, fitted: Fitted) -> Result:
        """The keys that both results have."""
        fit, sampling = fitted.fit, fitted.objective.sampling
        result = {
            "terms": fitted.terms(),
            "references": [[label, level] for label, level in fitted.objective.design.references.items()],
            "converged": fit.estimates is not None and not fit.infinite.any(),
            "diverging": list(fit.diverging),
            "iterations": fit.iterations,
        }
        if self.analysis.is_guarded:
            return result
        result |= {"robust": sampling.is_robust, "nobs": sampling.rows, "rank": int(fit.kept.sum())}
        if sampling.cluster is not None:
            result["clusters"] = None if sampling.clusters < self.analysis.k else sampling.clusters
        if fit.estimates is not None:
            result["vcov"] = [list(map(finite, row)) for row in fitted.covariance().tolist()]
            result["contrasts"] = [estimate_contrast(text, fitted) for text in self._model.contrasts]
        return result

    def _shown_events(self, census: Census) -> int | None:
        """With the number of rows, the events would also give away a small number of other rows."""
        events = round(census.totals[0])
        return None if is_small([events, census.rows - events], self.analysis.k).any() else events

    @property
    def _parts(self) -> list[Addition | Propensity]:
        return [*self._additions, *filter(None, [self._propensity])]

    @property
    def _census_size(self) -> Size:
        return Size(1 + sum(cells.size(self.analysis) for cells in self._cells) + 2 * len(self._numbers), _TOTALS)

    def _count(self, frame: Frame) -> dict[Cells, NDArray[np.intp]]:
        events = self._events(frame)
        return {cells: cells.count(self.analysis, frame, events) for cells in self._cells}

    def _magnitude(self, frame: Frame, variable: Variable) -> tuple[int, int]:
        mean = float(np.abs(base_values(self.analysis, variable, frame)).sum()) / max(frame.rows, 1)
        return (1, _EXPONENT_MAX + max(-_EXPONENT_MAX, min(math.frexp(mean)[1], _EXPONENT_MAX))) if mean else (0, 0)

    def _check_counts(self, tables: dict[Cells, NDArray[np.intp]], rows: int, exponents: dict[Variable, int]) -> Design:
        analysis = self.analysis
        for cells, table in tables.items() if analysis.is_guarded else ():
            least = min(analysis.k, JOINT_ROWS_MIN) if cells.is_joint else analysis.k
            if (is_rare := is_small(table, least)).any():
                message = cells.problem.replace(" FEW ", f" fewer than {least} ")
                if rare := cells.rare_levels(analysis, is_rare):
                    message += f" To exclude the rare level, {exclusion(analysis, cells.factors[0], rare)}."
                raise Blocked(Rule.CELL_SIZE, message)
        factors = [variable.column for variable in self._model.variables if is_factor(analysis.plan, variable)]
        present = {name: np.flatnonzero(tables[Cells((name,))]).tolist() for name in factors}
        design = Design(analysis, self._model, present, exponents)
        if analysis.is_guarded and len(design.columns) > PARAMETERS_PER_ROW_MAX * rows:
            raise Blocked(
                Rule.PARAMETERS,
                f"The model has {len(design.columns)} parameters for {rows} rows, and the limit is "
                f"{PARAMETERS_PER_ROW_MAX} per row. Remove terms, or use a larger cohort.",
            )
        return design

    def _check_levels(self, design: Design) -> None:
        for variable, levels in design.levels.items():
            name = variable.column
            if len(levels) < 2:
                raise AnalyticsError(f"{name} has only one level in this cohort. Remove it from the model.")
            first = self.analysis.levels(name)[levels[0]]
            if (reference := self._model.references.get(name, first)) != first:
                raise AnalyticsError(f"Level {reference} of {name} has no rows in this cohort. Choose another --ref.")

    def _explain_site(self, rule: str) -> str:
        """A veto cannot say which term is the cause, so this lists the candidates."""
        k = self.analysis.k
        interactions = " or ".join(term_label(term) for term in self._model.terms if len(term) > 1)
        pooled = "Without `site`, only the pooled rows count."
        if rule == Rule.PARAMETERS:
            return (
                "With `site` in the model, every site needs three rows per parameter, and one has too few. Remove "
                f"terms{f', such as {interactions}' if interactions else ''}. {pooled}"
            )
        smaller_k = f"run `lepton study amend --k {K_MIN}`, if the owners accept that"
        if interactions:
            return (
                f"With `site` in the model, every site needs {k} rows, or none, in each outcome class, each level of "
                "a factor and each cell of an interaction, and three rows per parameter. Interactions have the "
                f"smallest cells, so first remove {interactions}, or remove `site`. {pooled}"
                + (f" If every cell has {K_MIN} rows at each site, you can instead {smaller_k}." if k > K_MIN else "")
            )
        remedies = [
            *([smaller_k] if k > K_MIN else []),
            "remove a factor that is rare at some site",
            "use a cohort without its rare levels",
        ]
        return (
            f"With `site` in the model, every site needs {k} rows, or none, in each outcome class and each level "
            f"of a factor, and three rows per parameter. To keep the adjustment for site, {'; or '.join(remedies)}."
            f" The last two don't help if the outcome itself is rare at a site. {pooled}{self._explain_levels()}"
        )

    def _explain_levels(self) -> str:
        """A veto cannot say which column has a rare level, so this lists the candidates."""
        analysis = self.analysis
        names = dict.fromkeys(
            cells.factors[0]
            for cells in self._cells
            if cells.rare_levels(analysis, np.ones(cells.size(analysis), np.bool_))
        )
        if not names:
            return ""
        column = next(iter(names)) if len(names) == 1 else "COLUMN"
        return f" To exclude a rare level of {' or '.join(names)}, {exclusion(analysis, column, ['LEVEL'])}."

    def _needs(self) -> list[str]:
        weights, least = self._model.weights, "> 0" if isinstance(self._model, Cox) else ">= 0"
        return (
            self._requirements()
            + [
                f"{variable.label} needs {variable.column} {'> 0' if variable.transform == 'log' else '>= 0'}"
                for variable in self._partial
            ]
            + ([] if weights is None else [f"--weights needs {weights} {least}"])
        )

    def _explain_domain(self) -> str:
        """A veto cannot say which requirement failed, so this lists them, the likeliest first."""
        model, needs, entry = self._model, self._needs(), ""
        needs += [f"{text} must be finite" for text in model.computed_columns if self.analysis.is_numeric(text)]
        if not needs:
            return "A site has values that are too large for this model. Declare them as `missing` codes in the study."
        if isinstance(model, Cox) and model.start is not None:
            condition = f"{in_condition(model.start)} < {in_condition(model.time)}"
            entry = (
                f"The model is undefined for some rows: {needs.pop(0)}. To drop those rows, "
                f"{restriction(self.analysis, model.start, [condition])}."
            )
            if not needs:
                return entry
        start = f"{entry} If that doesn't help" if entry else "The model is undefined for some rows"
        return (
            f"{start}: {'; '.join(needs)}. No row is dropped silently.{_zeros_advice(needs)} To leave "
            "those rows out, use `lepton study amend` with --missing COLUMN=CODE, or with --where CONDITION."
        )

    def _count_invalid(self, frame: Frame) -> list[int]:
        """The rows that fail each of the `_needs`."""
        analysis, model = self.analysis, self._model
        with np.errstate(all="ignore"):
            valid = self._valid_rows(frame) + [np.isfinite(base_values(analysis, v, frame)) for v in self._partial]
        if model.weights is not None:
            weights = column_values(analysis, model.weights, frame)
            valid.append(weights > 0 if isinstance(model, Cox) else weights >= 0)
        return [int(np.count_nonzero(~rows)) for rows in valid]

    def _require_valid(self, total: int, *invalid: int) -> None:
        k = self.analysis.k
        failed = [
            f"{need}, which fails in {f'fewer than {k}' if rows < k else f'{rows:,}'} of {total:,} rows"
            for need, rows in zip(self._needs(), invalid, strict=True)
            if rows
        ]
        if failed:
            command = "`lepton study amend --missing COLUMN=CODE`" if k > 1 else "--missing COLUMN=CODE"
            raise Blocked(
                Rule.DOMAIN,
                f"The model is undefined for some rows: {'; '.join(failed)}. No row is dropped silently."
                f"{_zeros_advice(failed)} Leave those rows out with --where, or declare a code with {command}.",
            )


def _check_options(analysis: Analysis, query: Glm | Cox) -> None:
    if query.contrasts:
        analysis.require_exact("--contrast", "contrasts reveal the covariance matrix, and with it small cells' sums")
    if query.cluster is not None:
        analysis.require_exact("cluster()", "the rules of guarded studies count rows, and k rows may be one cluster")
    if query.weights is not None or query.ipw is not None:
        analysis.require_exact("--ipw" if query.ipw else "--weights", "weights can single out a row")
    if query.robust and isinstance(query, Cox):
        analysis.require_exact("--robust in a Cox model", "the cell rules do not cover the sums of its residuals")


def _zeros_advice(needs: list[str]) -> str:
    return " If zeros are real, use sqrt() instead of log()." if any(n.startswith("log(") for n in needs) else ""
