"""Opens the member's encrypted task files for one call. A later call may need a key that was rotated meanwhile."""

from node.api.session import Session
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder
from node.app.tasks.file_keys import task_keys
from node.app.tasks.submissions import Submissions
from node.engine.tasks import TaskStore
from node.engine.tasks.cipher import TaskKeys


def task_store_of(session: Session) -> TaskStore:
    """The inputs, logs and results."""
    return TaskStore(Folder(session.folder).tasks, _keys(session))


def submissions_of(session: Session) -> Submissions:
    """The tasks of remote users."""
    return Submissions(Folder(session.folder), _keys(session))


def _keys(session: Session) -> TaskKeys:
    """The passphrase is needed only to read an encrypted file while the daemon is stopped."""
    return task_keys(session.folder, lambda: member_passphrase(session.folder, session.settings, session.passphrase))
