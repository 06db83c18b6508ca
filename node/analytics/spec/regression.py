"""Regression queries. The analyst's client parses the formula into terms, which every member validates."""

import re
from abc import abstractmethod
from typing import Annotated, Final, Literal, TypeAlias

from pydantic import AfterValidator, Field

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.expressions.syntax import CHARACTERS_MAX
from node.analytics.spec.fields import Name, Strict, safe_text
from node.analytics.spec.names import quote as quote
from node.analytics.spec.plan import LEVELS_MAX, SITE

TERMS_MAX: Final = 200
DEGREE_MAX: Final = 3
EXPRESSIONS_MAX: Final = 32
KNOTS_MAX: Final = 20
STRATA_COLUMNS_MAX: Final = 3
CONTRASTS_MAX: Final = 50
CONTRAST_CHARACTERS_MAX: Final = 500

Family: TypeAlias = Literal["gaussian", "binomial", "poisson"]
Ties: TypeAlias = Literal["efron", "breslow"]
Transform: TypeAlias = Literal["none", "log", "sqrt", "square", "cube", "factor", "expression", "spline"]

_LABELS: Final = {
    "none": "{}",
    "log": "log({})",
    "sqrt": "sqrt({})",
    "square": "I({}^2)",
    "cube": "I({}^3)",
    "factor": "factor({})",
}
_LITERAL: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?|TRUE|FALSE")


def comparison(column: str, level: str | None) -> str:
    """An outcome as R writes it: `status == 2`, `status == "dead"`, or without a level the plain column."""
    if level is None:
        return quote(column)
    mark = "" if _LITERAL.fullmatch(level) else "'" if '"' in level else '"'
    return f"{quote(column)} == {mark}{level}{mark}"


_Label: TypeAlias = Annotated[str, Field(min_length=1, max_length=CHARACTERS_MAX), AfterValidator(safe_text)]
_Levels: TypeAlias = Annotated[tuple[Name, ...], Field(max_length=LEVELS_MAX)]


class Variable(Strict):
    """A column, a function of one, or one of the model's `expressions`."""

    column: _Label
    transform: Transform = "none"
    knots: tuple[float, ...] = Field(default=(), max_length=KNOTS_MAX + 2)
    """A spline's knots, from one boundary knot to the other."""

    @property
    def is_computed(self) -> bool:
        return self.transform in ("expression", "spline")

    @property
    def label(self) -> str:
        """R's name, such as `log(age)`."""
        return self.column if self.is_computed else _LABELS[self.transform].format(quote(self.column))

    @property
    def power(self) -> int:
        """What the variable adds to a term's degree."""
        return {"square": 2, "cube": 3}.get(self.transform, 1)


Term: TypeAlias = Annotated[tuple[Variable, ...], Field(min_length=1, max_length=DEGREE_MAX)]
"""A main effect, or an interaction of several variables."""


def term_label(term: Term) -> str:
    """R's name, such as `age:sex`."""
    return ":".join(variable.label for variable in term)


_Contrast: TypeAlias = Annotated[str, Field(max_length=CONTRAST_CHARACTERS_MAX), AfterValidator(safe_text)]


class Regression(BaseQuery):
    """What all models have in common."""

    terms: tuple[Term, ...] = Field(default=(), max_length=TERMS_MAX)
    """In R's order: main effects first."""
    references: dict[Name, Name] = Field(default_factory=dict, max_length=TERMS_MAX)
    """Reference levels other than the first."""
    event_level: Name | None = None
    """The level in an outcome such as `status == 2`. All other levels count as 0, or as censored."""
    robust: bool = False
    """Whether to ask for sandwich standard errors. Clusters, `ipw` and a Cox model's fractional weights imply them."""
    cluster: Name | None = None
    """The column in `cluster(column)`. A site's rows with the same value are not independent."""
    weights: Name | None = None
    """The column with each row's weight."""
    ipw: "Glm | None" = None
    """A logistic model of the treatment, whose inverse probabilities weight the rows."""
    contrasts: tuple[_Contrast, ...] = Field(default=(), max_length=CONTRASTS_MAX)
    """Linear combinations of coefficients, such as `armb - armc`."""
    anova: bool = False
    """Whether to test each term as a whole."""
    meta_analysis: bool = False
    """Whether to fit the model at each site too, and pool those estimates."""

    @property
    def is_robust(self) -> bool:
        """Whether the standard errors are sandwich estimates, whatever the weights are."""
        return self.robust or self.cluster is not None or self.ipw is not None

    expressions: dict[_Label, _Levels] = Field(default_factory=dict, max_length=EXPRESSIONS_MAX)
    """The names in this query that are expressions, such as `I(age/10)`, each with the levels that it has."""

    @property
    def computed_columns(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self.expressions, *(() if self.ipw is None else self.ipw.expressions))))

    def _unquoted(self, formula: str) -> str:
        for text in self.expressions:
            formula = formula.replace(quote(text), text)
        return formula

    @property
    def weighting_columns(self) -> tuple[str, ...]:
        """The columns of the clusters and the weights."""
        propensity = () if self.ipw is None else self.ipw.columns
        return (*filter(None, (self.cluster, self.weights)), *propensity)

    def _with_options(self, columns: tuple[str, ...]) -> tuple[str, ...]:
        """A meta-analysis describes each site, so the rules on `site` apply to it."""
        return tuple(dict.fromkeys((*columns, *self.weighting_columns, *[SITE] * self.meta_analysis)))

    @property
    def _cluster_terms(self) -> list[str]:
        return [] if self.cluster is None else [f"cluster({quote(self.cluster)})"]

    @property
    def outcome(self) -> str:
        """The response, or the event of a Cox model."""
        return self.outcome_columns[-1]

    @property
    def event_column(self) -> str:
        return self.outcome

    @property
    def variables(self) -> tuple[Variable, ...]:
        """The distinct variables of the terms."""
        return tuple(dict.fromkeys(variable for term in self.terms for variable in term))

    @property
    @abstractmethod
    def outcome_columns(self) -> tuple[str, ...]:
        """The columns on the left of the formula."""

    @property
    @abstractmethod
    def formula(self) -> str:
        """The model in R's notation, with its terms expanded."""


class Glm(Regression):
    """A generalized linear model with the canonical link."""

    kind: Literal["glm"] = "glm"
    family: Family = "gaussian"
    response: Variable
    intercept: bool = True
    exposure: _Label | None = None
    """The column in `offset(log(column))`."""

    @property
    def outcome_columns(self) -> tuple[str, ...]:
        return (self.response.column,)

    @property
    def columns(self) -> tuple[str, ...]:
        exposure = () if self.exposure is None else (self.exposure,)
        own = (self.response.column, *(each.column for each in self.variables), *exposure)
        return self._with_options(own)

    @property
    def formula(self) -> str:
        parts = [*([] if self.intercept else ["0"]), *map(term_label, self.terms)]
        offset = [] if self.exposure is None else [f"offset(log({quote(self.exposure)}))"]
        left = self.response.label if self.event_level is None else f"I({comparison(self.outcome, self.event_level)})"
        return self._unquoted(f"{left} ~ {' + '.join(parts + offset + self._cluster_terms) or '1'}")


class Cox(Regression):
    """A Cox proportional hazards model, stratified by site."""

    kind: Literal["cox"] = "cox"
    start: _Label | None = None
    """The time of entry. A row is at risk after it."""
    time: _Label
    event: _Label
    strata: tuple[_Label, ...] = Field(default=(), max_length=STRATA_COLUMNS_MAX)
    """Columns that divide each site into further strata."""
    ties: Ties = "efron"
    ph_test: bool = False
    """Whether to test the assumption of proportional hazards."""

    @property
    def outcome_columns(self) -> tuple[str, ...]:
        return (self.time, self.event) if self.start is None else (self.start, self.time, self.event)

    @property
    def columns(self) -> tuple[str, ...]:
        own = (*self.outcome_columns, *(each.column for each in self.variables), *self.strata)
        return self._with_options(own)

    @property
    def formula(self) -> str:
        strata = f"strata({', '.join(['site', *map(quote, self.strata)])})"
        right = " + ".join([*map(term_label, self.terms), strata, *self._cluster_terms])
        times = ", ".join(map(quote, self.outcome_columns[:-1]))
        return self._unquoted(f"Surv({times}, {comparison(self.event, self.event_level)}) ~ {right}")
