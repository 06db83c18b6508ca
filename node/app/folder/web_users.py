"""The dashboard's named users. Each has one login link, and one file in `DIR/web-users/` with the hash of its key.

The daemon reads the file on every request, so a change takes effect at once, and needs no running daemon.
"""

import hashlib
import re
import secrets
import time

from pydantic import BaseModel, ConfigDict, ValidationError

from node.app.folder.settings import Folder, SettingsError
from node.edge.storage import PRIVATE_MODE, write_atomically
from node.edge.storage.files import make_private_folder, sync_folder

OWNER = "owner"
"""The user name that is logged for links without a name."""
DAY_S = 24 * 3_600
_NAME = re.compile(r"[a-z0-9][a-z0-9._@-]{0,62}")


class WebUser(BaseModel):
    """A named user of the dashboard."""

    model_config = ConfigDict(frozen=True, strict=True, extra="forbid")

    name: str
    read_only: bool
    expires_s: int
    """Unix time."""
    key_sha256: str

    @property
    def is_expired(self) -> bool:
        """Whether the link and its sessions have ended."""
        return self.expires_s <= time.time()


class WebUsers:
    """The named users in a member's folder."""

    def __init__(self, folder: Folder) -> None:
        self._directory = folder.web_users

    def issue(self, name: str, *, read_only: bool, valid_s: int) -> str:
        """Create a user's login token, which replaces any earlier one. Raises `SettingsError` and `OSError`."""
        if not _NAME.fullmatch(name):
            raise SettingsError(
                f"invalid user name {name!r}: use 1 to 63 characters of a-z, 0-9, '.', '_', '@' and '-'; begin with a "
                "letter or digit"
            )
        if name == OWNER:
            raise SettingsError(f"the user name {OWNER} is reserved for links without a name; choose another")
        key = secrets.token_hex(16)
        user = WebUser(name=name, read_only=read_only, expires_s=int(time.time()) + valid_s, key_sha256=_hash(key))
        make_private_folder(self._directory)
        write_atomically(self._directory / f"{name}.json", user.model_dump_json().encode(), mode=PRIVATE_MODE)
        return f"{name}~{key}"

    def revoke(self, name: str) -> None:
        """End a user's link and sessions. Raises `SettingsError` and `OSError`."""
        if name not in self._names():
            raise SettingsError(f"the dashboard has no user {name!r}; to list them: lepton web --list")
        (self._directory / f"{name}.json").unlink()
        sync_folder(self._directory)

    def revoke_all(self) -> list[str]:
        """End all links and sessions. Returns the users' names. Raises `OSError`."""
        names = self._names()
        for name in names:
            self.revoke(name)
        return names

    def all(self) -> list[WebUser]:
        """The users by name, including expired ones."""
        return [user for name in self._names() if (user := self.get(name)) is not None]

    def get(self, name: str) -> WebUser | None:
        """The user with this name. A file that cannot be read grants nothing."""
        if not _NAME.fullmatch(name):
            return None
        try:
            user = WebUser.model_validate_json((self._directory / f"{name}.json").read_bytes())
        except (OSError, ValidationError):
            return None
        return user if user.name == name else None

    def holder(self, token: str) -> WebUser | None:
        """The user whose current login token this is."""
        name, _, key = token.partition("~")
        user = self.get(name)
        if user is None or user.is_expired or not secrets.compare_digest(_hash(key).encode(), user.key_sha256.encode()):
            return None
        return user

    def _names(self) -> list[str]:
        return sorted(path.stem for path in self._directory.glob("*.json"))


def _hash(key: str) -> str:
    return hashlib.sha256(key.encode()).hexdigest()
