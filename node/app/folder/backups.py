"""The time of the member's last sound backup, and the names of the key files in it."""

from node.app.folder.settings import Folder
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.storage.keys import KeyName, generations, key_path


def key_files(folder: Folder) -> list[str]:
    """The names of the folder's key files. A rotation adds one for each new key."""
    root = folder.root
    return [key_path(root, name, number).name for name in KeyName for number in generations(root, name)]


def record_backup(folder: Folder, time_ms: int, keys: list[str]) -> None:
    """Raises `OSError`."""
    write_atomically(folder.last_backup, f"{time_ms}\n{' '.join(keys)}\n".encode(), mode=PRIVATE_MODE)


def read_last_backup(folder: Folder) -> tuple[int | None, tuple[str, ...]]:
    """Its time, and the key files that it lacks. The time is None if there is no readable record."""
    try:
        time_ms, *saved = folder.last_backup.read_text().split()
        return int(time_ms), tuple(name for name in key_files(folder) if name not in saved)
    except OSError, ValueError:
        return None, ()
