"""Shows the inbox in both forms of `lepton status`."""

from collections.abc import Iterable

from node.base.messages import Message
from node.cli.basics import adapt, sanitize
from node.edge.rpc.inbox_shapes import InboxEntry


def inbox_rows(inbox: Iterable[InboxEntry]) -> list[tuple[str, str]]:
    """The command has its own line, which other members' text cannot begin."""
    rows: list[tuple[str, str]] = []
    for entry in inbox:
        what = sanitize(adapt(entry["what"]), keep_newlines=False)
        text = Message.of("{what}\nThis waits for you: {command}", what=what, command=entry["command"])
        rows.append((entry["kind"], text))
    return rows
