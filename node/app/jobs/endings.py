"""Why a job ended, as the commands and the dashboard say it."""

from typing import Final

from node.base.messages import Message, recognize
from node.core.averaging.round_plan import UNABLE_REASON
from node.learning.spec.job import JobSpec
from node.ledger.messages.endings import JOB_DEPARTURES, JOB_ENDINGS, UNEXPLAINED_LEAVE

_UNPREPARED: Final = JOB_ENDINGS["job-data-unprepared"].format(reason=UNABLE_REASON)


def describe_ending(reason: str, recipe: bytes) -> str:
    """The ledger has one reason for all failures before round 1. It names the data, but a program may have crashed."""
    if reason == _UNPREPARED and JobSpec.lenient(recipe).claims_program:
        return Message.note(
            "job-program-unprepared",
            "the program failed before round 1: see the job's notes and the members' logs",
        )
    return recognize(reason, JOB_ENDINGS | UNEXPLAINED_LEAVE)


def describe_departure(reason: str) -> str:
    """Why a participant was left out. The text is the ledger's."""
    return recognize(reason, JOB_DEPARTURES)
