"""Privilege dropping: when root runs a command on a member's folder, it runs as the folder's owner.

The folder's settings name other files, and its socket may receive the passphrase. Without the switch, the owner could
use root's privileges to read or change any file.
"""

import os
import shlex
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path

import typer

import node
from node.base.extras import optional_imports
from node.base.ownership import whose
from node.cli.basics import CommandError

with optional_imports("pwd"):
    import pwd


@dataclass(frozen=True, slots=True)
class Owner:
    """The user that root switched to."""

    name: str
    folder: Path
    """The folder that this user owns: the member's, or the parent of a new member's."""
    as_root: str
    """The shell command that makes root the owner of the member's folder."""


current_owner: ContextVar[Owner | None] = ContextVar("acting", default=None)
"""Set once this process has dropped its privileges, which is irreversible."""

PROGRAMS = (os.__file__, node.__file__)
"""Python's standard library and this package. Both must stay readable after the switch."""


def work_as_owner(folder: Path, *, is_named: bool, is_new: bool, programs: Sequence[str] = PROGRAMS) -> Path:
    """If running as root, switch to the folder's owner. Returns the path to use from now on.

    For a new folder, the owner is that of its nearest existing parent. Nothing changes if that owner is root. The
    default folder counts only if it is a member's folder, because many commands need none and it may belong to someone
    else. Raises `CommandError` if the owner cannot run this program.
    """
    if os.geteuid() != 0:
        if folder.is_dir() and not os.access(folder, os.X_OK):
            raise CommandError(whose(folder))
        return folder
    # Imported lazily: `lepton --help` needs no settings.
    from node.app.folder.settings import Folder

    if not (is_named or is_new or Folder(folder).settings.exists()):
        return folder
    # Resolve links now: their owners could point them elsewhere after this check.
    real = folder.resolve()
    existing = real
    while is_new and not existing.exists():
        existing = existing.parent
    if existing.exists() and existing.stat().st_uid != 0:
        fix = "chown -R root" if existing == real else "mkdir -p"
        owner = _become_owner(existing, f"{fix} {shlex.quote(str(real))}")
        for needed in (*programs, os.fspath(existing)):
            if not os.access(needed, os.R_OK):
                raise CommandError(_cannot_read(owner, needed))
        if (ledger := Folder(existing).ledger).exists() and not os.access(ledger, os.W_OK):
            raise CommandError(f"{owner.name} cannot write to {ledger}; {_chown_advice(owner)}")
    return folder if real == folder.absolute() else real


def explain_permission_error(error: BaseException) -> str | None:
    """Return advice for a permission error caused by dropping privileges, or None for any other error."""
    owner, cause = current_owner.get(), error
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
        remedy = f"use files and folders that {owner.name} can access"
    return f"this command runs as {owner.name}, the owner of {owner.folder}, not as root; {remedy}"


def explain_import(error: ImportError) -> str | None:
    """Explain an import error caused by dropping privileges. Returns None if privileges were not dropped."""
    owner = current_owner.get()
    return None if owner is None else _cannot_read(owner, error.path or error.name or node.__file__)


def _become_owner(folder: Path, as_root: str) -> Owner:
    stat, advice = folder.stat(), whose(folder)
    uid, gid = stat.st_uid, stat.st_gid
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        # In a container the uid may have no passwd entry.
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
        # Some containers do not allow root to switch users.
        raise CommandError(advice) from error
    if entry is not None:
        # Libraries look for their settings in the home folder.
        os.environ.update(HOME=entry.pw_dir, USER=entry.pw_name, LOGNAME=entry.pw_name)
    owner = Owner(str(uid) if entry is None else entry.pw_name, folder, as_root)
    current_owner.set(owner)
    return owner


def _chown_advice(owner: Owner) -> str:
    return f"fix the ownership of files created by root: chown -R {owner.name} {shlex.quote(str(owner.folder))}"


def _cannot_read(owner: Owner, path: str) -> str:
    return (
        f"this command runs as {owner.name}, the owner of {owner.folder}, who cannot read {path}; "
        f"install it where {owner.name} can read it (sudo -u {owner.name} lepton then works too), "
        f"or make root the owner of the member's folder: {owner.as_root}"
    )
