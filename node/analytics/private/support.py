"""The queries and options that a private study rejects, and why."""

from node.analytics.errors import AnalyticsError
from node.analytics.private.regression.families import PRIVATE_FAMILIES
from node.analytics.spec.kinds import KINDS, Unsupported
from node.analytics.spec.query import Query
from node.analytics.spec.regression import Glm


def check_kind(kind: str) -> None:
    """Raise `AnalyticsError` if a private study answers no query of this kind."""
    private = KINDS[kind].private
    if isinstance(private, Unsupported):
        raise AnalyticsError(f"A private study cannot run `{kind}`, because {private.reason}.")


def check_supported(query: Query) -> None:
    """Raise `AnalyticsError` if no private procedure answers the query."""
    check_kind(query.kind)
    if isinstance(query, Glm):
        for is_used, option, reason in _model_options(query):
            if is_used:
                raise AnalyticsError(f"A private study cannot use {option}, because {reason}.")


def _model_options(query: Glm) -> list[tuple[bool, str, str]]:
    family = query.distribution
    unbounded_rate = "a row's influence on a rate is unbounded. Fit a linear or a logistic model"
    return [
        (family.takes_exposure, f"--family {family.name} or an offset", unbounded_rate),
        (query.exposure is not None, "--family poisson or an offset", unbounded_rate),
        (
            family not in PRIVATE_FAMILIES,
            f"--family {family.name}",
            "it has no version with noise. Fit a linear or a logistic model",
        ),
        (
            query.cluster is not None,
            "cluster()",
            "a cluster's sum depends on several rows. With --unit, standard errors already allow for a person's rows",
        ),
        (query.weights is not None, "--weights", "the noise would have to cover the largest weight. Remove them"),
        (
            query.ipw is not None,
            "--ipw",
            "inverse probabilities are unbounded. Adjust for the confounders in the formula",
        ),
        (
            query.meta_analysis,
            "--meta-analysis",
            "each site's fit would cost as much as the pooled one. Add `site` to the formula",
        ),
    ]
