"""What GLMs and Cox models share: the vetoes, the round of counts with its disclosure rules, and the result's terms."""

import math
from abc import abstractmethod
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.cells import JOINT_ROWS_MIN, Cells, model_cells
from node.analytics.queries.regression.design import Design, base_values
from node.analytics.queries.regression.newton import BASIS_ROUNDS_MAX, ITERATIONS_MAX, Fit, sum_sizes
from node.analytics.queries.rules import exclusion, in_condition, is_small, restriction
from node.analytics.spec.formula.checks import check_model
from node.analytics.spec.formula.levels import is_factor
from node.analytics.spec.plan import K_MIN, SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox, Glm, Variable, term_label
from node.analytics.sums.computation import MASKING_SITES_MIN
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, Sum

PARAMETERS_PER_ROW_MAX: Final = 0.33
_EXPONENT_MAX: Final = 300
_TOTALS: Final = 2


@dataclass(frozen=True, slots=True)
class Census:
    """The outcome of the round of counts."""

    rows: int
    design: Design
    exponents: dict[Variable, int]
    """Roughly each numeric variable's binary logarithm. Dividing by it keeps sums within the encoding's range."""
    totals: tuple[float, ...]


class ModelProcedure(Procedure):
    """The base of the two regression procedures."""

    def __init__(self, analysis: Analysis, query: Glm | Cox) -> None:
        super().__init__(analysis)
        check_model(query, analysis.plan)
        if SITE in query.references and query.references[SITE] not in analysis.sites:
            raise AnalyticsError(
                f"There is no site {query.references[SITE]}. Choose from: {', '.join(analysis.sites)}."
            )
        self._model = query
        self._parameters_max = len(Design(analysis, query).columns)
        self._cells = model_cells(analysis, query)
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
        is_robust = isinstance(self._model, Glm) and self._model.robust
        return self._census_size, *sum_sizes(self._parameters_max, is_robust=is_robust)

    @property
    def sums_max(self) -> int:
        return 1 + BASIS_ROUNDS_MAX + ITERATIONS_MAX

    @property
    def groups_max(self) -> int:
        return sum(cells.size(self.analysis) for cells in self._groups)

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        analysis = self.analysis
        with np.errstate(all="ignore"):
            valid = self._valid_rows(frame) + [np.isfinite(base_values(analysis, v, frame)) for v in self._partial]
        if not all(rows.all() for rows in valid):
            raise Blocked(Rule.DOMAIN, self._explain_domain() if analysis.is_protected else self._count_invalid(valid))
        if own_cells and frame.rows:
            counts = self._count(frame)
            # If `site` is the only reason for this check, the pooled joint cells cover all that it reveals.
            plan, has_site = analysis.plan, SITE in self._model.columns
            is_pooled = len(analysis.sites) >= MASKING_SITES_MIN and not self.is_uninformative(frame)
            if has_site and not plan.per_site_rules and is_pooled:
                counts = {cells: each for cells, each in counts.items() if not cells.is_joint}
            self._check_counts(counts, frame.rows, {})

    def explain_veto(self, rule: str) -> str:
        if rule == Rule.DOMAIN:
            return self._explain_domain()
        if rule == Rule.WEIGHTS:
            return (
                "The fit would rest on fewer than 3 of a site's rows. A term may separate the outcomes, or a column "
                "may have extreme values. Remove such a term, or use log() or sqrt() of a skewed column."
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
    def _valid_rows(self, frame: Frame) -> list[NDArray[np.bool_]]:
        """The rows that meet each of the `_requirements`."""

    @abstractmethod
    def _requirements(self) -> list[str]:
        """What the outcome's values must satisfy."""

    @abstractmethod
    def _totals(self, frame: Frame) -> tuple[float, float]:
        """Two sums over the whole cohort, for the round of counts."""

    def _events(self, frame: Frame) -> NDArray[np.bool_] | None:
        """The rows that count as events in the cell rules."""
        return None

    def _take_census(self) -> Steps[Census]:
        def local(frame: Frame) -> tuple[NDArray[np.intp], tuple[float, float]]:
            sizes = [self._magnitude(frame, variable) for variable in self._numbers]
            return np.concatenate([[frame.rows], *self._count(frame).values(), *sizes]), self._totals(frame)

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
        return Census(int(rows), design, exponents, tuple(totals.reals.tolist()))

    def _describe(self, design: Design, fit: Fit, dispersion: float = 1.0, exponent: int = 0) -> Result:
        """The keys that both results have. The outcome was divided by 2 to the `exponent`."""

        def unscaled(values: Array | None, at: int) -> float | None:
            if values is None or not fit.kept[at]:
                return None
            return math.ldexp(values[at], exponent - design.exponent(design.columns[at]))

        errors = None if fit.variances is None else np.sqrt(fit.variances * dispersion)
        return {
            "terms": [
                {"name": column.name, "term": column.term}
                | {"estimate": unscaled(fit.estimates, at), "std_error": unscaled(errors, at)}
                for at, column in enumerate(design.columns)
            ],
            "references": [[label, level] for label, level in design.references.items()],
            "converged": fit.estimates is not None,
            "diverging": list(fit.diverging),
            "iterations": fit.iterations,
        }

    @property
    def _census_size(self) -> Size:
        return Size(1 + sum(cells.size(self.analysis) for cells in self._cells) + 2 * len(self._numbers), _TOTALS)

    def _count(self, frame: Frame) -> dict[Cells, NDArray[np.intp]]:
        events = self._events(frame)
        return {cells: cells.count(self.analysis, frame, events) for cells in self._cells}

    def _magnitude(self, frame: Frame, variable: Variable) -> tuple[int, int]:
        mean = float(np.abs(base_values(self.analysis, variable, frame)).sum()) / max(frame.rows, 1)
        return (1, _EXPONENT_MAX + max(-_EXPONENT_MAX, min(math.frexp(mean)[1], _EXPONENT_MAX))) if mean else (0, 0)

    def _check_counts(self, counts: dict[Cells, NDArray[np.intp]], rows: int, exponents: dict[Variable, int]) -> Design:
        analysis = self.analysis
        for cells, table in counts.items():
            least = min(analysis.k, JOINT_ROWS_MIN) if cells.is_joint else analysis.k
            if (is_rare := is_small(table, least)).any():
                message = cells.problem.replace(" FEW ", f" fewer than {least} ")
                if rare := cells.rare_levels(analysis, is_rare):
                    message += f" To exclude the rare level, {exclusion(analysis, cells.factors[0], rare)}."
                raise Blocked(Rule.CELL_SIZE, message)
        factors = [variable.column for variable in self._model.variables if is_factor(analysis.plan, variable)]
        present = {name: np.flatnonzero(counts[Cells((name,))]).tolist() for name in factors}
        design = Design(analysis, self._model, present, exponents)
        if analysis.is_protected and len(design.columns) > PARAMETERS_PER_ROW_MAX * rows:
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
        return self._requirements() + [
            f"{variable.label} needs {variable.column} {'> 0' if variable.transform == 'log' else '>= 0'}"
            for variable in self._partial
        ]

    def _explain_domain(self) -> str:
        """A veto cannot say which requirement failed, so this lists them, the likeliest first."""
        model, needs, entry = self._model, self._needs(), ""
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

    def _count_invalid(self, valid: list[NDArray[np.bool_]]) -> str:
        """Only for the user's own file: it has counts below k."""
        failed = [
            f"{need}, which fails in {np.count_nonzero(~rows):,} of {rows.size:,} rows"
            for need, rows in zip(self._needs(), valid, strict=True)
            if not rows.all()
        ]
        return (
            f"The model is undefined for some rows: {'; '.join(failed)}. No row is dropped silently."
            f"{_zeros_advice(failed)} Correct or remove those rows, or declare a code with --missing COLUMN=CODE."
        )


def _zeros_advice(needs: list[str]) -> str:
    return " If zeros are real, use sqrt() instead of log()." if any(n.startswith("log(") for n in needs) else ""
