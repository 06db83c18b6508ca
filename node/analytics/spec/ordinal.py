"""The query for a proportional odds model."""

from typing import Final, Literal

# The inherited field `ipw` names this class, and pydantic looks it up here.
from node.analytics.spec.regression import Glm as Glm
from node.analytics.spec.regression import Regression, Variable, term_label

THRESHOLDS: Final = "(Thresholds)"
"""The term to which the thresholds belong in a result."""


class Ordinal(Regression):
    """logit P(outcome <= level) = the level's threshold - the linear predictor, as in `MASS::polr`."""

    allows_zero_weights = True
    fractional_weights_imply_robust = False
    unused_fields = (
        "event_level",
        "ipw",
        "meta_analysis",
        "meta_method",
        "sequential",
        "impute",
        "auxiliary",
        "removed",
    )

    kind: Literal["ordinal"] = "ordinal"
    response: Variable

    @property
    def outcome_columns(self) -> tuple[str, ...]:
        return (self.response.column,)

    @property
    def responses(self) -> tuple[Variable, ...]:
        return ()

    @property
    def special_columns(self) -> tuple[str, ...]:
        return ()

    @property
    def needs_event(self) -> bool:
        return False

    @property
    def has_intercept(self) -> bool:
        return False

    @property
    def absorbs_constant(self) -> bool:
        return True

    def cluster_correction(self, clusters: int) -> float:
        """The default of R's `sandwich::vcovCL`."""
        return clusters / (clusters - 1)

    @property
    def formula(self) -> str:
        right = " + ".join([*map(term_label, self.terms), *self._cluster_terms]) or "1"
        return self._unquoted(f"{self.response.label} ~ {right}")
