"""Writes a withdrawal to a folder. It is apart from `withdrawals`, which the journal's store imports."""

from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.withdrawals import Withdrawal, WithdrawalFiles, stops_of
from node.app.folder.settings import Folder
from node.base.types import OrgId
from node.ledger.state import Readable


def withdraw(folder: Folder, org: OrgId, state: Readable, withdrawal: Withdrawal, *, repeats: bool = True) -> None:
    """Put a withdrawal into force, and queue it for the ledger. It needs no daemon. Raises `OSError`."""
    try:
        journal_of(folder).update(lambda journal: stops_of(Shown(org, state, journal), withdrawal, repeats=repeats))
    finally:
        # If the journal is damaged, its replacement takes the stop from the ledger.
        WithdrawalFiles(folder).add(withdrawal)
