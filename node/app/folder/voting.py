"""Stores what decides, across restarts, whether a member may vote: a confirmed date, and the sighting of a twin.

Functions raise `OSError`.
"""

from datetime import UTC, date, datetime, timedelta

from node.app.folder.settings import Folder, SettingsError
from node.edge.storage import PRIVATE_MODE, write_atomically

_TIME_ZONE_ALLOWANCE = timedelta(days=1)


def confirm_date(folder: Folder, today: date, wall_ms: int) -> None:
    """Record that the clock is right. Raises `SettingsError` if it shows another day than the operator's."""
    shown = datetime.fromtimestamp(wall_ms / 1000, UTC).date()
    if abs(shown - today) > _TIME_ZONE_ALLOWANCE:
        raise SettingsError(f"this member's clock shows {shown}, not {today}: correct the clock, or the date")
    write_atomically(folder.confirmed_date, f"{wall_ms}\n".encode(), mode=PRIVATE_MODE)


def read_confirmed_ms(folder: Folder) -> int:
    """The time of the last confirmation; 0 if there is none, or its file is damaged."""
    try:
        return int(folder.confirmed_date.read_bytes())
    except FileNotFoundError, ValueError:
        return 0


def record_twin(folder: Folder, height: int) -> None:
    """The member is silent while this file exists. Its text is only for people."""
    if not folder.twin.exists():
        text = f"Block {height} came with a vote that another daemon had signed with this member's key.\n"
        write_atomically(folder.twin, text.encode(), mode=PRIVATE_MODE)
