"""Display wording for the texts in an audit.

The original texts are part of the audit file format, so files and JSON output keep them.
"""

import re
from typing import Any

from node.app.text.timestamps import until_text
from node.app.text.words import word
from node.base.messages import Message, recognize
from node.ledger.audit import UNPROVEN

_UNCOUNTED, _OUTSIDE_NETWORK = UNPROVEN
_TIME_RANGE = "Only the times that were asked for are here; nothing is said of what was before or after them."
_PRUNED = re.compile(r"The member that exported this holds no block below height (\d+): all of it is missing\.")

AUDIT_TEXTS = {
    "trail-on-server": "{person} (on the server)",
    "trail-following": "(following, allowed by {person})",
    "trail-repeat": "(a repeat, allowed by {person})",
    "audit-agreement-withdrawn": "agreement withdrawn by {org}",
}
"""The templates of the persons and states in an audit that have a value."""
_NOBODY = ("(not recorded)", "(access rules)")

_DISPLAY_TEXTS = {
    _UNCOUNTED: (
        "that the audit lists every ungranted request, refused attempt, agreement and training job. The ledger does "
        "not count these, so the exporting member could have omitted some. To check, compare with another member's "
        "audit."
    ),
    _OUTSIDE_NETWORK: (
        "what recipients did with the data, or anything else outside the network. The ledger does not record it."
    ),
    _TIME_RANGE: "anything before or after the requested time range.",
    "records of how things stand": "final states",
    "fetched": "attempted",
}


def display_text(text: str) -> str:
    """Reword an event, an entry of an audit's `not_proven`, or a `what` in its `whole`. Others stay unchanged."""
    if match := _PRUNED.fullmatch(text):
        return Message.of(
            "anything before block {height}. The exporting member stores no earlier blocks.", height=match[1]
        )
    return word(_DISPLAY_TEXTS.get(text, text))


def person_text(name: str) -> str:
    """A person in the audit trail, or what stands for one."""
    return word(name) if name in _NOBODY else recognize(name, AUDIT_TEXTS)


def status_text(status: str) -> str:
    """The `at_head` of a grant in an audit."""
    recognized = recognize(status, AUDIT_TEXTS)
    return recognized if isinstance(recognized, Message) else word(status)


def failure_word(transaction: dict[str, Any]) -> str:
    """How an audit names the outcome of a transaction that was not accepted."""
    return "no effect" if transaction["code"] == "wrong-state" else "refused"


def versions_text(numbers: list[int] | None) -> str:
    """The versions of a grant or an agreement, where None means no limit."""
    if numbers is None:
        return Message.of("all versions")
    return Message(", ").join(Message.of("version {number}", number=number) for number in numbers) or word("no version")


def grant_limits(terms: dict[str, Any]) -> list[str]:
    """The limits of a grant in an audit or a statement."""
    limits = []
    if terms["versions"] is not None:
        limits.append(versions_text(terms["versions"]))
    if "columns" in terms:
        limits.append(Message.of("only the columns {columns}", columns=", ".join(terms["columns"])))
    if terms["is_by_rule"]:
        limits.append(Message.of("only versions that the owner's rule allows"))
    if terms["ends_ms"] is not None:
        limits.append(Message.of("until {until}", until=until_text(terms["ends_ms"])))
    if terms["beneficiaries"] is not None:
        limits.append(Message.of("for {orgs}", orgs=", ".join(terms["beneficiaries"])))
    return limits
