"""The operator's confirmations that let a member vote again. See docs/unattended.md."""

import time
from datetime import date

from node.api.session import Session
from node.app.folder.lock import is_locked_by_another
from node.app.folder.settings import Folder, read_settings
from node.app.folder.voting import confirm_date
from node.edge.rpc.calls import Calls


async def confirm_clock(session: Session, today: date) -> None:
    """See `Member.confirm_date`."""
    folder = Folder(session.folder)
    read_settings(folder.root)  # Raises unless this is a member's folder.
    confirm_date(folder, today, time.time_ns() // 1_000_000)
    await session.record("date-confirmed", date=today.isoformat())
    if is_locked_by_another(folder):
        await session.client.call(Calls.reload_confirmed_date)


async def confirm_twin_stopped(session: Session) -> None:
    """See `Member.confirm_twin_stopped`."""
    await session.client.call(Calls.confirm_twin_stopped)
    await session.record("twin-stopped")
