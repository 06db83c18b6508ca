"""Servers' addresses, and the tokens that `lepton login` keeps in the user's configuration folder."""

import ipaddress
import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import TypeAdapter, ValidationError

from node.api.errors import InvalidArgument
from node.api.remote.errors import Unauthorized
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.messages import Message


@dataclass(frozen=True, slots=True)
class Login:
    """How to reach one server."""

    url: str
    token: str = field(repr=False)
    ca_file: Path | None = None
    """The certificates to trust instead of the system's, in PEM format."""


_STORED = TypeAdapter(list[Login])


def server_url(text: str) -> str:
    """The usual spelling of a server's address. Raises `InvalidArgument` unless a token may be sent there."""
    # The text is not quoted, because it may be a login link or a token.
    advice = "give the server's address without a user, query or fragment, such as https://lepton.north.example"
    if not re.fullmatch(r"(?i)https?://[\w.:\[\]-]+(/[\w.~%/-]*)?", text):
        raise InvalidArgument(advice)
    try:
        parts = urlsplit(text)
        host, port = parts.hostname or "", parts.port
    except ValueError as error:
        raise InvalidArgument(advice) from error
    if parts.scheme == "http" and not _is_loopback(host):
        raise InvalidArgument(f"plain HTTP would send your token to {host} unencrypted; use https://")
    is_usual_port = port in (None, {"http": 80, "https": 443}[parts.scheme])
    authority = (f"[{host}]" if ":" in host else host) + ("" if is_usual_port else f":{port}")
    return f"{parts.scheme}://{authority}{parts.path.rstrip('/')}"


def find_login(url: str, token: str | None = None, ca_file: Path | str | None = None) -> Login:
    """Complete the arguments from the environment, and then from the stored login. Raises `ExplainedError`."""
    url = server_url(url)
    stored = stored_logins().get(url, Login(url, ""))
    token = ((os.environ.get("LEPTON_TOKEN") or stored.token) if token is None else token).strip()
    if not token:
        raise Unauthorized(f"there is no token for {url}; run `lepton login {url}`, or set LEPTON_TOKEN")
    if not re.fullmatch("[!-~]{1,1000}", token):
        raise Unauthorized(
            Message.of("this is not a token: paste only the token that `{lepton user add elsewhere} --token` printed")
        )
    ca_file = ca_file or os.environ.get("LEPTON_CA_FILE") or stored.ca_file
    return Login(url, token, None if ca_file is None else Path(ca_file).expanduser().absolute())


def logins_file() -> Path:
    """The file of stored logins."""
    configured = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    return (configured if configured.is_absolute() else Path.home() / ".config") / "lepton" / "logins.json"


def stored_logins() -> dict[str, Login]:
    """The logins by address. Raises `InvalidArgument`, `OSError`."""
    try:
        return {login.url: login for login in _STORED.validate_json(logins_file().read_bytes())}
    except FileNotFoundError:
        return {}
    except ValidationError:
        # Its details would quote the tokens.
        raise InvalidArgument(f"{logins_file()} is damaged; delete it, and run `lepton login` again") from None


def store_logins(logins: dict[str, Login]) -> None:
    """Replace the stored logins. Only the user can read them. Raises `OSError`."""
    logins_file().parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with atomic_write(logins_file(), mode=PRIVATE) as file:
        file.write(_STORED.dump_json([*logins.values()], indent=2))


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
