"""The operator's documents of studies and queries."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from node.analytics.errors import AnalyticsError, Rule
from node.analytics.queries.registry import procedure_for
from node.analytics.spec.query import Analysis
from node.analytics.spec.recipe import decode_recipe
from node.analytics.spec.survival import KaplanMeier
from node.analytics.sums.state import Answered, read_outcome
from node.analytics.sums.vetoes import explain_veto
from node.app.consent.entries.open_queries import is_awaited, needs_person
from node.app.daemon.studies.charges import limit_of
from node.app.text.keep_until import last_day
from node.base.messages import Message
from node.base.ml.accounting import epsilon_of
from node.base.ports import StateReader
from node.base.types import OrgId
from node.core.permits.status import DataStatus
from node.edge.rpc.study_shapes import QueryResult, QueryState, QuerySummary, StudyPrivacy, StudySite, StudySummary
from node.engine.obsolete import why_obsolete
from node.engine.training.algorithms.statistics import plan_of
from node.ledger.audit.query_record import approved_version
from node.ledger.contracts import membership, privacy, sharing, studies
from node.ledger.contracts.about import texts_of
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import Ending, JobState, JobView, awaited

_STATES: Final[Mapping[JobState, QueryState]] = {
    JobState.PROPOSED: "waiting",
    JobState.PREPARING: "running",
    JobState.TRAINING: "running",
    JobState.DONE: "done",
    JobState.FAILED: "failed",
    JobState.REFUSED: "refused",
    JobState.WITHDRAWN: "cancelled",
}


def study_summary(state: StateReader, study: StudyView, now_ms: int) -> StudySummary:
    """A study without its plan and queries."""
    terms, is_open = study.terms, study.state in (StudyState.PROPOSED, StudyState.ACTIVE)
    is_expired = is_open and study.is_expired(now_ms)
    return {
        "id": study.id.hex(),
        "name": terms.name,
        "purpose": terms.purpose,
        "state": "expired" if is_expired else study.state.name.lower(),
        "reason": study.reason,
        "proposer": study.proposer,
        "proposed_ms": study.proposed_ms,
        "owners": list(terms.owners),
        "analysts": list(terms.analysts),
        "sites": {approval.org: _site(state, approval) for approval in study.approvals},
        "awaited": [] if is_expired else list(study.waiting_for),
        "blocked": _former_members(state, terms) if is_open and not is_expired else [],
        "paused": False,
        "kinds": list(terms.kinds),
        "quota": terms.quota,
        "used": study.asked,
        "expires_ms": terms.expires_ms,
        "amends": None if terms.amends is None else terms.amends.hex(),
        "about": texts_of(study.about),
        "keep_until": last_day(study.about),
        "superseded_by": None if study.successor is None else study.successor.hex(),
        "privacy": _privacy(state, study),
        "is_refresh": study.is_refresh,
        "deferred": [] if is_expired else list(study.deferred),
        "following": False,
    }


def is_paused(study: StudyView, status: Callable[[], DataStatus], now_ms: int) -> bool:
    """Whether an open study waits for this member to accept an opt-out. `status` reads that of its permit's data."""
    is_open = study.state in (StudyState.PROPOSED, StudyState.ACTIVE)
    return is_open and not study.is_expired(now_ms) and status().is_retired


def _former_members(state: StateReader, terms: studies.StudyTerms) -> list[str]:
    book = view(state, membership.NAME)
    former: list[str] = []
    for org in dict.fromkeys((*terms.owners, *terms.analysts)):
        status = membership.status_of(book, org)
        if status is not None and status.state in (membership.State.SUSPENDED, membership.State.REMOVED):
            former.append(org)
    return former


def _site(state: StateReader, approval: studies.Approval) -> StudySite:
    site: StudySite = {
        "rows": approval.rows,
        "incomplete": list(approval.incomplete),
        "data_sets": [used.data for used in approval.used],
        "version": None,
        "version_ms": None,
        "latest_version": None,
        "latest_version_ms": None,
    }
    if (version := approved_version(state, approval)) is not None:
        site["version"], site["version_ms"] = version
        latest = sharing.data_set(view(state, sharing.NAME), approval.used[0].data)
        if latest is not None:
            site["latest_version"], site["latest_version_ms"] = latest.number, latest.registered_ms
    return site


def _privacy(state: StateReader, study: StudyView) -> StudyPrivacy | None:
    """None also if the ledger's limit is not the plan's. No owner approves such a study."""
    try:
        plan = plan_of(study)
    except AnalyticsError:
        return None
    if plan.epsilon is None or study.privacy != limit_of(plan):
        return None
    remaining = studies.remaining(state, study)
    return {
        "epsilon": plan.epsilon,
        "delta": plan.delta,
        "unit": plan.unit,
        "limit": plan.limit,
        "spent": study.spent,
        "epsilon_spent": epsilon_of(study.spent, plan.delta),
        "remaining": remaining,
        "remaining_share": remaining / plan.limit,
        "units": sum(approval.rows for approval in study.approvals),
    }


def plan_fields(study: StudyView) -> dict[str, Any] | None:
    """The plan as JSON; None if it is invalid."""
    try:
        return plan_of(study).model_dump(mode="json")
    except AnalyticsError:
        return None


def query_summary(state: StateReader, study: StudyView, query: JobView, org: OrgId) -> QuerySummary:
    """A query, as the member `org` sees it."""
    fields, rule, advice = None, None, ""
    if study.privacy is None:
        rule = next((left.why for left in query.left_out if left.why in tuple(Rule)), None)
    with suppress(AnalyticsError):
        asked = decode_recipe(query.terms.recipe)
        fields = asked.model_dump(mode="json")
        if rule is not None and plan_of(study).disclosure != "private":
            advice = explain_veto(procedure_for(Analysis(plan_of(study), asked, study.terms.owners)), Rule(rule))
    if query.state is JobState.FAILED and rule is None and (why := why_obsolete(query)) is not None:
        advice = f"{why} Ask again."
    waiting = [other for other in query.terms.participants if is_awaited(query, other)]
    decision = ""
    if needs_person(study, query, org):
        decision = Message.of("The study does not approve {kind} queries automatically.", kind=query.name)
    return {
        "id": query.id.hex(),
        "study": study.id.hex(),
        "analyst": query.proposer,
        "proposed_ms": query.proposed_ms,
        "query": fields,
        "state": "withheld" if query.ending is Ending.WITHHELD else _STATES[query.state],
        "reason": query.reason,
        "stopped_here": False,  # `ConsentReport` sets it from the journal.
        "rule": rule,
        "advice": advice,
        "awaited": list(awaited(query.current) if query.active and query.current is not None else waiting),
        "sites": list(study.terms.owners),
        "masked": query.aggregation.secure,
        "round": query.shown_round,
        "digest": query.model.hex() if query.state is JobState.DONE and query.model is not None else None,
        "decision": decision,
        "cost": query.privacy_cost or 0,
        "refunded": query.privacy_cost is not None and not _is_charged(state, query),
    }


def _is_charged(state: StateReader, query: JobView) -> bool:
    return any(
        privacy.charge_of(state, used.data, query.id, owner.org) for owner in query.expected for used in owner.used
    )


def query_result(study: StudyView, query: JobView, file: bytes) -> QueryResult:
    """A finished query's final state `file`. Raises `AnalyticsError`."""
    outcome = read_outcome(file)
    assert query.model is not None, "a query that is done has a state"
    asked, message = decode_recipe(query.terms.recipe), "" if isinstance(outcome, Answered) else outcome.message
    if isinstance(asked, KaplanMeier) and not isinstance(outcome, Answered) and outcome.rule == Rule.DOMAIN:
        # In query version 1, the stored message suggests commands without shell quoting.
        message = explain_veto(procedure_for(Analysis(plan_of(study), asked, study.terms.owners)), Rule.DOMAIN)
    return {
        "id": query.id.hex(),
        "digest": query.model.hex(),
        "state": file.decode(),
        "result": outcome.result if isinstance(outcome, Answered) else None,
        "rule": None if isinstance(outcome, Answered) else outcome.rule,
        "message": message,
        "plan": plan_of(study).model_dump(mode="json"),
        "query": asked.model_dump(mode="json"),
        "sites": list(study.terms.owners),
        "incomplete": sorted({name for approval in study.approvals for name in approval.incomplete}),
    }
