"""The people who use a member's dashboard and API. See docs/people.md.

Each has one file in `DIR/web-users/` with their roles, their assignments, and the hashes of their link and their token.
The daemon reads the file on every request, so a change takes effect at once, and needs no running daemon.
"""

import hashlib
import json
import os
import re
import secrets
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Literal
from urllib.parse import quote, unquote

from pydantic import BaseModel, ConfigDict

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import FirstApprovals
from node.app.folder.settings import Folder, SettingsError
from node.app.operations.roles import ROLES, Role
from node.app.text.timestamps import iso
from node.base.extras import optional_imports
from node.base.messages import Message
from node.edge.rpc.actor import caller
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.storage.files import make_private_folder, sync_folder

with optional_imports("fcntl"):
    import fcntl

READ_ONLY_ROLES: Final = frozenset(("viewer", "auditor"))
CredentialKind = Literal["link", "token"]
"""A link signs in to the dashboard, and a token to the API. Neither works as the other."""

OWNER = "owner"
"""The user name that is logged for links without a name."""
DAY_S = 24 * 3_600
SSO_PREFIX = "sso:"
"""Begins the name of someone who uses single sign-on. The rest is any printable text."""
_ENCODED_NAME_MAX = 210
_NAME = re.compile(r"[a-z0-9][a-z0-9._@-]{0,62}")


class _Stored(BaseModel):
    model_config = ConfigDict(frozen=True, strict=True, extra="forbid")


class Credential(_Stored):
    """A link or a token. Its key has 128 random bits, so a fast hash protects it."""

    key_sha256: str
    expires_s: int
    """Unix time."""

    @property
    def is_expired(self) -> bool:
        """Whether it has ended, along with its sessions."""
        return self.expires_s <= time.time()


class Account(_Stored):
    """A user's record. One without roles only holds the assignments of someone who uses single sign-on."""

    name: str
    roles: tuple[Role, ...] = ()
    assigned: tuple[str, ...] = ()
    """The ids of jobs and tasks, and of the first versions of studies."""
    credentials: dict[CredentialKind, Credential] = {}
    alias_of: str | None = None
    """The user as whom this name of single sign-on acts. Such a record holds nothing else."""

    @property
    def read_only(self) -> bool:
        """Whether the user's roles change nothing."""
        return READ_ONLY_ROLES.issuperset(self.roles)


class _LinkOnly(Credential):
    """A user's file before Lepton had roles."""

    name: str
    read_only: bool


class Users:
    """The users in a member's folder. Changes block, enter the audit trail, and raise `SettingsError` or `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self._directory = folder.web_users
        self._trail = AuditTrail(folder)
        self._first_approvals = FirstApprovals(folder)

    def all(self) -> list[Account]:
        """The users by name."""
        return [account for name in self._names() if (account := self.get(name)) is not None]

    def get(self, name: str) -> Account | None:
        """The user with this name. A file that cannot be read grants nothing."""
        if not is_name(name):
            return None
        try:
            account = _parse(self._path(name).read_bytes())
        except OSError, ValueError:
            return None
        return account if account.name == name else None

    def resolve(self, name: str) -> str:
        """The user whose alias this name is, or else the name itself."""
        account = self.get(name)
        return name if account is None else account.alias_of or name

    def named_by(self, secret: str) -> Account | None:
        """The user that a link or a token names, whether or not it is valid."""
        return self.get(unquote(secret.rpartition("~")[0]))

    def holder(self, kind: CredentialKind, secret: str) -> Account | None:
        """The user whose current link or token this is."""
        account, key = self.named_by(secret), secret.rpartition("~")[2]
        credential = None if account is None else account.credentials.get(kind)
        if credential is None or credential.is_expired:
            return None
        return account if secrets.compare_digest(_hash(key).encode(), credential.key_sha256.encode()) else None

    def add(self, name: str, roles: Iterable[str]) -> None:
        """Add a user without a link or a token."""
        with self._locked():
            account = self.get(name) or _new_account(name)
            if account.roles:
                raise SettingsError(
                    Message.of(
                        "the user {name} already exists; use {lepton user roles} to change their roles, or "
                        "{lepton user renew} for a new link or token",
                        name=name,
                    )
                )
            self._grant("user-added", account.model_copy(update={"roles": (new := parse_roles(roles))}), roles=new)

    def set_roles(self, name: str, roles: Iterable[str]) -> None:
        """Replace a user's roles, also in their open sessions."""
        with self._locked():
            old, new = self._existing(name), parse_roles(roles)
            if not {"approver", "admin"}.intersection(new):
                self._drop_approvals(name)
            save = self._restrict if set(new) <= {*old.roles, "viewer"} else self._grant
            save("roles-changed", old.model_copy(update={"roles": new}), roles=new, before=old.roles)

    def issue(self, name: str, kind: CredentialKind, valid_s: int) -> str:
        """Create the secret of a link or a token, which replaces the user's earlier one."""
        key = secrets.token_hex(16)
        credential = Credential(key_sha256=_hash(key), expires_s=int(time.time()) + valid_s)
        with self._locked():
            old = self._existing(name)
            if not old.roles:
                raise SettingsError(
                    Message.of("{name} has no roles; to give them one, run: {lepton user roles} {name} ROLE", name=name)
                )
            if kind == "link" and name.startswith(SSO_PREFIX):
                raise SettingsError(f"{name} uses single sign-on, and gets no link; for an API token, add --token")
            new = old.model_copy(update={"credentials": {**old.credentials, kind: credential}})
            self._grant(f"{kind}-issued", new, expires=iso(credential.expires_s * 1000))
        return f"{_encode(name)}~{key}"

    def revoke(self, name: str, kind: CredentialKind) -> bool:
        """End a user's token, or their link and its sessions. Returns whether they had one."""
        with self._locked():
            old = self._existing(name)
            if kind in old.credentials:
                kept = {other: credential for other, credential in old.credentials.items() if other != kind}
                self._restrict(f"{kind}-revoked", old.model_copy(update={"credentials": kept}))
        return kind in old.credentials

    def revoke_all(self) -> list[str]:
        """End all links, sessions and tokens, as the daemon. Returns the names of those who had any."""
        if not self._names():
            return []
        with self._locked():
            names = [name for name in self._names() if (account := self.get(name)) is None or account.credentials]
            for name in names:
                # A file that cannot be read now may become readable later.
                self._write((self.get(name) or Account(name=name)).model_copy(update={"credentials": {}}))
                self._trail.record("credentials-voided", actor=None, user=name)
        return names

    def assign(self, name: str, subject: Literal["study", "job", "task"], id_: str) -> None:
        """Let an analyst use a job or a task, or all versions of the study whose first version this is."""
        with self._locked():
            old = self.get(name) or _new_account(name)
            if id_ not in old.assigned:
                new = old.model_copy(update={"assigned": (*old.assigned, id_)})
                self._grant("user-assigned", new, **{subject: id_})

    def unassign(self, name: str, subject: Literal["study", "job", "task"], id_: str) -> None:
        """Undo `assign`."""
        with self._locked():
            old = self._existing(name)
            if id_ not in old.assigned:
                raise SettingsError(
                    Message.of(
                        "{name} is not assigned to that {subject}; to check, run: {lepton user list}",
                        name=name,
                        subject=subject,
                    )
                )
            new = old.model_copy(update={"assigned": tuple(other for other in old.assigned if other != id_)})
            self._restrict("user-unassigned", new, **{subject: id_})

    def alias(self, sso_name: str, name: str) -> None:
        """Let a name of single sign-on act as a user, who gets its assignments. Its own token ends."""
        if not sso_name.startswith(SSO_PREFIX) or name.startswith(SSO_PREFIX):
            raise SettingsError(f"give a name that begins with {SSO_PREFIX} and then a user whose name does not")
        with self._locked():
            user, old = self._existing(name), self.get(sso_name) or _new_account(sso_name)
            assigned = tuple(dict.fromkeys((*user.assigned, *old.assigned)))
            self._grant("alias-added", user.model_copy(update={"assigned": assigned}), identity=sso_name)
            self._write(Account(name=sso_name, alias_of=name))

    def remove(self, name: str) -> None:
        """Delete a user with their link, token, assignments and aliases."""
        with self._locked():
            if name not in self._names():
                raise _unknown(name)
            for removed in (*(account.name for account in self.all() if account.alias_of == name), name):
                self._drop_approvals(removed)
                self._path(removed).unlink()
            sync_folder(self._directory)
            self._trail.record("user-removed", actor=caller(), user=name)

    def _drop_approvals(self, name: str) -> None:
        self._first_approvals.drop(lambda first: first.person == name, "its approver lost that role")

    def _grant(self, event: str, account: Account, **fields: Any) -> None:
        """Rights are only granted on the record."""
        if account.alias_of is not None:
            raise SettingsError(f"{account.name} is an alias of {account.alias_of}; use that name instead")
        self._trail.require(event, actor=caller(), user=account.name, **fields)
        self._write(account)

    def _restrict(self, event: str, account: Account, **fields: Any) -> None:
        """Rights end even if the trail cannot be written."""
        self._write(account)
        self._trail.record(event, actor=caller(), user=account.name, **fields)

    def _write(self, account: Account) -> None:
        write_atomically(self._path(account.name), account.model_dump_json().encode(), mode=PRIVATE_MODE)

    def _path(self, name: str) -> Path:
        return self._directory / f"{_encode(name)}.json"

    def _existing(self, name: str) -> Account:
        if (account := self.get(name)) is None:
            raise _unknown(name)
        return account

    def _names(self) -> list[str]:
        return sorted(filter(is_name, (unquote(path.stem) for path in self._directory.glob("*.json"))))

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Otherwise the daemon, recording an assignment, could write back a token that was just revoked."""
        make_private_folder(self._directory)
        lock = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield
        finally:
            os.close(lock)


def parse_roles(names: Iterable[str]) -> tuple[Role, ...]:
    """Distinct roles from their names, which commas may also separate. Raises `SettingsError`."""
    given = {part.strip() for name in ([names] if isinstance(names, str) else names) for part in name.split(",")}
    if not given or not given <= set(ROLES):
        problem = f"unknown role {min(given.difference(ROLES))!r}" if given else "a user needs a role"
        raise SettingsError(f"{problem}; choose from {', '.join(ROLES)}")
    return tuple(role for role in ROLES if role in given)


def is_name(name: str) -> bool:
    """Whether a user can have this name."""
    if name.startswith(SSO_PREFIX):
        return name.isprintable() and len(SSO_PREFIX) < len(_encode(name)) <= _ENCODED_NAME_MAX
    return _NAME.fullmatch(name) is not None


def _encode(name: str) -> str:
    """A name as part of a file name or a token."""
    return quote(name, safe="@:")


def _new_account(name: str) -> Account:
    if not is_name(name):
        raise SettingsError(
            f"invalid user name {name!r}: use 1 to 63 characters of a-z, 0-9, '.', '_', '@' and '-'; begin with a "
            "letter or digit"
        )
    if name == OWNER:
        raise SettingsError(f"the user name {OWNER} is reserved for links without a name; choose another")
    return Account(name=name)


def _parse(content: bytes) -> Account:
    fields = json.loads(content)
    if not isinstance(fields, Mapping) or "read_only" not in fields:
        return Account.model_validate_json(content)
    old = _LinkOnly.model_validate_json(content)
    link = Credential(key_sha256=old.key_sha256, expires_s=old.expires_s)
    return Account(name=old.name, roles=("viewer" if old.read_only else "admin",), credentials={"link": link})


def _unknown(name: str) -> SettingsError:
    return SettingsError(Message.of("this member has no user {name!r}; to list them: {lepton user list}", name=name))


def _hash(key: str) -> str:
    return hashlib.sha256(key.encode()).hexdigest()
