"""The methods that make, grant, refuse, revoke and cancel requests."""

from dataclasses import replace

from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.permissions import (
    agreement_terms,
    basis_of,
    owner_of,
    refusal_of_agreement,
    terms_of,
)
from node.ledger.contracts.access.rule_decisions import ruling
from node.ledger.contracts.access.terms import TERMS_SINCE, GrantTerms, grantable
from node.ledger.contracts.access.types import (
    Ask,
    AskSeveral,
    Cancel,
    Grant,
    GrantAgreed,
    GrantOnTerms,
    Refuse,
    Request,
    Revoke,
    State,
)
from node.ledger.contracts.access.validation import require_new, validate_agreed, validate_request, validate_terms
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import BAD_PAYLOAD, Context, Rejected, require_reason
from node.ledger.contracts.rules import Decision, Outcome

_OUTSIDE_AGREEMENT = "the rule allows it, but it is outside the parties' agreements, so a person must decide."
_WITHOUT_REQUEST = "Granted under the agreement, without a request."


def request(context: Context, call: Ask) -> None:
    """Request access to a data set. The owner's access rules decide it; without rules, it awaits manual approval."""
    validate_request(context, call)
    decision = _within_agreements(context, call, _strictest_ruling(context, call))
    if decision is not None and decision.outcome is Outcome.ERROR:
        raise Rejected(decision.code, decision.sentence)
    if decision is None or decision.outcome is Outcome.ASK:
        require_new(context, call)
    record = Request(
        data=call.data,
        requester=context.org,
        purpose=call.purpose,
        operation=call.operation,
        agreement=call.agreement,
        words=call.words,
        asked_ms=context.time_ms,
        state=State.WAITING,
        changed_ms=context.time_ms,
        why="",
        rule_line=0,
    )
    _open(context, record)
    if isinstance(call, AskSeveral):
        context.put(store.asked_key(context.transaction), encode(call.also, tuple[Operation, ...]))
    if decision is not None and decision.outcome is Outcome.ALLOW and context.protocol >= TERMS_SINCE:
        context.store(store.terms_key(context.transaction), _ruled_terms(context, call))
    store.emit(context, "requested", basis_of(context.transaction, record), words=call.purpose)
    if decision is not None and decision.outcome is Outcome.ASK:
        referred = replace(record, why=decision.sentence, rule_line=decision.line)
        context.store(store.request_key(context.transaction), referred)
    elif decision is not None:
        state = State.GRANTED if decision.outcome is Outcome.ALLOW else State.REFUSED
        _settle(context, context.transaction, record, state, decision.sentence, decision.line)


def grant(context: Context, call: Grant) -> None:
    """Grant a request, as it was made or on the owner's terms."""
    lists_columns = isinstance(call, GrantOnTerms) and call.granted.columns is not None
    if lists_columns and context.protocol < agreements.RECIPIENTS_SINCE:
        # The receipt of earlier releases, which cannot decode the call.
        raise Rejected("bad-payload", BAD_PAYLOAD)
    record = _load_as_owner(context, call.request, State.WAITING)
    if isinstance(call, GrantOnTerms):
        validate_terms(context.ledger, call.request, record, call.granted, time_ms=context.time_ms)
        context.store(store.terms_key(call.request), call.granted)
    elif refusal := refusal_of_agreement(context.ledger, record.agreement, time_ms=context.time_ms):
        raise Rejected(*refusal)
    if record.requester not in context.members.keys:
        raise Rejected("not-member", "Who asked is no longer a member of this network; refuse the request.")
    _settle(context, call.request, record, State.GRANTED)


def grant_agreed(context: Context, call: GrantAgreed) -> None:
    """Grant what an agreement lists. It is stored as a granted request, so it is used and ended like one."""
    validate_agreed(context, call)
    record = Request(
        data=call.data,
        requester=call.recipient,
        purpose=call.purpose,
        operation=call.granted.operations[0],
        agreement=call.granted.agreement,
        words="",
        asked_ms=context.time_ms,
        state=State.WAITING,
        changed_ms=context.time_ms,
        why="",
        rule_line=0,
    )
    _open(context, record)
    context.store(store.terms_key(context.transaction), call.granted)
    _settle(context, context.transaction, record, State.GRANTED, _WITHOUT_REQUEST)


def refuse(context: Context, call: Refuse) -> None:
    """Refuse a pending request, as the data set's owner."""
    record = _load_as_owner(context, call.request, State.WAITING)
    require_reason(call.why)
    _settle(context, call.request, record, State.REFUSED, call.why)


def revoke(context: Context, call: Revoke) -> None:
    """Revoke a grant. From this block on, no member serves data under it."""
    record = _load_as_owner(context, call.request, State.GRANTED)
    require_reason(call.why)
    _settle(context, call.request, record, State.REVOKED, call.why)


def cancel(context: Context, call: Cancel) -> None:
    """Cancel the caller's own request, even if it was granted."""
    record = _load_request(context, call.request)
    if record.requester != context.org:
        raise Rejected("not-requester", f"Only {record.requester}, who made the request, cancels it.")
    _require_state(record, State.WAITING, State.GRANTED)
    _settle(context, call.request, record, State.CANCELLED)


_STRICTEST_FIRST = (Outcome.ERROR, Outcome.REFUSE, Outcome.ASK, Outcome.ALLOW)
_EVENTS = {
    State.GRANTED: "granted",
    State.REFUSED: "refused",
    State.REVOKED: "revoked",
    State.CANCELLED: "cancelled",
}


def _open(context: Context, record: Request) -> None:
    """Store and list a new request under the transaction's id."""
    id_ = context.transaction
    context.store(store.request_key(id_), record)
    context.put(store.open_key(id_, record), b"")
    for name in ("all", f"by-{record.requester}", f"for-{owner_of(basis_of(id_, record))}"):
        context.enlist(name, id_.hex())


def _settle(context: Context, id_: Digest, record: Request, state: State, why: str = "", rule_line: int = 0) -> None:
    """Store the request's new state.

    After a grant that allows copying the data, the owner's daemon has to encrypt the newest version's key. After
    any decision other than a grant, entries of keys that are due or unfetched are deleted.
    """
    settled = replace(record, state=state, changed_ms=context.time_ms, why=why, rule_line=rule_line)
    context.store(store.request_key(id_), settled)
    if state is State.GRANTED:
        newest = sharing.data_set(context.other(sharing.NAME), record.data)
        assert newest is not None, "data sets are never unregistered"
        terms = terms_of(context.ledger, basis_of(id_, record))
        # A grant without a request may precede signatures, so its key is due only at a fetch.
        is_due = terms.releases_rows and terms.covers(newest.number) and terms.columns is None
        if context.protocol < 2 or is_due:
            context.put(store.due_key(record.data, id_, newest.number), b"")
        store.add_counts(context, record.data, record.requester, grants=1)
    else:
        context.delete(store.open_key(id_, record))
        for version_key in (store.due_key(record.data, id_, 0), store.unfetched_key(record.requester, id_, 0)):
            for key, _ in context.scan(version_key.rpartition("/")[0] + "/"):
                context.delete(key)
    store.emit(context, _EVENTS[state], basis_of(id_, record), words=why, rule_line=rule_line)


def _strictest_ruling(context: Context, call: Ask) -> Decision | None:
    """A rule decides each operation separately, and grants the request only if it allows all."""
    decisions = [ruling(context, replace(call, operation=operation)) for operation in call.operations]
    return min(filter(None, decisions), key=lambda each: _STRICTEST_FIRST.index(each.outcome), default=None)


def _within_agreements(context: Context, call: Ask, decision: Decision | None) -> Decision | None:
    """Refer to a person what the owner's daemon would not let a rule grant."""
    if decision is None or decision.outcome is not Outcome.ALLOW or call.agreement is not None:
        return decision
    if context.protocol < agreements.RECIPIENTS_SINCE:
        return decision
    if not agreements.is_limited(context.other(agreements.NAME), call.data, context.org):
        return decision
    return replace(decision, outcome=Outcome.ASK, words=_OUTSIDE_AGREEMENT)


def _ruled_terms(context: Context, call: Ask) -> GrantTerms:
    """The terms of a request that a rule has allowed. A download includes training if the rule allows that too."""
    operations = grantable(call.operations, agreement_terms(context.ledger, call.agreement))
    if isinstance(call, AskSeveral) and call.is_exact:
        operations = call.operations
    elif operations != call.operations:
        training = ruling(context, replace(call, operation=Operation.TRAIN))
        if training is None or training.outcome is not Outcome.ALLOW:
            operations = call.operations
    newest = sharing.data_set(context.other(sharing.NAME), call.data)
    assert newest is not None, "the request is valid"
    return GrantTerms(operations, agreement=call.agreement, ruled=(newest.number,))


def _load_request(context: Context, id_: Digest) -> Request:
    record = store.request(context, id_)
    if record is None:
        raise Rejected("unknown-request", "No request has this id; list the requests to see theirs.")
    return record


def _load_as_owner(context: Context, id_: Digest, state: State) -> Request:
    """The request. Raises `Rejected` unless the caller owns the data set and the request is in this state."""
    record = _load_request(context, id_)
    if owner_of(basis_of(id_, record)) != context.org:
        raise Rejected("not-owner", "Only the owner of the data set decides on its requests.")
    _require_state(record, state)
    return record


def _require_state(record: Request, *states: State) -> None:
    if record.state not in states:
        wanted = " or ".join(state.name.lower() for state in states)
        raise Rejected("wrong-state", f"The request is {record.state.name.lower()}; it would have to be {wanted}.")
