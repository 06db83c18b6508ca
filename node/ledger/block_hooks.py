"""Block hooks: updates the member set before a block's transactions run, and the protocol version after them."""

from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import Height, MemberSet
from node.ledger import protocol, system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import WritableView
from node.ledger.overlay import Overlay
from node.ledger.system import Quorums, Root
from node.ledger.tree import state_root


def begin_block(reader: StateReader, overlay: Overlay, height: Height, time_ms: int, members: MemberSet) -> MemberSet:
    """Make these writes in `overlay`, an empty one on `reader`. Returns the member set of the next height."""
    entries = WritableView(overlay, membership.NAME)
    if membership.candidates(entries):
        before = Height(height - 1)
        overlay.put(system.root_key(before), encode(Root(before, state_root(reader))))
    membership.end_overlaps(entries, time_ms)
    next_members = membership.take_changes(entries, members, height)
    if next_members != members:
        overlay.put(system.set_key(Height(height + 1)), encode(next_members))
    if (quorums := Quorums(members, next_members)) != system.quorums(reader):
        overlay.put(system.MEMBERS_KEY, encode(quorums))
    return next_members


def end_block(overlay: Overlay) -> None:
    """Activate a protocol upgrade that passed in this block.

    The whole block ran under the old rules, so a member without the new ones can still execute it and learn why it must
    stop.
    """
    version = membership.take_upgrade(WritableView(overlay, membership.NAME))
    if version is not None:
        protocol.activate(overlay, version)
