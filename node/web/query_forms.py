"""The fields of the form for each kind of query.

A kind's fields are those parameters of its Python method that `FIELDS` describes. Their choices come from the plan.
"""

import inspect
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final, Literal

from node.analytics.private.regression.families import PRIVATE_FAMILIES
from node.analytics.spec.descriptive import is_number
from node.analytics.spec.families.catalog import FAMILIES, GUARDED
from node.analytics.spec.kinds import KINDS, PRIVATE_KINDS, load
from node.analytics.spec.plan import SITE, CategoricalColumn, Disclosure, NumericColumn, Plan
from node.api import InvalidArgument
from node.api.queries import Queries
from node.api.shapes import Study
from node.api.study.choice import plan_of
from node.app.text.words import word
from node.base.messages import Message

LEVELS_SHOWN: Final = 4
# The dashboard translates the texts of these tables; each needs an entry in its catalogues.
TITLES: Final = {
    "count": "Count rows",
    "table1": "Table 1",
    "crosstab": "Cross table",
    "histogram": "Histogram",
    "correlation": "Correlation",
    "glm": "Regression",
    "ordinal": "Ordinal regression",
    "mixed": "Mixed model",
    "km": "Kaplan-Meier curves",
    "cox": "Cox model",
}
"""The kinds that have a form. A validation reads a job's rows, and so needs other rights."""
FAMILY_NAMES: Final = {
    "gaussian": "Linear (gaussian)",
    "binomial": "Logistic (binomial)",
    "poisson": "Counts (poisson)",
}
FORMULA_PARTS: Final = {
    "glm": ("outcome", "terms"),
    "ordinal": ("outcome", "terms"),
    "cox": ("time", "event", "terms"),
}
"""The fields from which a formula is written, unless the user writes one."""
_EXACT_KINDS: Final = ("correlation", "ordinal", "mixed")

Choices = Mapping[str, str]
"""What a page shows for each value."""


@dataclass(frozen=True, slots=True)
class Field:
    """A control that sets one argument."""

    label: str
    control: Literal["select", "checkboxes", "checkbox", "text", "lines", "percentage", "count"]
    source: Callable[[Plan], Choices] | None = None
    studies: tuple[Disclosure, ...] = ("guarded", "exact", "private")
    is_advanced: bool = False
    """Whether it is among the further options."""
    is_required: bool = False
    blank: str = ""
    """What a list calls its empty choice."""


def _columns(plan: Plan, fits: Callable[[str], object]) -> dict[str, str]:
    return {name: _column_text(plan, name) for name in plan.columns if plan.is_variable(name) and fits(name)}


def _column_text(plan: Plan, name: str) -> str:
    column = plan.columns[name]
    if isinstance(column, CategoricalColumn) and len(column.levels) <= LEVELS_SHOWN:
        return f"{name} ({', '.join(column.levels)})"
    return name


def _variables(plan: Plan) -> Choices:
    return _columns(plan, lambda _: True)


def _factors(plan: Plan) -> Choices:
    return _columns(plan, lambda name: isinstance(plan.columns[name], CategoricalColumn))


def _groups(plan: Plan) -> Choices:
    return {**_factors(plan), SITE: SITE}


def _terms(plan: Plan) -> Choices:
    return {**_variables(plan), SITE: SITE}


def _numbers(plan: Plan) -> Choices:
    return _columns(plan, lambda name: is_number(plan, name))


def _binned(plan: Plan) -> Choices:
    return _columns(plan, lambda name: getattr(plan.columns[name], "cuts", ()))


def _times(plan: Plan) -> Choices:
    if plan.disclosure == "exact":
        return _columns(plan, lambda name: isinstance(plan.columns[name], NumericColumn))
    return _columns(plan, lambda name: getattr(plan.columns[name], "time_grid", ()))


def _families(plan: Plan) -> Choices:
    permitted = {"guarded": GUARDED, "exact": FAMILIES.values(), "private": PRIVATE_FAMILIES}[plan.disclosure]
    return {name: word(FAMILY_NAMES.get(name, name)) for name, family in FAMILIES.items() if family in permitted}


def _cohorts(plan: Plan) -> Choices:
    """The subgroups come first, because a draft has many cohorts of complete cases."""
    subgroups = {name: f"{name} ({'; '.join(cohort.where)})" for name, cohort in plan.cohorts.items() if cohort.where}
    return subgroups | {name: name for name in plan.cohorts if name not in subgroups}


_UNNOISED: Final[tuple[Disclosure, ...]] = ("guarded", "exact")
FIELDS: Final[Mapping[str, Field]] = {
    "outcome": Field("Outcome column", "select", _variables),
    "row": Field("Rows of the table", "select", _groups),
    "column": Field("Columns of the table", "select", _groups),
    "time": Field("Time to the event or to censoring", "select", _times),
    "event": Field("Status at that time", "select", _factors),
    "event_level": Field("Status that is the event (default: the second of two)", "text"),
    "family": Field("Model", "select", _families, is_required=True),
    "variables": Field("Columns (default: all)", "checkboxes", _variables),
    "terms": Field("Predictors", "checkboxes", _terms),
    "by": Field("Group by", "select", _groups),
    "tests": Field("Compare the groups with tests", "checkbox"),
    "at": Field("Times at which to state the curves, one per line (optional)", "lines"),
    "formula": Field("Or write a formula in R's notation, which replaces the columns above", "text"),
    "cohort": Field("Cohort", "select", _cohorts, blank="All rows that the query can use"),
    "where": Field("Conditions on the rows, one per line, such as age >= 65", "lines", studies=("exact", "private")),
    "spend": Field("Share of the budget to spend, in %", "percentage", studies=("private",), is_required=True),
    "ranges": Field("Add minima and maxima", "checkbox", is_advanced=True),
    "fisher": Field("Use Fisher's exact test", "checkbox", is_advanced=True),
    "competing": Field("Treat the other statuses as competing risks", "checkbox", studies=("exact",), is_advanced=True),
    "robust": Field("Robust standard errors", "checkbox", studies=_UNNOISED, is_advanced=True),
    "anova": Field("Test each predictor as a whole", "checkbox", studies=_UNNOISED, is_advanced=True),
    "auc": Field("Area under the ROC curve", "checkbox", is_advanced=True),
    "ph_test": Field("Test the proportional hazards", "checkbox", is_advanced=True),
    "concordance": Field("Harrell's C", "checkbox", is_advanced=True),
    "meta_analysis": Field("Also fit the model at each site", "checkbox", studies=_UNNOISED, is_advanced=True),
    "ref": Field("Reference levels, one per line, as COLUMN=LEVEL", "lines", is_advanced=True),
    "weights": Field("Weight of each row", "select", _numbers, studies=("exact",), is_advanced=True),
    "contrasts": Field("Contrasts, one per line, such as 10 * age", "lines", studies=("exact",), is_advanced=True),
    "impute": Field("Number of imputations of missing values", "count", studies=("exact",), is_advanced=True),
    "again": Field("Pay for new noise if this was asked before", "checkbox", studies=("private",), is_advanced=True),
}
"""By argument, in the order of the form."""
OWN_FIELDS: Final[Mapping[tuple[str, str], Field]] = {
    ("histogram", "column"): Field("Column", "select", _binned),
    ("correlation", "variables"): Field("Columns (default: all)", "checkboxes", _numbers),
    ("ordinal", "outcome"): Field("Outcome column", "select", _factors),
    ("mixed", "formula"): Field("Formula, such as score ~ time + (1 | id)", "text"),
    ("mixed", "family"): Field(
        "Model", "select", lambda plan: {name: _families(plan)[name] for name in ("gaussian", "binomial", "poisson")}
    ),
    # A Cox model is always stratified by site.
    ("cox", "terms"): Field("Predictors", "checkboxes", _variables),
}
"""The arguments that mean something else in one kind."""


def kinds_of(plan: Plan) -> dict[str, str]:
    """The title of each kind that a study with this plan can answer."""
    if plan.disclosure == "private":
        return {kind: title for kind, title in TITLES.items() if kind in PRIVATE_KINDS}
    return {kind: title for kind, title in TITLES.items() if plan.disclosure == "exact" or kind not in _EXACT_KINDS}


def with_useful_cohorts(study: Study) -> Plan:
    """The study's plan without the cohorts that are known to select all rows. A draft has one for each column."""
    plan = plan_of(study)
    if plan.disclosure == "private":
        return plan  # Its owners don't publish which columns have missing values.
    incomplete = {name for site in study["sites"].values() for name in site["incomplete"]}
    useful = {name: one for name, one in plan.cohorts.items() if one.where or incomplete.intersection(one.complete)}
    return plan.model_copy(update={"cohorts": useful})


def fields_of(kind: str, plan: Plan) -> list[tuple[str, Field, Choices]]:
    """Each argument that the form offers, with its field and its choices."""
    parameters = inspect.signature(getattr(Queries, kind)).parameters
    parts = FORMULA_PARTS.get(kind, ())
    required = {name for name, parameter in parameters.items() if parameter.default is parameter.empty}
    if parts:
        required.remove("formula")
    unavailable = () if plan.disclosure == "exact" else load(KINDS[kind].model).exact_fields
    fields = []
    for name, common in FIELDS.items():
        field = OWN_FIELDS.get((kind, name), common)
        if name in (*parameters, *parts) and name not in unavailable and plan.disclosure in field.studies:
            choices = {} if field.source is None else field.source(plan)
            fields.append((name, replace(field, is_required=field.is_required or name in required), choices))
    return fields


def check_entries(kind: str, plan: Plan, entries: Collection[str]) -> None:
    """Raise `InvalidArgument` unless these arguments are the form's, and include its required ones."""
    fields = {name: field for name, field, _ in fields_of(kind, plan)}
    for name in entries:
        if name not in fields:
            raise InvalidArgument(Message.of("The form has no field “{field}”. Reload its page.", field=name))
    for name, field in fields.items():
        if field.is_required and name not in entries:
            raise InvalidArgument(Message.of("The field “{field}” is empty. Fill it in.", field=word(field.label)))
