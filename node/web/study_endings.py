"""Gives their codes to the reasons for which studies and queries end, so that pages can translate them."""

import re
from typing import Final

from node.analytics.sums.vetoes import VETO_ADVICE
from node.base.messages import Message, recognize
from node.ledger.messages.endings import JOB_ENDINGS
from node.web.query_advice import ADVICE

STUDY_ENDINGS: Final = {
    "study-ended-by-amendment": "amended by study {study}",
    "study-refused-because": "{org} refused: {why}",
    "study-withdrawn-because": "{org} withdrew: {why}",
    "study-ended-by-refusal": "{org} refused",
    "study-ended-by-withdrawal": "{org} withdrew",
    "query-cancelled": "cancelled by its analyst",
    "query-timed-out": "waited ten minutes for {members}",
}
"""The codes of the reasons for which a study or a query ends. The ledger has only their text."""
VETOES: Final = {f"veto-{rule}": advice for rule, advice in VETO_ADVICE.items()}
"""All releases compute a query's advice alike, so it has no structure either."""
_STUDY_ENDED: Final = "its study ended ("
_BETWEEN_SENTENCES: Final = re.compile(r"(?<=\.) (?=[A-Z])")
_OPTION: Final = re.compile(r"(?<![\w-])(--[a-z][a-z0-9-]*)")


def ending(reason: str) -> str:
    """The reason for which a study or a query has ended, as a message. A member's own words stay plain text."""
    if reason.startswith(_STUDY_ENDED) and reason.endswith(")"):
        inner = reason.removeprefix(_STUDY_ENDED).removesuffix(")")
        return Message.of("its study ended ({reason})", reason=recognize(inner, STUDY_ENDINGS))
    return recognize(reason, JOB_ENDINGS | STUDY_ENDINGS)


def with_page_advice(text: str) -> str:
    """Why a query has no result. Known advice gets its codes, and other advice has its options marked."""
    if isinstance(text, Message):
        if text.as_remedy() is not None:
            return text
        # The literal parts of a template are the key of its translation.
        is_template = text.name != "" and text.kind != "field"
        parts = [part if is_template and type(part) is str else with_page_advice(part) for part in text.parts]
        return Message(*parts, kind=text.kind, name=text.name)
    if isinstance(recognized := recognize(text, VETOES), Message):
        return recognized
    return Message(" ").join(map(_sentence, _BETWEEN_SENTENCES.split(text)))


def _sentence(text: str) -> str:
    if isinstance(recognized := recognize(text, ADVICE), Message):
        return recognized
    return Message(*(Message.option(piece) if _OPTION.fullmatch(piece) else piece for piece in _OPTION.split(text)))
