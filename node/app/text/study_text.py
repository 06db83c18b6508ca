"""A study's state, endings and changes, as the command line and the dashboard show them."""

from typing import Final

from node.base.messages import Message, recognize
from node.edge.rpc.study_shapes import StudyComparison, StudySummary
from node.ledger.messages.endings import JOB_ENDINGS

STUDY_ENDINGS: Final = {
    "study-ended-by-amendment": "amended by study {study}",
    "study-refused-because": "{org} refused: {why}",
    "study-withdrawn-because": "{org} withdrew: {why}",
    "study-ended-by-refusal": "{org} refused",
    "study-ended-by-withdrawal": "{org} withdrew",
}
"""The codes of the reasons for which a study or a query ends. The ledger has only their text."""
_STUDY_ENDED: Final = "its study ended ("


def study_state(study: StudySummary) -> str:
    """The ledger's state, unless an open study cannot answer queries."""
    if is_blocked(study):
        return "blocked"
    if study["paused"]:
        return "paused"
    return study["state"]


def is_blocked(study: StudySummary) -> bool:
    """Whether suspended or former members stop all queries. A query needs every data owner, and one analyst."""
    blocked = set(study["blocked"])
    if not blocked:
        return False
    return not blocked.isdisjoint(study["owners"]) or blocked.issuperset(study["analysts"])


def ending(reason: str) -> str:
    """The reason for which a study or a query has ended, as a message. A member's own words stay plain text."""
    if reason.startswith(_STUDY_ENDED) and reason.endswith(")"):
        inner = reason.removeprefix(_STUDY_ENDED).removesuffix(")")
        return Message.of("its study ended ({reason})", reason=recognize(inner, STUDY_ENDINGS))
    return recognize(reason, JOB_ENDINGS | STUDY_ENDINGS)


def change_notes(comparison: StudyComparison) -> list[str]:
    """A note for each change that an amendment makes to an earlier version."""
    study = comparison["study"][:8]
    lead = Message.of("changes since study {study}: ", study=study)
    if comparison["ended"]:
        lead = Message.of("changes since study {study}, which you ended: ", study=study)
    changes = [Message(": ").join(change) for change in comparison["changes"]]
    return [lead + change for change in changes or [Message.of("none")]]
