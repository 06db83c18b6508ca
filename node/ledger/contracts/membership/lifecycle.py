"""The methods by which an organisation joins, leaves, and records a recovery: `ready`, `leave` and `recovered`."""

from node.ledger import system
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.membership import store
from node.ledger.contracts.membership.changes import accept_change, coming_members
from node.ledger.contracts.membership.motions import part
from node.ledger.contracts.membership.types import Join, Leave, Ready, Recovered, State


def ready(context: Context, call: Ready) -> None:
    """Queue the calling candidate to become a member, once it shows the state root of a recent block."""
    status = store.status_of(context, context.org)
    if status is None or status.state is not State.CANDIDATE:
        raise Rejected("not-a-candidate", "Only a candidate tells that it is ready.")
    if context.org in coming_members(context, context.frame.next_members).keys:
        raise Rejected("already-ready", "You told so already and will be in force soon.")
    if any(queued.change.org == context.org for _, queued in store.queue(context)):
        # Both its join and its departure are queued. Joining again takes a new vote.
        raise Rejected("already-leaving", "You are leaving already; a motion must admit you again.")
    expected_root = system.root_at(context.ledger, call.height)
    if expected_root is None:
        raise Rejected("old-height", f"Show the state of one of the last {system.ROOTS_MAX} blocks; catch up first.")
    if expected_root != call.state_root:
        raise Rejected("wrong-root", "This is not the state after that block; verify your chain: lepton chain verify.")
    card = store.card_of(context, context.org)
    assert card is not None, "a candidate has a card"
    if store.is_revoked(context, context.org, card.body.node_key):
        raise Rejected("revoked-key", "Your node key was revoked; present a card with a new one first.")
    accept_change(context, Join(context.org, card.body.node_key))
    context.emit("ready", context.org.encode())


def leave(context: Context, call: Leave) -> None:
    """Remove the caller from the network, unless it is the last member."""
    upcoming_keys = coming_members(context, context.frame.next_members).keys
    if context.org in upcoming_keys and len(upcoming_keys) == 1:
        raise Rejected("last-member", "You are the last member; admit another before you leave.")
    if context.org in context.members.keys and context.org not in upcoming_keys:
        raise Rejected("already-leaving", "You are leaving already.")
    part(context, context.org)
    context.emit("leaves", context.org.encode())


def recovered(context: Context, call: Recovered) -> None:
    """Record that the caller votes again after losing its vote log, as a warning that it might equivocate."""
    key = f"recovered/{context.org}/{call.height:020d}"
    if call.height > context.height:
        raise Rejected("unknown-height", "The chain has no such height yet.")
    if context.get(key) is not None:
        raise Rejected("known", "This recovery stands on the ledger already.")
    context.store(key, call)
    context.emit("recovered", context.org.encode())
