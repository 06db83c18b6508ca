"""Sends messages through Apprise. No error or log line may quote a URL, which can contain a password."""

import hashlib
import logging
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.folder.notification_settings import Notifications
from node.app.folder.settings import SettingsError
from node.base.config_files import read_config_text
from node.base.errors import EXPLAINED
from node.base.extras import install_extra
from node.edge.storage import is_exposed


@dataclass(frozen=True, slots=True)
class Destination:
    """One URL of the settings."""

    name: str
    """Where the URL is in the settings."""
    key: str
    """Identifies it across restarts."""
    send: Callable[[str, str], str]
    """Takes a title and a body, and returns why it failed, or an empty string. Blocking."""


def read_destinations(root: Path, settings: Notifications) -> list[Destination]:
    """The destinations of the member in `root`. Blocking. Raises `SettingsError`."""
    names = {url: f"entry {at} of urls" for at, url in enumerate(settings.urls, 1)}
    if settings.urls_file is not None:
        lines = enumerate(map(str.strip, _read_private(root / settings.urls_file).splitlines()), 1)
        names |= {url: f"line {at} of urls_file" for at, url in lines if url and not url.startswith("#")}
    logger = logging.getLogger("apprise")
    logger.addFilter(_reduce_to_cause)
    logger.setLevel(logging.WARNING)
    logger.propagate = False
    return [Destination(name, _key(url), partial(_send, url)) for url, name in names.items()]


def _read_private(file: Path) -> str:
    try:
        if not is_exposed(file):
            return read_config_text(file)
    except (*EXPLAINED, ValueError):
        # Omit the path: a user may have put a URL in its place.
        raise SettingsError("cannot read urls_file: check that it names a text file") from None
    raise SettingsError(f"other users of this machine can read urls_file: run chmod 600 {file}")


def _key(url: str) -> str:
    return hashlib.sha256(url.encode()).hexdigest()[:8]


def _send(url: str, title: str, body: str) -> str:
    try:
        import apprise
    except ImportError:
        return f"Apprise is not installed. Install it: {install_extra('notifications')}"
    sender = apprise.Apprise(asset=apprise.AppriseAsset(app_id="Lepton", app_desc="Lepton", async_mode=False))
    if not sender.add(url):
        if url.lower().startswith(("http://", "https://")):
            return "it is not a valid Apprise URL; for a generic webhook, write jsons:// in place of https://"
        return "it is not a valid Apprise URL"
    result = sender.notify(title=title, body=body, body_format=apprise.NotifyFormat.TEXT)
    if result:
        return ""
    cause = next((f" ({entry.message})" for entry in result.logs()), "")
    return f"the service was unreachable or refused the message{cause}; to see why, run: apprise -vv -b test 'URL'"


def _reduce_to_cause(record: logging.LogRecord) -> bool:
    """Apprise's own messages quote URLs. Replace one with the cause that it states, or else drop it."""
    message = record.getMessage()
    if status := re.search(r"\berror=([1-5][0-9][0-9])\.?$", message):
        record.msg = f"HTTP status {status[1]}"
    elif "connection error" in message.lower():
        record.msg = "the connection or the login failed"
    else:
        return False
    record.args, record.exc_info = (), None
    return True
