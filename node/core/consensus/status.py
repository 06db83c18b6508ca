"""Summarises the current height, so that operators can see what the next block is waiting for."""

from dataclasses import dataclass

from node.base.types import Height, OrgId
from node.core.consensus.height_state import HeightState


@dataclass(frozen=True, slots=True)
class HeightStatus:
    """The current height, as this member sees it."""

    height: Height
    round: int
    proposer: OrgId
    quorum: int
    members: tuple[OrgId, ...]
    """The members that vote at this height."""
    deadline_ms: int | None
    """When the round ends, `mono_ms`; None while there is no reason for a block."""
    proposed: bool
    """Whether this member has received the round's proposal."""
    executed: bool
    """Whether this member has executed the proposed block and found it valid."""
    prepared: tuple[OrgId, ...]
    """Members that prepared in this round."""
    committed: tuple[OrgId, ...]
    """Members that committed in this round."""
    rounds: dict[OrgId, int]
    """The highest round in which each member has sent a message. Members that sent nothing are missing."""


def height_status(state: HeightState) -> HeightStatus:
    """Summarise the state of a height."""
    members = state.context.members
    rounds: dict[OrgId, int] = {}
    for org in members.orgs:
        change = state.round_changes.find(org)
        heard = [
            *state.prepares.rounds_by(org),
            *state.commits.rounds_by(org),
            *([] if change is None else [change.round]),
        ]
        if org in state.seconded:
            heard.append(state.round)
        if heard:
            rounds[org] = max(heard)
    return HeightStatus(
        height=state.context.height,
        round=state.round,
        proposer=members.proposer(state.context.height, state.round),
        quorum=members.quorum,
        members=members.orgs,
        deadline_ms=state.deadline_ms,
        proposed=state.proposal is not None,
        executed=state.proposed is not None and state.proposed in state.executed,
        prepared=tuple(
            org for org in members.orgs if org in state.seconded or state.prepares.find(org, state.round) is not None
        ),
        committed=tuple(org for org in members.orgs if state.commits.find(org, state.round) is not None),
        rounds=rounds,
    )
