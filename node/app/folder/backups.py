"""The time of the member's last sound backup."""

from node.app.folder.settings import Folder
from node.edge.storage import PRIVATE_MODE, write_atomically


def record_backup(folder: Folder, time_ms: int) -> None:
    """Raises `OSError`."""
    write_atomically(folder.last_backup, f"{time_ms}\n".encode(), mode=PRIVATE_MODE)


def last_backup_ms(folder: Folder) -> int | None:
    """None if none is recorded, or the record is unreadable."""
    try:
        return int(folder.last_backup.read_bytes())
    except (OSError, ValueError):
        return None
