"""Reads a secret from a private file that the settings name. No message here may quote it."""

from pathlib import Path

from node.app.folder.settings import SettingsError
from node.edge.storage import is_exposed

SECRET_BYTES_MAX = 16 << 10
"""Cloud databases use access tokens as passwords."""


def read_secret(file: Path, what: str, setting: str) -> str:
    """The one line in `file`. Errors call it `what`, and name the `setting` to check. Raises `SettingsError`."""
    try:
        with file.open("rb") as stream:
            content = stream.read(SECRET_BYTES_MAX + 1)
    except (OSError, ValueError) as error:
        # Omit the path: a user may have put the secret itself in its place.
        reason = error.strerror if isinstance(error, OSError) else "invalid path"
        raise SettingsError(f"cannot read {what} ({reason}): check {setting}") from None
    if is_exposed(file):
        raise SettingsError(f"other users of this machine can read {what}: run chmod 600 {file}")
    secret = content.decode("utf-8-sig", "replace").rstrip("\r\n")
    if not secret or len(content) > SECRET_BYTES_MAX or any(char in secret for char in "\0\r\n\ufffd"):
        raise SettingsError(f"{file} must contain one line of UTF-8 text: {what}")
    return secret
