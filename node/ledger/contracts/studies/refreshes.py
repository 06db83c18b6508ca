"""Refreshes: amendments with unchanged terms, which ask each owner for the latest version of its data set."""

from dataclasses import dataclass, replace

from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.studies.methods import RECORD_STEPS, propose, propose_described, propose_private
from node.ledger.contracts.studies.store import StudyView, deferral_key, refreshed_key, study, study_key
from node.ledger.contracts.studies.types import (
    PLAN_BYTES_MAX,
    DescribedTerms,
    PrivateTerms,
    Refreshed,
    Study,
    StudyEvent,
    StudyState,
)
from node.ledger.contracts.studies.validation import UNKNOWN_STUDY, why_not_open


@dataclass(frozen=True, slots=True)
class Refresh:
    """`refresh`: propose a study again. The new version's id is the transaction's digest."""

    study: Digest


@dataclass(frozen=True, slots=True)
class Defer:
    """`defer`: an owner's daemon leaves a refresh to its people. The reason stays private."""

    study: Digest


def refresh(context: Context, call: Refresh) -> None:
    """Refresh an active study, or one whose last refresh is pending. It needs the right to amend the study."""
    earlier = _load_open(context, call.study)
    if earlier.state is StudyState.PROPOSED and not earlier.is_refresh:
        raise Rejected("not-approved", "The study is not active yet. Refresh it once all its owners have approved it.")
    refreshed = Refreshed(earlier.added_levels)
    if len(encode(refreshed)) > PLAN_BYTES_MAX:
        raise Rejected("bad-levels", "The study's approvals have added too many levels. Amend the study instead.")
    terms = replace(earlier.terms, amends=call.study)
    if earlier.privacy is not None:
        propose_private(context, PrivateTerms(terms, earlier.privacy, earlier.about))
    elif earlier.about is not None:
        propose_described(context, DescribedTerms(terms, earlier.about))
    else:
        propose(context, terms)
    context.store(refreshed_key(context.transaction), refreshed)


def defer(context: Context, call: Defer) -> None:
    """Say that an owner will not approve a refresh without a person, so that its analyst need not wait."""
    shown = _load_open(context, call.study)
    if not shown.is_refresh or context.org not in shown.waiting_for:
        raise Rejected("not-awaited", "Only a data owner that a refresh waits for can defer it.")
    context.store(deferral_key(call.study, context.org), call)
    context.emit("deferred", encode(StudyEvent(call.study, context.org)))


def _load_open(context: Context, id_: Digest) -> StudyView:
    record = context.load(Study, study_key(id_))
    shown = study(context, id_)
    if record is None or shown is None:
        raise Rejected(*UNKNOWN_STUDY)
    context.frame.budget.spend(context.org, RECORD_STEPS * len(record.terms.owners))
    if refusal := why_not_open(id_, record, time_ms=context.time_ms):
        raise Rejected(*refusal)
    return shown
