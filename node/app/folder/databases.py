"""A member's database sources. No message here may quote a URL or a password."""

from pathlib import Path

from node.app.folder.secret_files import read_secret
from node.app.folder.settings import Folder, Settings, SettingsError
from node.edge.databases import Database
from node.edge.databases.connection import sqlite_file


def read_database(root: Path, settings: Settings, name: str) -> Database:
    """The source `name` of the member in `root`, with its password. Raises `SettingsError`."""
    if name not in settings.sources:
        # A user may have put a URL in the name's place.
        table = "[sources.NAME]" if ":" in name else f"[sources.{name}]"
        known = f"it has {', '.join(settings.sources)}" if settings.sources else "see docs/databases.md"
        raise SettingsError(f"{Folder(root).settings} has no such source: add a {table} table with a url ({known})")
    source = settings.sources[name]
    password = None
    if source.password_file is not None:
        setting = f"password_file in [sources.{name}]"
        password = read_secret(root / source.password_file, f"the password of source {name}", setting)
    return Database(name, source.url, password, root)


def source_files(root: Path, settings: Settings) -> list[Path]:
    """The password files and SQLite databases of all sources."""
    sources = settings.sources.values()
    databases = [file for source in sources if (file := sqlite_file(source.url, root)) is not None and file.is_file()]
    return [*(root / source.password_file for source in sources if source.password_file), *databases]
