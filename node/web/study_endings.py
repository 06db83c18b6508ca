"""Gives their codes to the reasons for which studies and queries end, so that pages can translate them."""

from typing import Final

from node.base.messages import Message, recognize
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


def ending(reason: str) -> str:
    """The reason for which a study or a query has ended, as a message. A member's own words stay plain text."""
    if reason.startswith(_STUDY_ENDED) and reason.endswith(")"):
        inner = reason.removeprefix(_STUDY_ENDED).removesuffix(")")
        return Message.of("its study ended ({reason})", reason=recognize(inner, STUDY_ENDINGS))
    return recognize(reason, JOB_ENDINGS | STUDY_ENDINGS)
