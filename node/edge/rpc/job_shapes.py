"""The part of a job's JSON that says what holds it up."""

from typing import TypedDict


class JobHoldups(TypedDict):
    """Why a job that has not ended cannot go on, as this member sees it."""

    upgrade_helps: bool
    """Whether the job waits for `lepton network upgrade`."""
    lacks_quorum: bool
    """Whether this member is connected to too few others for a block."""
    offline: list[str]
    """The participants that no connected member reaches."""
    is_stopping: bool
    """Whether the proposer has stopped a tree job, which needs a few more sums to finish its model."""
    needs_program: bool
    """Whether this member must allow the job's program before it can approve."""
