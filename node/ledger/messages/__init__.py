"""User-facing messages for the contracts' refusals.

A refusal's reason is part of its receipt, and blocks commit to their receipts, so the text in a contract can never
change. This table gives clearer wording for the reasons that a command can run into. It is for display only: receipts,
proofs, audits and `lepton chain` keep the original.
"""

import re
from functools import cache

from node.base.messages import SENTENCE, Message
from node.ledger.messages.compute import COMPUTE_MESSAGES
from node.ledger.messages.data import DATA_MESSAGES
from node.ledger.messages.membership import MEMBERSHIP_MESSAGES
from node.ledger.messages.unchanged import UNCHANGED

MESSAGES = {**DATA_MESSAGES, **MEMBERSHIP_MESSAGES, **COMPUTE_MESSAGES}
"""Contract, then error code, then the reason as in the receipt and its message. `{name}` stands for a value."""

_DATA_PREFIX = r"(?P<data_prefix>(?:\S+/\S+: )?)"
"""Tasks and jobs put `owner/name: ` before a reason that concerns one of their data sets."""


def refusal_message(contract: str, code: str, reason: str) -> str:
    """The `Message` to show for a contract's refusal. Its text is `reason` unless the table rewords that."""
    if not reason:
        return reason
    reworded = MESSAGES.get(contract, {}).get(code, {})
    for template in (*reworded, *UNCHANGED):
        if match := _pattern(template).fullmatch(reason):
            return Message(match["data_prefix"], Message.of(reworded.get(template, template), **match.groupdict()))
    return Message(reason, name=SENTENCE)


@cache
def _pattern(template: str) -> re.Pattern[str]:
    return re.compile(_DATA_PREFIX + re.sub(r"\\{(\w+)\\}", r"(?P<\1>.+?)", re.escape(template)))
