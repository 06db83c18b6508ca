"""The first round of a query in an exact study: it counts the rows that are used, and the others by reason.

No other sum follows unless the query has k pooled rows.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np

from node.analytics.errors import Blocked, InconsistentSumsError, Rule
from node.analytics.spec.conditions import parse_condition
from node.analytics.spec.derived import with_dependents
from node.analytics.spec.exclusions import DROPPED, UNINFORMATIVE, Exclusion, filters
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.validation import Validate
from node.analytics.sums.dependence import Dependence
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Sum, Totals

_HEAD: Final = 3
"""The sites with rows, the rows, and the excluded rows."""
_ADVICE: Final = "Use fewer conditions, or omit the columns with many missing values."


@dataclass(frozen=True, slots=True)
class Census:
    """The round, and the keys that it adds to a result."""

    analysis: Analysis

    @property
    def step(self) -> Sum:
        """As in a veto round, its first count is that of the sites with rows."""
        reasons, sites = self._reasons, len(self.analysis.sites)
        # An egress policy that forbids results by site also keeps the sites without rows anonymous.
        names_sites = self.analysis.safeguards.sites_min == 1
        dependence = Dependence.of(self.analysis)

        def local(frame: Frame) -> tuple[list[int], tuple[()]]:
            own = np.isin(np.arange(sites), frame.codes.get(SITE, ())[:1]) & names_sites
            excluded = (frame.exclusions.get(reason, 0) for reason in reasons)
            return [frame.rows > 0, frame.rows, frame.excluded, *excluded, *own, *dependence.local(frame)], ()

        size = Size(counts=_HEAD + len(reasons) + sites + dependence.size, flags=2)
        return Sum(size, local, lambda frame: [frame.has_dropped, frame.is_uninformative])

    def read(self, totals: Totals) -> Result:
        """Raises `Blocked` if there are too few rows."""
        analysis, k = self.analysis, self.analysis.k
        ends = np.cumsum([_HEAD, len(self._reasons), len(analysis.sites)])
        head, by_reason, by_site, dependent = np.split(totals.counts, ends)
        sites, rows, excluded = head.tolist()
        if not min(rows, 1) <= sites <= min(rows, len(analysis.sites)) or by_reason.sum() > excluded:
            raise InconsistentSumsError
        if rows < k:
            advice = "Train on more rows." if isinstance(analysis.query, Validate) else _ADVICE
            raise Blocked(Rule.COHORT_SIZE, f"All sites together have fewer than {k} rows for this query. {advice}")
        exclusions, hidden = [], 0
        for (reason, subject), count in zip(self._reasons, by_reason.tolist(), strict=True):
            is_hidden = count < analysis.printed_min and reason != "missing"
            hidden += count * is_hidden
            if count:
                exclusions.append({"reason": reason, "subject": subject, "rows": None if is_hidden else count})
        asked = set(analysis.sites)
        for each in map(parse_condition, analysis.query.where):
            if each.column == SITE:
                asked = asked & {*each.values} if each.operator == "in" else asked - {*each.values}
        empty = [name for name, has_rows in zip(analysis.sites, by_site, strict=True) if name in asked and not has_rows]
        plan = analysis.plan
        names = with_dependents(plan, plan.open_columns).difference(analysis.query.computed_columns)
        opened = {
            name: analysis.levels(name)
            for name in plan.columns
            if name in names and name in analysis.query.columns and not analysis.is_numeric(name)
        }
        return {
            # A saved page has only the plan as it was proposed.
            **({"open_levels": opened} if opened else {}),
            "rows": rows,
            # The total would give away the hidden counts.
            "excluded": None if 0 < hidden < k or 0 < excluded - by_reason.sum() < k else excluded,
            "trimmed": False,
            "dropped": bool(totals.flags[0]),
            "uninformative": bool(totals.flags[1]),
            "exclusions": exclusions,
            "has_empty_site": sites < len(asked),
            "empty_sites": empty if by_site.sum() == sites else [],
            **Dependence.of(analysis).read(dependent, rows, sites, analysis.printed_min),
        }

    @property
    def _reasons(self) -> list[Exclusion]:
        plan, query = self.analysis.plan, self.analysis.query
        return [] if isinstance(query, Validate) else [DROPPED, *filters(plan, query), UNINFORMATIVE]
