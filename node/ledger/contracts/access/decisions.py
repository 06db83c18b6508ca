"""The methods that make, grant, refuse, revoke and cancel requests."""

from dataclasses import replace

from node.base.types import Digest
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.permissions import basis_of, owner_of, refusal_of_agreement, releases_rows
from node.ledger.contracts.access.rule_decisions import ruling
from node.ledger.contracts.access.types import (
    OPEN_MAX,
    WORDS_CHARACTERS_MAX,
    Ask,
    Cancel,
    Grant,
    Refuse,
    Request,
    Revoke,
    State,
)
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.contract import Context, Rejected, is_text, require_reason
from node.ledger.contracts.rules import Outcome


def request(context: Context, call: Ask) -> None:
    """Request access to a data set. The owner's access rules decide it; without rules, it awaits manual approval."""
    _validate_request(context, call)
    decision = ruling(context, call)
    if decision is not None and decision.outcome is Outcome.ERROR:
        raise Rejected(decision.code, decision.sentence)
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
    context.store(store.request_key(context.transaction), record)
    context.put(store.open_key(context.transaction, record), b"")
    basis = basis_of(context.transaction, record)
    for name in ("all", f"by-{context.org}", f"for-{owner_of(basis)}"):
        context.enlist(name, context.transaction.hex())
    store.emit(context, "requested", basis, words=call.purpose)
    if decision is not None and decision.outcome is Outcome.ASK:
        referred = replace(record, why=decision.sentence, rule_line=decision.line)
        context.store(store.request_key(context.transaction), referred)
    elif decision is not None:
        state = State.GRANTED if decision.outcome is Outcome.ALLOW else State.REFUSED
        _settle(context, context.transaction, record, state, decision.sentence, decision.line)


def grant(context: Context, call: Grant) -> None:
    """Grant a request. The grant is valid while the agreement that it names is in force."""
    record = _load_as_owner(context, call.request, State.WAITING)
    if refusal := refusal_of_agreement(context.ledger, record.agreement, time_ms=context.time_ms):
        raise Rejected(*refusal)
    if record.requester not in context.members.keys:
        raise Rejected("not-member", "Who asked is no longer a member of this network; refuse the request.")
    _settle(context, call.request, record, State.GRANTED)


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


_EVENTS = {
    State.GRANTED: "granted",
    State.REFUSED: "refused",
    State.REVOKED: "revoked",
    State.CANCELLED: "cancelled",
}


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
        if context.protocol < 2 or releases_rows(basis_of(id_, record)):
            context.put(store.due_key(record.data, id_, newest.number), b"")
        store.add_counts(context, record.data, record.requester, grants=1)
    else:
        context.delete(store.open_key(id_, record))
        for version_key in (store.due_key(record.data, id_, 0), store.unfetched_key(record.requester, id_, 0)):
            for key, _ in context.scan(version_key.rpartition("/")[0] + "/"):
                context.delete(key)
    store.emit(context, _EVENTS[state], basis_of(id_, record), words=why, rule_line=rule_line)


def _validate_request(context: Context, call: Ask) -> None:
    """Raise `Rejected` for an invalid request, so that owners only see valid ones."""
    data_set = sharing.data_set(context.other(sharing.NAME), call.data)
    if data_set is None:
        raise Rejected("unknown-data", "No data set is registered under this name; its form is owner/name.")
    if data_set.owner == context.org:
        raise Rejected("own-data", "The data set is your own; you need to ask nobody.")
    if not call.purpose or not is_text(call.purpose, PURPOSE_CHARACTERS_MAX):
        raise Rejected("bad-purpose", f"Give the purpose in one line of 1 to {PURPOSE_CHARACTERS_MAX} characters.")
    if not is_text(call.words, WORDS_CHARACTERS_MAX, lines=True):
        raise Rejected("bad-words", f"Words to the owner have at most {WORDS_CHARACTERS_MAX} characters.")
    _check_agreement(context, call)
    if store.open_count(context, call.data, context.org) >= OPEN_MAX:
        raise Rejected("too-many", f"You have {OPEN_MAX} open requests for this data set; cancel one first.")


def _check_agreement(context: Context, call: Ask) -> None:
    """Raise `Rejected` if the request names an agreement that does not cover it."""
    if call.agreement is None:
        return
    if refusal := refusal_of_agreement(context.ledger, call.agreement, time_ms=context.time_ms):
        raise Rejected(*refusal)
    agreement = agreements.agreement(context.other(agreements.NAME), call.agreement)
    assert agreement is not None, "an agreement in force is on the ledger"
    if context.org not in agreement.terms.parties:
        raise Rejected("not-party", "You are no party of this agreement.")
    if call.data not in agreement.terms.data:
        raise Rejected("other-data", "The agreement does not name this data set.")
    if call.operation not in agreement.terms.operations:
        allowed = ", ".join(operation.name.lower() for operation in agreement.terms.operations)
        raise Rejected("operation-outside", f"The agreement allows only: {allowed}.")
    if call.purpose not in agreement.terms.purposes:
        raise Rejected("purpose-outside", "The agreement does not name this purpose; use its own words.")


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
