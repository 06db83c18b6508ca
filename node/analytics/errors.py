"""The errors of federated statistics."""

import enum

from node.base.errors import ExplainedError


class AnalyticsError(ExplainedError):
    """A plan, a query, a state or a site's data cannot be used; the message says why, and what to do."""


class Rule(enum.StrEnum):
    """A disclosure rule, or another reason for a site to veto a query. A veto names the rule, but not the site."""

    COHORT_SIZE = "cohort-size"
    COHORT_DIFFERENCE = "cohort-difference"
    MISSING = "missing-values"
    CELL_SIZE = "cell-size"
    PARAMETERS = "parameters-per-row"
    WEIGHTS = "effective-rows"
    DOMAIN = "invalid-values"
    CONTRIBUTORS = "contributors"


class Blocked(AnalyticsError):
    """A disclosure rule stops a query. The message says what to change, and contains no count below k."""

    def __init__(self, rule: Rule, message: str) -> None:
        super().__init__(message)
        self.rule = rule


class InconsistentSumsError(AnalyticsError):
    """No rows can produce these totals, so a participant sent false sums."""
