"""The queue of accepted changes of the member set.

A change that block H accepts is taken from the queue at the beginning of block H + 1, and is in force at H + 2. Each
block takes at most max(1, floor((n - 1) / 3)) changes, so that a correct quorum is in both sets.
"""

from collections.abc import Iterable
from typing import assert_never

from node.base.types import Height, Member, MemberSet
from node.ledger.contracts.contract import Context, View, WritableView
from node.ledger.contracts.membership import store
from node.ledger.contracts.membership.types import Change, Departure, Join, Rekey, State


def changes_max(members: MemberSet) -> int:
    """Maximum number of changes that one block may take from the queue."""
    return max(1, members.faults_max)


def apply_changes(members: MemberSet, changes: Iterable[Change]) -> MemberSet:
    """The member set after these changes."""
    keys = dict(members.keys)
    for change in changes:
        match change:
            case Join(org, node_key) | Rekey(org, node_key):
                keys[org] = node_key
            case Departure(org, _):
                del keys[org]
            case _:
                assert_never(change)
    assert keys, "no accepted change leaves the set empty"
    return MemberSet(tuple(Member(org, keys[org]) for org in sorted(keys)))


def coming_members(membership: View, next_members: MemberSet) -> MemberSet:
    """The member set after all queued changes. `next_members` is the set at the next height."""
    changes = [queued.change for _, queued in store.queue(membership)]
    return apply_changes(next_members, changes) if changes else next_members


def accept_change(context: Context, change: Change) -> None:
    """Put a change into the queue. The caller has checked that it is possible."""
    apply_changes(coming_members(context, context.frame.next_members), (change,))
    store.append_change(context, change, context.height)


def take_changes(membership: WritableView, members: MemberSet, height: Height) -> MemberSet:
    """Take changes from the queue at the beginning of block `height`. Returns the members for the next height."""
    due = store.queue(membership)[: changes_max(members)]
    for key, queued in due:
        membership.delete(key)
        match queued.change:
            case Join(org, _):
                store.set_status(membership, org, State.MEMBER, Height(height + 1))
            case Departure(org, state):
                store.set_status(membership, org, state, Height(height + 1))
            case Rekey(org, _):
                if (replaced := members.keys.get(org)) is not None:
                    membership.put(f"replaced/{org}", replaced)
                store.increment_epoch(membership)
            case _:
                assert_never(queued.change)
    return apply_changes(members, (queued.change for _, queued in due)) if due else members
