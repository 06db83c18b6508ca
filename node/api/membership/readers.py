"""Names the members that will read a transaction without taking part in it."""

from collections.abc import Iterable
from pathlib import Path

from node.app.folder.settings import Folder, read_settings
from node.app.folder.stored_ledger import stored_ledger
from node.base.messages import Message
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership.store import may_connect, statuses


def readers_notes(folder: Path, parties: Iterable[str]) -> tuple[str, ...]:
    """One note, or none if every other member is among `parties`. Admitted members read before they vote."""
    try:
        with stored_ledger(Folder(folder)) as state:
            entries = view(state, membership.NAME)
            known = [org for org, _ in statuses(entries)]
            members = [org for org in known if may_connect(entries, org)]
    except OSError:
        # A damaged ledger must not prevent a withdrawal.
        return ()
    if not members:
        return ()
    involved = {read_settings(folder).org, *parties}
    readers = [org for org in members if org not in involved]
    if not readers:
        return ()
    note = Message.note(
        "read-by-others",
        "Members that take no part also read what this puts on the ledger: {readers}, and any that join later.",
        readers=", ".join(readers),
    )
    return (note,)
