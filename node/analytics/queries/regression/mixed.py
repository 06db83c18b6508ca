"""Mixed models: the fit without random effects, and from there one round for each step of Newton's method.

A group never spans sites, so every likelihood is a sum over them. No group's own effect enters a sum.
"""

import math
from dataclasses import replace
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array, orthonormalize, triangle_size
from node.analytics.queries.regression.counts import Census
from node.analytics.queries.regression.design import Design
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.generalized_mixed import GeneralizedMixed
from node.analytics.queries.regression.glm import GlmObjective, GlmProcedure
from node.analytics.queries.regression.linear_mixed import Block, Estimates, LinearMixed, further_size
from node.analytics.queries.regression.newton import ITERATIONS_MAX, minimize, sum_sizes
from node.analytics.queries.regression.sampling import cluster_codes
from node.analytics.spec.formula import mixed as _checks  # noqa: F401  # It registers with `check_specifics`.
from node.analytics.spec.logarithm import log
from node.analytics.spec.mixed import EFFECTS_MAX, Mixed
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum

_NO_MAXIMUM: Final = (
    "The mixed model did not converge. The outcome may not vary within groups, or the groups may have too few rows for "
    "these random effects. Remove a random effect."
)


class MixedProcedure(GlmProcedure):
    """Linear models with any random effects, and logistic and Poisson models with a random intercept."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Mixed)
        analysis.require_exact("A mixed model", "the rules of guarded studies count rows, and k rows may be one group")
        super().__init__(analysis)
        self._mixed = query = analysis.query
        self._checks_dispersion = False
        designs = [Design(analysis, query.with_terms_of(effects)) for effects in query.random]
        self._variances_max = sum(triangle_size(len(design.columns)) for design in designs)
        for group, designs_of_group in self._by_group(designs).items():
            if (effects := sum(len(design.columns) for design in designs_of_group)) > EFFECTS_MAX:
                raise AnalyticsError(
                    f"{group} has {effects} random effects, and the limit is {EFFECTS_MAX}. Remove some."
                )

    @property
    def sizes(self) -> tuple[Size, ...]:
        groups = len(self._mixed.groups)
        if self._family.is_linear:
            _, point = sum_sizes(self._variances_max, is_robust=False)
            point = replace(point, reals=point.reals + further_size(self._parameters_max, self._variances_max))
        else:
            _, point = sum_sizes(self._parameters_max + 1, is_robust=False)
        return (*super().sizes, Size(counts=groups, reals=groups * EFFECTS_MAX * EFFECTS_MAX), point)

    @property
    def sums_max(self) -> int:
        return super().sums_max + 1 + ITERATIONS_MAX[False]

    def _fit(self, census: Census) -> Steps[Fitted]:
        query = self._mixed
        groups, blocks = yield from self._describe_groups(census)
        start = yield from super()._fit(census)
        assert isinstance(start.objective, GlmObjective)
        likelihood: LinearMixed | GeneralizedMixed
        if self._family.is_linear:
            likelihood = LinearMixed(start.objective, start.fit, blocks, is_reml=query.is_reml)
        else:
            likelihood = GeneralizedMixed(start.objective, start.fit, query)
        minimum = yield from minimize(likelihood, likelihood.first_point)
        if minimum is None:
            raise AnalyticsError(_NO_MAXIMUM)
        estimates = likelihood.estimates(minimum)
        summary = self._unscaled(start, estimates, blocks)
        k = self.analysis.printed_min
        summary["groups"] = [[name, None if name != SITE and count < k else count] for name, count in groups.items()]
        return Fitted(start.objective, estimates.fit, start.exponent, summary=summary)

    def _summarize(self, census: Census, fitted: Fitted) -> Result:
        return {"events": self._shown_events(census) if self._family.is_binary else None, **fitted.summary}

    def _describe_groups(self, census: Census) -> Steps[tuple[dict[str, int], list[Block]]]:
        """Count the groups, and find a basis for each random term."""
        query = self._mixed
        present = {variable.column: sorted(levels) for variable, levels in census.design.levels.items()}
        designs = [Design(self.analysis, query.with_terms_of(each), present, census.exponents) for each in query.random]
        by_group = self._by_group(designs)
        widths = [sum(len(design.columns) for design in own) for own in by_group.values()]

        def local(frame: Frame) -> tuple[list[int], Array]:
            counts = [int(cluster_codes(frame, group).max(initial=-1)) + 1 for group in by_group]
            matrices = [
                np.vstack([each.matrix(frame, slice(0, frame.rows)) for each in own]) for own in by_group.values()
            ]
            return counts, np.concatenate([(matrix @ matrix.T).ravel() for matrix in matrices])

        ends = np.cumsum(np.square(widths))
        totals = yield Sum(Size(counts=len(by_group), reals=int(ends[-1])), local)
        groups = dict(zip(by_group, totals.counts.tolist(), strict=True))
        grams = {}
        for group, width, products in zip(by_group, widths, np.split(totals.reals, ends[:-1]), strict=True):
            widest = max(len(design.columns) for design in by_group[group])
            self._check_groups(group, groups[group], widest, census.rows)
            grams[group] = products.reshape(width, width) / census.rows
            _basis(grams[group], group)  # Separate terms must not repeat an effect either.
        blocks = []
        for effects, design in zip(query.random, designs, strict=True):
            width = len(design.columns)
            gram = grams[effects.group]
            blocks.append(Block(effects.group, design, _basis(gram[:width, :width], effects.group)))
            grams[effects.group] = gram[width:, width:]
        return groups, blocks

    def _by_group(self, designs: list[Design]) -> dict[str, list[Design]]:
        by_group: dict[str, list[Design]] = {group: [] for group in self._mixed.groups}
        for effects, design in zip(self._mixed.random, designs, strict=True):
            by_group[effects.group].append(design)
        return by_group

    def _check_groups(self, name: str, groups: int, effects: int, rows: int) -> None:
        """lme4 applies the same rules."""
        if groups < 2:
            raise AnalyticsError(f"All rows are in one group of {name}, so it has no variance. Remove its random term.")
        if self._family.is_linear and groups * effects >= rows:
            raise AnalyticsError(
                f"The groups of {name} have as many random effects as there are rows, or more, so the effects cannot "
                "be told from the residuals. Remove a random effect, or choose a column whose groups have more rows."
            )

    def _unscaled(self, start: Fitted, estimates: Estimates, blocks: list[Block]) -> Result:
        """The variances and the likelihood in the columns' own units."""
        random = []
        for block, covariance in zip(blocks, estimates.covariances, strict=True):
            columns = block.design.columns
            shifts = np.array([start.exponent - block.design.exponent(column) for column in columns], np.intp)
            matrix = np.ldexp(covariance, np.add.outer(shifts, shifts)).tolist()
            random.append({"group": block.group, "terms": [column.name for column in columns], "covariance": matrix})
        doublings = start.objective.sampling.rows * start.exponent
        if self._mixed.is_reml:
            doublings -= int(start.shifts[start.fit.kept].sum())
        variance = None if estimates.variance is None else math.ldexp(estimates.variance, 2 * start.exponent)
        return {
            "random": random,
            "residual_variance": variance,
            "singular": bool(estimates.is_singular),
            "log_likelihood": -estimates.deviance / 2 - doublings * log(2),
        }


def _basis(gram: Array, group: str) -> Array:
    root = orthonormalize(gram, np.eye(len(gram)), np.sqrt(np.abs(np.diag(gram))))
    if not root.has_full_rank:
        raise AnalyticsError(
            f"The random effects of {group} are collinear, or one of them is repeated. Remove one. For an independent "
            f"slope, write (1 + x || {group})."
        )
    return root.transform
