"""What a member checks before it approves a query. It relies on neither the analyst's client nor other members."""

from node.analytics.errors import AnalyticsError
from node.analytics.spec.query import version_for
from node.analytics.spec.recipe import decode_recipe, recipe_version
from node.analytics.spec.validation import Validate
from node.app.jobs.queries import require_bounded
from node.base.ports import StateReader
from node.base.types import OrgId
from node.engine.training.algorithms.statistics import computation_of
from node.engine.training.short_ids import twin_of
from node.engine.training.validation import validated_job
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import JobState, JobTerms, JobView
from node.ledger.contracts.training.exact import exact_options
from node.ml.ports import LearnerError


def why_invalid(state: StateReader, study: StudyView, query: JobView, now_ms: int) -> str | None:
    """Why nobody may approve the query; None if it is valid. The reason follows from the ledger alone."""
    terms = study.terms
    try:
        computation = computation_of(study, query)
        require_bounded(computation, query.terms.recipe)
        if isinstance(asked := decode_recipe(query.terms.recipe), Validate):
            validated_job(state, asked, terms.owners)
    except (AnalyticsError, LearnerError) as error:
        return str(error)
    kind, orgs = asked.kind, terms.owners
    expected = JobTerms(kind, terms.purpose, orgs, computation.rounds_max, len(orgs), query.terms.recipe, exponent=0)
    privacy = () if study.privacy is None else (asked.cost, study.privacy.unit)
    version = version_for(query.protocol)
    conditions = [
        (
            recipe_version(query.terms.recipe) == version,
            f"The network uses query version {version}. Ask again, with the daemon's release of `lepton`.",
        ),
        (study.state is StudyState.ACTIVE, "The study is not active."),
        (not study.is_expired(now_ms), "The study has expired."),
        (query.proposer in terms.analysts, f"{query.proposer} is not an analyst of the study."),
        (study.asked <= terms.quota, "The study has used its quota."),
        (
            (query.privacy_cost or 0) == asked.cost,
            f"It declares a privacy cost of {query.privacy_cost or 0}, but its recipe spends {asked.cost}.",
        ),
        (
            query.terms == expected and query.options == exact_options(len(orgs), study.id, *privacy),
            f"Its terms are not those of its query, which is named {kind} and has {computation.rounds_max} rounds.",
        ),
        (twin_of(state, query.id) is None, "Its id begins like that of another job. Ask again."),
    ]
    return next((reason for is_met, reason in conditions if not is_met), None)


def is_unlisted(study: StudyView, query: JobView) -> bool:
    """Whether a proposed query needs people to approve it. `why_invalid` compares its name with its kind."""
    return query.state is JobState.PROPOSED and query.name not in study.terms.kinds


def is_awaited(query: JobView, org: OrgId) -> bool:
    """Whether the query waits for this member's approval."""
    has_approved = any(approval.org == org for approval in query.approvals)
    return query.state is JobState.PROPOSED and org in query.terms.participants and not has_approved


def needs_person(study: StudyView, query: JobView, org: OrgId) -> bool:
    """Whether the query waits for this member's operator. Its own does too: the person who asked may not approve."""
    return is_awaited(query, org) and is_unlisted(study, query)
