"""The reasons that the ledger stores with a request, as messages that a page can translate."""

import re
from typing import Final

from node.app.consent.entries import declines
from node.app.text.words import word
from node.base.messages import Message

_RULING: Final = re.compile(r"By (?:line (\d+)|the default) of (\S+), version (\d+)(?:: (.*))?", re.DOTALL)
_FIXED: Final = frozenset(
    (
        "Granted under the agreement, without a request.",
        "the rule allows it, but it is outside the parties' agreements, so a person must decide.",
        *declines.REASONS,
    )
)


def reason_text(why: str) -> str:
    """The same text. A person's own words stay plain."""
    if why in _FIXED:
        return word(why)
    ruling = _RULING.fullmatch(why)
    if ruling is None:
        return why
    line, contract, version, remark = ruling.groups()
    if line is None:
        text = Message.of("By the default of {contract}, version {version}", contract=contract, version=version)
    else:
        text = Message.of(
            "By line {line} of {contract}, version {version}", line=line, contract=contract, version=version
        )
    if remark is None:
        return text
    return Message(text, ": ", word(remark) if remark in _FIXED else remark)
