"""Saves disk syncs by writing all votes of one step together."""

from collections.abc import Iterable

from node.base.types import PeerFault
from node.core.mempool import Refused
from node.engine.replica_io import AppendVotes, Effect, Send, SubmissionAccepted


def merge_vote_writes(effects: Iterable[Effect]) -> list[Effect]:
    """Merge consecutive vote writes, so that one step needs one sync. Messages between them do not matter.

    This happens when a member gets a proposal after the others' prepares: it prepares and commits in one step. Writing
    a vote earlier than necessary is safe, because it is then sent after a restart. Other writes keep their place.
    """
    merged: list[Effect] = []
    last: int | None = None
    for effect in effects:
        if isinstance(effect, AppendVotes):
            if last is not None:
                before = merged[last]
                assert isinstance(before, AppendVotes), "noted below"
                if before.height == effect.height:
                    merged[last] = AppendVotes(effect.height, before.entries + effect.entries)
                    continue
            last = len(merged)
        elif not isinstance(effect, Send | PeerFault | SubmissionAccepted | Refused):
            last = None
        merged.append(effect)
    return merged
