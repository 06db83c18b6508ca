"""Opens the member's encrypted task files for one call. A later call may need a key that was rotated meanwhile."""

from node.api.session import Session
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder
from node.app.tasks.file_keys import task_keys
from node.engine.tasks import TaskStore


def task_store_of(session: Session) -> TaskStore:
    """It asks for the passphrase only if it reads an encrypted file while the daemon is stopped."""
    keys = task_keys(session.folder, lambda: member_passphrase(session.folder, session.settings, session.passphrase))
    return TaskStore(Folder(session.folder).tasks, keys)
