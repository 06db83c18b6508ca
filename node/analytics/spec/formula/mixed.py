"""Turns a formula with terms such as `(1 + time | id)` into a query, and validates that query."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.spec.families.catalog import BINOMIAL, GAUSSIAN, POISSON
from node.analytics.spec.formula.checks import check_model, check_specifics, check_terms
from node.analytics.spec.formula.levels import is_factor
from node.analytics.spec.formula.models import glm_query
from node.analytics.spec.mixed import Mixed, RandomEffects
from node.analytics.spec.plan import SITE, Plan
from node.analytics.spec.regression import Glm
from node.base.messages import Message

_NAME: Final = r"`(?:[^`\\]|\\.)+`|[\w.]+"
_TOKEN: Final = re.compile(rf"""{_NAME}|"[^"]*"|'[^']*'|\|\|?|\S""")
_GROUP: Final = re.compile(rf"\s*({_NAME})\s*(?:([:/])\s*({_NAME})\s*)?")
_CROSSED: Final = (
    "A model can have random effects of site, and of one column within sites, but not of {groups}. The likelihood "
    "must be a sum over independent groups, which crossed effects don't have, and deeper nesting is not supported. "
    "Keep one grouping column, and add the other as a fixed effect."
)


@dataclass(frozen=True, slots=True)
class RandomTerm:
    """The parts of `(effects | group)`."""

    effects: str
    group: str
    is_uncorrelated: bool
    """Whether it has `||`."""
    is_within_sites: bool
    """Whether the group is `site`, `site:column` or `site/column`."""


@dataclass(frozen=True, slots=True)
class MixedFormula:
    """A formula whose random terms are split off."""

    fixed: str
    outcome: str
    random: tuple[RandomTerm, ...]

    @property
    def flat(self) -> str:
        """A formula without random terms that has all the variables."""
        return " + ".join([self.fixed, *(f"({term.effects})" for term in self.random), "1"])

    @property
    def inner_group(self) -> str | None:
        """The grouping column within sites."""
        return next((term.group for term in self.random if term.group != SITE), None)


def split_formula(formula: str) -> MixedFormula:
    """Raises `AnalyticsError`."""
    tokens = list(_TOKEN.finditer(formula))
    texts = [*(token[0] for token in tokens), ""]
    if "~" not in texts:
        raise AnalyticsError("The formula needs an outcome, as in: score ~ time + (1 | id).")
    tilde = texts.index("~")
    outcome = formula[: tokens[tilde].start()]
    position = tokens[tilde].end()
    fixed = ""
    random: list[RandomTerm] = []
    for opening, bar, closing in _find_random_terms(texts, tilde):
        if texts[opening - 1] not in ("~", "+") or texts[closing + 1] not in ("+", "-", ""):
            raise AnalyticsError("Join random effects to the other terms with +, as in: score ~ time + (1 | id).")
        fixed += formula[position : tokens[opening].start()].rstrip().removesuffix("+").rstrip()
        position = tokens[closing].end()
        effects = formula[tokens[opening].end() : tokens[bar].start()].strip()
        groups, is_within_sites = _parse_groups(formula[tokens[bar].end() : tokens[closing].start()])
        random += [RandomTerm(effects, group, texts[bar] == "||", is_within_sites) for group in groups]
    if not random:
        raise AnalyticsError(
            Message.of("The formula has no random effect. Add one such as (1 | id), or use `{lepton stats glm}`.")
        )
    _check_groups([term.group for term in random])
    fixed = (fixed + formula[position:]).strip() or "1"
    return MixedFormula(f"{outcome}~ {fixed}", outcome, tuple(random))


def mixed_query(
    formula: str, plan: Plan, *, family: str = "gaussian", references: Mapping[str, str] | None = None
) -> Mixed:
    """The query for a formula such as `score ~ time + (1 + time | id)`. Raises `AnalyticsError`."""
    parts = split_formula(formula)
    fixed = glm_query(parts.fixed, plan, family=family)
    flat = glm_query(parts.flat, plan, family=family, references=references)
    random = []
    for term in parts.random:
        model = glm_query(f"{parts.outcome}~ {term.effects}", plan, family=family)
        if model.special_columns or model.cluster is not None:
            raise AnalyticsError("offset() and cluster() cannot be random effects. Move them out of the parentheses.")
        random += _random_effects(term, model)
    fields = dict(flat) | {"kind": "mixed", "terms": fixed.terms, "intercept": fixed.intercept, "random": random}
    fields["within_sites"] = parts.inner_group is not None and all(term.is_within_sites for term in parts.random)
    query = Mixed.model_validate(fields)
    check_model(query, plan)
    return query


@check_specifics.register
def _check_mixed(query: Mixed, plan: Plan) -> None:
    check_specifics.dispatch(Glm)(query, plan)
    _check_groups(list(query.groups))
    for effects in query.random:
        _check_effects(query, effects, plan)
    family = query.distribution
    if family.name not in (GAUSSIAN.name, BINOMIAL.name, POISSON.name):
        raise AnalyticsError(Message.of("A mixed model needs {--family} gaussian, binomial or poisson."))
    if family.is_linear and query.nagq > 1:
        raise AnalyticsError(Message.of("A linear mixed model's likelihood is exact. Remove {--nagq}."))
    if not family.is_linear and (len(query.random) > 1 or query.random[0].terms):
        raise AnalyticsError(
            f"A {query.family} mixed model takes one random intercept, such as (1 | id), and no random slopes. "
            "To adjust for sites as well, add site as a fixed effect."
        )


def _check_effects(query: Mixed, effects: RandomEffects, plan: Plan) -> None:
    check_terms(effects.terms)
    group = effects.group
    if not (effects.intercept or effects.terms):
        label = effects.label(query.group_label(group))
        raise AnalyticsError(f"{label} has no effect. For a random intercept, write (1 | {group}).")
    if group == query.outcome:
        raise AnalyticsError(f"{group} is the outcome, so it cannot define the groups. Choose another column.")
    if any(len(term) == 1 and term[0].column == group and is_factor(plan, term[0]) for term in query.terms):
        raise AnalyticsError(f"{group} has both fixed and random effects, which cannot be told apart. Remove one.")


def _check_groups(groups: list[str]) -> None:
    inner = [name for name in dict.fromkeys(groups) if name != SITE]
    if len(inner) > 1:
        raise AnalyticsError(_CROSSED.format(groups=" and ".join(inner)))


def _random_effects(term: RandomTerm, model: Glm) -> list[RandomEffects]:
    if not term.is_uncorrelated:
        return [RandomEffects(group=term.group, intercept=model.intercept, terms=model.terms)]
    # As in lme4, `||` separates terms, and not the columns of a factor.
    slopes = [RandomEffects(group=term.group, intercept=False, terms=(each,)) for each in model.terms]
    return [RandomEffects(group=term.group), *slopes] if model.intercept else slopes


def _find_random_terms(texts: list[str], tilde: int) -> Iterator[tuple[int, int, int]]:
    """The indices of the parentheses and the bar of each random term. A bar within a call means "or"."""
    depth = opening = bar = 0
    for at in range(tilde + 1, len(texts)):
        text = texts[at]
        depth += (text == "(") - (text == ")")
        if text == "(" and depth == 1:
            opening = at
            bar = 0
        elif text in ("|", "||") and depth == 0:
            raise AnalyticsError("Put each random term in parentheses, as in: score ~ time + (1 | id).")
        elif text in ("|", "||") and depth == 1 and not re.fullmatch(_NAME, texts[opening - 1]):
            bar = bar or at
        elif text == ")" and depth == 0 and bar:
            yield opening, bar, at


def _parse_groups(text: str) -> tuple[list[str], bool]:
    """The grouping columns in `id`, `site:id` or `site/id`, and whether the text says that they lie within sites."""
    match = _GROUP.fullmatch(text)
    if match is None:
        raise AnalyticsError("After the bar, write one column, site, or site/column, as in (1 | id).")
    first, operator, second = match.groups()
    names = [re.sub(r"\\(.)", r"\1", name[1:-1]) if name[0] == "`" else name for name in (first, second) if name]
    _check_groups(names)
    if operator == "/":
        return (list(dict.fromkeys(reversed(names))), True) if names[0] == SITE else (names[:1], False)
    return [next((name for name in names if name != SITE), SITE)], SITE in names
