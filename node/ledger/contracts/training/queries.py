"""Queries: the exact jobs of a study. The `studies` contract decides who may ask, and opens them here.

A query accepts only the data with which its study was approved. It is in none of the lists of training jobs.
"""

from dataclasses import replace

from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.exact import exact_options, propose_exact
from node.ledger.contracts.training.exact_types import (
    OPEN_QUERIES_MAX,
    SIGNED_KEYS_SINCE,
    EndQuery,
    OpenQueries,
    OpenQuery,
    QueryApprovals,
)
from node.ledger.contracts.training.jobs import load_job
from node.ledger.contracts.training.open_round import awaited
from node.ledger.contracts.training.options import NamedTerms, named_terms
from node.ledger.contracts.training.query_charges import QueryCost, charge_query
from node.ledger.contracts.training.state_keys import asked_key, job_key, named_terms_key, query_key
from node.ledger.contracts.training.store import asked_by, emit, forget_query, job
from node.ledger.contracts.training.types import Approval, JobState, JobTerms

END_STEPS = 1_000
"""Steps charged for each query that ends with its study."""


def open_query(
    context: Context, study: Digest, terms: JobTerms, approvals: tuple[Approval, ...], cost: QueryCost | None
) -> None:
    """Propose a query for the caller. `approvals` are those of the owners, who are its participants."""
    id_, earlier = context.transaction, asked_by(context, context.org)
    if len(earlier) >= OPEN_QUERIES_MAX:
        raise Rejected("too-many-queries", f"You have {OPEN_QUERIES_MAX} open queries. Wait for one, or cancel one.")
    privacy = () if cost is None else (cost.cost, cost.unit)
    signed_keys = context.protocol >= SIGNED_KEYS_SINCE
    options = exact_options(len(terms.participants), study, *privacy, signed_keys=signed_keys)
    context.store(query_key(id_), QueryApprovals(approvals))
    context.store(named_terms_key(id_), NamedTerms(named_terms(options)))
    context.store(asked_key(context.org), OpenQueries((*earlier, OpenQuery(id_, study))))
    propose_exact(context, terms, options)
    if cost is not None:
        charge_query(context, cost, approvals)


def end_query(context: Context, call: EndQuery) -> None:
    """End an open query: as its analyst at any time, or as a participant once it has waited too long."""
    proposed, record = load_job(context, call.job)
    query = job(context, call.job)
    if query is None or query.study is None:
        raise Rejected("not-query", "this job is not a query; withdraw, stop or leave it instead")
    if context.org not in (proposed.proposer, *proposed.terms.participants):
        raise Rejected("not-participant", "only a query's analyst and data owners can end it")
    if query.expires_ms is None:
        raise Rejected("wrong-state", f"the query is {record.state.name.lower()}, so there is nothing to end")
    if context.time_ms >= query.expires_ms:
        approved = {approval.org for approval in record.approvals}
        unapproved = [org for org in proposed.terms.participants if org not in approved]
        silent = unapproved if query.current is None else awaited(query.current)
        waited_for = ", ".join(silent)
        if query.chained and query.training_round and len(silent) == len(proposed.terms.participants) > 1:
            # The ledger doesn't see who holds up the sums between two checkpoints.
            waited_for = "the owners' sums"
        _end(context, call.job, JobState.FAILED, f"waited ten minutes for {waited_for}")
    elif context.org == proposed.proposer:
        _end(context, call.job, JobState.WITHDRAWN, "cancelled by its analyst")
    else:
        raise Rejected("too-early", "the query has waited less than ten minutes; to end it now, refuse or leave it")


def end_queries(context: Context, study: Digest, analysts: tuple[OrgId, ...], reason: str) -> None:
    """Fail the open queries of a study that has ended."""
    ids = [query.job for org in analysts for query in asked_by(context, org) if query.study == study]
    context.frame.budget.spend(context.org, END_STEPS * len(ids))
    for id_ in ids:
        _end(context, id_, JobState.FAILED, reason)


def _end(context: Context, id_: Digest, state: JobState, reason: str) -> None:
    _, record = load_job(context, id_)
    emit(context, state.name.lower(), id_, record.training_round, reason)
    forget_query(context, id_)
    context.store(job_key(id_), replace(record, state=state, reason=reason))
