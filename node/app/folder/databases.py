"""A member's database sources. No message here may quote a URL or a password."""

from pathlib import Path

from node.app.folder.settings import Folder, Settings, SettingsError
from node.edge.databases import Database
from node.edge.databases.connection import sqlite_file
from node.edge.storage import is_exposed

PASSWORD_BYTES_MAX = 16 << 10
"""Cloud databases use access tokens as passwords."""


def read_database(root: Path, settings: Settings, name: str) -> Database:
    """The source `name` of the member in `root`, with its password. Raises `SettingsError`."""
    if name not in settings.sources:
        # A user may have put a URL in the name's place.
        table = "[sources.NAME]" if ":" in name else f"[sources.{name}]"
        known = f"it has {', '.join(settings.sources)}" if settings.sources else "see docs/databases.md"
        raise SettingsError(f"{Folder(root).settings} has no such source: add a {table} table with a url ({known})")
    source = settings.sources[name]
    password = None if source.password_file is None else _read_password(root / source.password_file, name)
    return Database(name, source.url, password, root)


def source_files(root: Path, settings: Settings) -> list[Path]:
    """The password files and SQLite databases of all sources."""
    sources = settings.sources.values()
    databases = [file for source in sources if (file := sqlite_file(source.url, root)) is not None and file.is_file()]
    return [*(root / source.password_file for source in sources if source.password_file), *databases]


def _read_password(file: Path, name: str) -> str:
    try:
        with file.open("rb") as stream:
            content = stream.read(PASSWORD_BYTES_MAX + 1)
    except (OSError, ValueError) as error:
        # Omit the path: a user may have put the password itself in its place.
        reason = error.strerror if isinstance(error, OSError) else "invalid path"
        raise SettingsError(
            f"cannot read the password of source {name} ({reason}): check password_file in [sources.{name}]"
        ) from None
    if is_exposed(file):
        raise SettingsError(f"other users of this machine can read the password of source {name}: run chmod 600 {file}")
    password = content.decode("utf-8-sig", "replace").rstrip("\r\n")
    if not password or len(content) > PASSWORD_BYTES_MAX or any(char in password for char in "\0\r\n\ufffd"):
        raise SettingsError(f"{file} must contain one line of UTF-8 text: the password of source {name}")
    return password
