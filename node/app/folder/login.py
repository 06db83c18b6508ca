"""Lets whoever can read the member's folder into its dashboard: by a link whose token expires.

The running daemon writes where the dashboard listens, and a secret, to `DIR/web.json`. Tokens are signed with that
secret, so a link can be made without asking the daemon, and the daemon keeps no list of them.
"""

import hashlib
import hmac
import json
import secrets
import time
from dataclasses import asdict, dataclass, field
from typing import Literal

from node.app.folder.settings import Folder, SettingsError
from node.edge.storage import PRIVATE_MODE, write_atomically

LINK_S = 600
"""How long a printed link opens the dashboard."""
VISIT_S = 12 * 3_600
"""How long a browser stays signed in."""

MARK_DIGITS = 32
"""128 bits, so that a link fits on a line."""

Use = Literal["link", "visit"]


@dataclass(frozen=True, slots=True)
class Login:
    """Where a dashboard listens, and the secret that signs its tokens."""

    address: str
    """As a browser takes it: `http://127.0.0.1:43211`."""
    secret: str = field(default_factory=lambda: secrets.token_hex(32), repr=False)

    def link(self) -> str:
        """An address that signs a browser in, for the next `LINK_S` seconds."""
        return f"{self.address}/enter?token={self.token('link', LINK_S)}"

    def token(self, use: Use, seconds: int) -> str:
        """A token that is valid for so many seconds."""
        until = str(int(time.time()) + seconds)
        return f"{until}.{self._mark(use, until)}"

    def admits(self, use: Use, token: str) -> bool:
        """Whether this is a token for this use that has not expired."""
        until, _, mark = token.partition(".")
        is_ours = hmac.compare_digest(mark.encode(), self._mark(use, until).encode())
        return is_ours and int(until) > time.time()

    def _mark(self, use: Use, until: str) -> str:
        return hmac.new(self.secret.encode(), f"{use}.{until}".encode(), hashlib.sha256).hexdigest()[:MARK_DIGITS]


def publish(folder: Folder, login: Login) -> None:
    """Write the entrance for this member's commands. Raises `OSError`."""
    write_atomically(folder.web, json.dumps(asdict(login)).encode(), mode=PRIVATE_MODE)


def login_of(folder: Folder) -> Login:
    """The entrance to the running daemon's dashboard. Raises `SettingsError` if it has none."""
    try:
        return Login(**json.loads(folder.web.read_text()))
    except FileNotFoundError as error:
        raise SettingsError(
            f"the daemon of {folder.root} serves no dashboard: look for `enabled = false` under [web] in "
            f"{folder.settings.name}, then start the daemon again"
        ) from error
