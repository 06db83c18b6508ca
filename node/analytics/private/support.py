"""The queries and options that a private study rejects, and why."""

from node.analytics.errors import AnalyticsError
from node.analytics.private.regression.families import PRIVATE_FAMILIES
from node.analytics.spec.kinds import KINDS, Unsupported
from node.analytics.spec.query import Query
from node.analytics.spec.regression import Glm
from node.base.messages import Message


def check_kind(kind: str) -> None:
    """Raise `AnalyticsError` if a private study answers no query of this kind."""
    private = KINDS[kind].private
    if isinstance(private, Unsupported):
        raise AnalyticsError(
            Message.error(
                "kind-not-private",
                "A private study cannot run `{kind}`, because {reason}.",
                kind=kind,
                reason=private.reason,
            )
        )


def check_supported(query: Query) -> None:
    """Raise `AnalyticsError` if no private procedure answers the query."""
    check_kind(query.kind)
    if isinstance(query, Glm):
        for is_used, option, reason in _model_options(query):
            if is_used:
                raise AnalyticsError(
                    Message.error(
                        "option-not-private",
                        "A private study cannot use {option}, because {reason}.",
                        option=option,
                        reason=reason,
                    )
                )


def _model_options(query: Glm) -> list[tuple[bool, str, str]]:
    family = query.distribution
    unbounded_rate = "a row's influence on a rate is unbounded. Fit a linear or a logistic model"
    return [
        (family.takes_exposure, Message.remedy("family", family.name) + " or an offset", unbounded_rate),
        (query.exposure is not None, Message.of("{--family poisson} or an offset"), unbounded_rate),
        (
            family not in PRIVATE_FAMILIES,
            Message.remedy("family", family.name),
            "it has no version with noise. Fit a linear or a logistic model",
        ),
        (
            query.cluster is not None,
            "cluster()",
            "a cluster's sum depends on several rows. If the study has a `unit`, standard errors already allow for a "
            "person's rows",
        ),
        (
            query.weights is not None,
            Message.option("--weights"),
            "the noise would have to cover the largest weight. Remove them",
        ),
        (
            query.ipw is not None,
            Message.option("--ipw"),
            "inverse probabilities are unbounded. Adjust for the confounders in the formula",
        ),
        (
            query.meta_analysis,
            Message.option("--meta-analysis"),
            "each site's fit would cost as much as the pooled one. Add `site` to the formula",
        ),
        (query.impute > 0, Message.option("--impute"), "every imputation model would be paid for. Remove it"),
    ]
