"""Dashboard login: anyone who can read the member's folder can create a link with an expiring token.

The running daemon writes the dashboard's address and a secret to `DIR/web.json`. Tokens are signed with that secret
(HMAC-SHA256), so a link can be created without contacting the daemon, and the daemon stores no sessions.
"""

import hashlib
import hmac
import json
import secrets
import time
from dataclasses import asdict, dataclass, field
from typing import Literal
from urllib.parse import urlsplit

from node.app.folder.settings import Folder, SettingsError
from node.edge.storage import PRIVATE_MODE, write_atomically

LINK_S = 600
"""The lifetime of a login link."""
VISIT_S = 12 * 3_600
"""The lifetime of a browser session."""

MAC_DIGITS = 32
"""The MAC is truncated to 128 bits, so that a link fits on a line."""

Use = Literal["link", "visit", "attempt"]


@dataclass(frozen=True, slots=True)
class Login:
    """Where a dashboard listens, and the secret that signs its tokens."""

    address: str
    """The base URL, such as `http://127.0.0.1:43211`."""
    secret: str = field(default_factory=lambda: secrets.token_hex(32), repr=False)
    url: str | None = None
    """The base URL of a reverse proxy, from the settings."""

    @property
    def prefix(self) -> str:
        """The path of `url`, such as `/lepton`. Empty at the root."""
        return urlsplit(self.url or "").path

    @property
    def public_origin(self) -> str:
        """`url` without its path. Empty without a proxy."""
        return (self.url or "").removesuffix(self.prefix)

    def link(self, token: str | None = None) -> str:
        """The login URL for a named user's token, or else one with full access that is valid for `LINK_S` seconds."""
        return f"{self.url or self.address}/enter?token={token or self.token('link', LINK_S)}"

    def token(self, use: Use, seconds: int, subject: str = "") -> str:
        """A token that is valid for `seconds`, and only for this `subject`."""
        until = str(int(time.time()) + seconds)
        return f"{until}.{self._mac(use, until, subject)}"

    def admits(self, use: Use, token: str, subject: str = "") -> bool:
        """Whether the token is authentic, unexpired and issued for `use` and `subject`."""
        until, _, mac = token.partition(".")
        is_authentic = hmac.compare_digest(mac.encode(), self._mac(use, until, subject).encode())
        return is_authentic and int(until) > time.time()

    def _mac(self, use: Use, until: str, subject: str) -> str:
        message = f"{use}.{until}.{subject}".encode()
        return hmac.new(self.secret.encode(), message, hashlib.sha256).hexdigest()[:MAC_DIGITS]


def publish(folder: Folder, login: Login) -> None:
    """Write `web.json`, from which commands create login links. Raises `OSError`."""
    write_atomically(folder.web, json.dumps(asdict(login)).encode(), mode=PRIVATE_MODE)


def login_of(folder: Folder) -> Login:
    """Read the running daemon's `web.json`. Raises `SettingsError` if it serves no dashboard."""
    try:
        return Login(**json.loads(folder.web.read_text()))
    except FileNotFoundError as error:
        raise SettingsError(
            f"the daemon of {folder.root} serves no dashboard: check for `enabled = false` under [web] in "
            f"{folder.settings.name}, then restart the daemon"
        ) from error
