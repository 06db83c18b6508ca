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
    try:
        require_bounded(computation_of(study, query), query.terms.recipe)
        if isinstance(asked := decode_recipe(query.terms.recipe), Validate):
            validated_job(state, asked, study.terms.owners)
    except (AnalyticsError, LearnerError) as error:
        return str(error)
    version = version_for(query.protocol)
    conditions = [
        (
            recipe_version(query.terms.recipe) == version,
            f"The network uses query version {version}. Ask again, with the daemon's release of `lepton`.",
        ),
        (study.state is StudyState.ACTIVE, "The study is not active."),
        (not study.is_expired(now_ms), "The study has expired."),
        (study.asked <= study.terms.quota, "The study has used its quota."),
        (twin_of(state, query.id) is None, "Its id begins like that of another job. Ask again."),
    ]
    return next((reason for is_met, reason in conditions if not is_met), None) or why_outside_study(study, query)


def why_outside_study(study: StudyView, query: JobView) -> str | None:
    """Why a query's analyst, name, owners, masks or cost don't follow from its study and recipe; None if they do."""
    try:
        computation, asked = computation_of(study, query), decode_recipe(query.terms.recipe)
    except AnalyticsError as error:
        return str(error)
    if query.proposer not in study.terms.analysts:
        return f"{query.proposer} is not an analyst of the study."
    if (query.privacy_cost or 0) != asked.cost:
        return f"It declares a privacy cost of {query.privacy_cost or 0}, but its recipe spends {asked.cost}."
    orgs, rounds = study.terms.owners, computation.rounds_max
    expected = JobTerms(asked.kind, study.terms.purpose, orgs, rounds, len(orgs), query.terms.recipe, exponent=0)
    privacy = () if study.privacy is None else (asked.cost, study.privacy.unit)
    # The permit decides whether a query may lack signed keys.
    options = exact_options(len(orgs), study.id, *privacy, signed_keys=query.options.signed_keys)
    if query.terms != expected or query.options != options:
        return f"Its terms are not those of its query, which is named {asked.kind} and has {rounds} rounds."
    return None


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
