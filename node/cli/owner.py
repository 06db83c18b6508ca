"""Commands that root runs on a member's folder continue as the user who owns the folder.

The settings in the folder name other files, and the daemon's socket in it may be sent the passphrase. If root followed
them, the folder's owner could use root to read and change any file.
"""

import os
import pwd
import shlex
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path

import typer

import node
from node.app.folder.settings import Folder
from node.cli.common import CommandError
from node.operator import whose


@dataclass(frozen=True, slots=True)
class Owner:
    """The user as whom root continues."""

    name: str
    folder: Path
    """The folder that this user owns: the member's, or for a new member the one that will contain it."""
    as_root: str
    """The shell command that gives the member's folder to root."""


acting: ContextVar[Owner | None] = ContextVar("acting", default=None)
"""Set once this process has become another user, which cannot be undone."""

PROGRAMS = (os.__file__, node.__file__)
"""Python's standard library and this package. Both are still read after the change of user."""


def work_as_owner(folder: Path, *, is_named: bool, makes_it: bool, programs: Sequence[str] = PROGRAMS) -> Path:
    """If this is root, become the folder's owner. Returns the path to use from now on.

    A new folder will belong to the owner of its parent folder. If root owns the folder, nothing changes. The default
    folder counts only if it is a member's, because many commands need none and it may be somebody else's. Raises
    `CommandError` if the owner cannot run this program.
    """
    if os.geteuid() != 0:
        if folder.is_dir() and not os.access(folder, os.X_OK):
            raise CommandError(whose(folder))
        return folder
    if not (is_named or makes_it or Folder(folder).settings.exists()):
        return folder
    # Resolve links now: their owners could point them elsewhere after this check.
    real = folder.resolve()
    place = real
    while makes_it and not place.exists():
        place = place.parent
    if place.exists() and place.stat().st_uid != 0:
        makes_root_own = "chown -R root" if place == real else "mkdir -p"
        owner = _become_owner(place, f"{makes_root_own} {shlex.quote(str(real))}")
        for needed in (*programs, os.fspath(place)):
            if not os.access(needed, os.R_OK):
                raise CommandError(_cannot_read(owner, needed))
        if (ledger := Folder(place).ledger).exists() and not os.access(ledger, os.W_OK):
            raise CommandError(f"{owner.name} may not write {ledger}, which root created: {_chown_advice(owner)}")
    return folder if real == folder.absolute() else real


def explain_refusal(error: BaseException) -> str | None:
    """Advice if a file was refused to the owner that root could use; None for any other error."""
    owner, cause = acting.get(), error
    # Click reports an unreadable file as `BadParameter`.
    while not isinstance(cause, PermissionError | typer.BadParameter):
        if (earlier := cause.__cause__ or cause.__context__) is None:
            return None
        cause = earlier
    if owner is None:
        return None
    path = cause.filename if isinstance(cause, PermissionError) else None
    if path is not None and owner.folder in Path(os.fsdecode(path)).absolute().parents:
        remedy = _chown_advice(owner)
    else:
        remedy = f"choose files and folders that {owner.name} may use"
    return f"run by root, this command continues as {owner.name}, who owns {owner.folder}: {remedy}"


def explain_import(error: ImportError) -> str | None:
    """The message for a module that the owner cannot read; None if this process has not changed its user."""
    owner = acting.get()
    return None if owner is None else _cannot_read(owner, error.path or error.name or node.__file__)


def _become_owner(place: Path, as_root: str) -> Owner:
    status, advice = place.stat(), whose(place)
    uid, gid = status.st_uid, status.st_gid
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        # In a container the owner may be a number without a name.
        entry = None
    try:
        if entry is None:
            os.setgroups([gid])
        else:
            gid = entry.pw_gid
            os.initgroups(entry.pw_name, gid)
        os.setgid(gid)
        os.setuid(uid)
    except OSError as error:
        # In some containers root may not become another user.
        raise CommandError(advice) from error
    if entry is not None:
        # Libraries look for their settings in the home folder.
        os.environ.update(HOME=entry.pw_dir, USER=entry.pw_name, LOGNAME=entry.pw_name)
    owner = Owner(str(uid) if entry is None else entry.pw_name, place, as_root)
    acting.set(owner)
    return owner


def _chown_advice(owner: Owner) -> str:
    return (
        f"give {owner.name} the files that root created there: chown -R {owner.name} {shlex.quote(str(owner.folder))}"
    )


def _cannot_read(owner: Owner, what: str) -> str:
    return (
        f"{owner.name} owns {owner.folder}, so this command continues as {owner.name}, who may not read {what}: "
        f"install that where {owner.name} may read it (then sudo -u {owner.name} lepton works, too), "
        f"or give the member's folder to root: {owner.as_root}"
    )
