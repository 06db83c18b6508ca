"""Shortens lists of members for status displays. What people approve always lists everyone."""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping
from typing import Any, Final

from node.base.messages import Message

LISTED_MAX: Final = 8
"""Longer lists of members are summarized."""


def some_of(names: Iterable[str], first: Container[str] = (), template: str = "{names} and {count} more") -> str:
    """All names, or some and the number of others. A shortened list begins with those in `first`."""
    ordered = list(names)
    if len(ordered) <= LISTED_MAX:
        return ", ".join(ordered)
    ordered.sort(key=lambda name: name not in first)
    # "and 1 more" would be as long as the name.
    shown = ordered[: LISTED_MAX - 1]
    return Message.of(template, names=", ".join(shown), count=len(ordered) - len(shown))


def offline_members(status: Mapping[str, Any]) -> set[str]:
    """Those to which this member has no connection, by its status."""
    return {peer["org"] for peer in status["peers"] if not peer["connected"]}


def activity_groups(progress: Mapping[str, str]) -> list[tuple[list[str], str]]:
    """The members' progress messages, each with its senders. A few members are listed one by one.

    Of many, those that others wait for come first: members that work before those that wait, and rare messages before
    common ones.
    """
    if len(progress) <= LISTED_MAX:
        return [([org], message) for org, message in sorted(progress.items())]
    senders = defaultdict[str, list[str]](list)
    for org, message in sorted(progress.items()):
        senders[message].append(org)
    # The wording of these messages is part of the protocol.
    messages = sorted(senders, key=lambda message: (message.startswith("waiting"), len(senders[message])))
    return [(senders[message], message) for message in messages]
