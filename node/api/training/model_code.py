"""Decides whether a command may run the code in a model. The functions block, and raise `ProgramRefused`.

A member runs only code that it has allowed. The one exception lets a user try an untrusted model file: it runs in the
sandbox, on a data file that the user names. Outside a member's folder, there is no allowlist.
"""

import shlex
from pathlib import Path

from node.api.arguments import is_model_file
from node.api.datasets.local_data import is_data_set
from node.api.session import Session
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import ProgramRefused, Programs
from node.base.buffers.views import Buffer
from node.base.sandbox.sandbox import uses_sandbox
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model


def require_allowed(session: Session, model: Path | str, content: Buffer) -> None:
    """Apply the rule without its exception. `model` is the name or path that the user gave."""
    folder = Folder(session.folder)
    if folder.settings.exists():
        name = shlex.quote(str(model)) if is_model_file(model) else str(model).partition("/")[0]
        Programs(folder).require_allowed(JobSpec.within(open_model(content)[0]).encoded, name)


def require_runnable(session: Session, model: Path | str, content: Buffer, data: Path | str | None) -> None:
    """Apply the rule with its exception. `data` is None if the user has named none."""
    try:
        require_allowed(session, model, content)
    except ProgramRefused:
        reads_vault = data is not None and is_data_set(session, data)
        if not is_model_file(model) or reads_vault:
            raise
        if not uses_sandbox(unconfined=session.settings.learning.unconfined):
            raise
