"""Lists what a member uses outside its folder, and an archive therefore lacks."""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Final

from pydantic import BaseModel

from node.app.admin.archive.contents import is_archived, is_data_link
from node.app.admin.archive.records import Outside
from node.app.folder.settings import Folder, Settings
from node.app.folder.vaults import write_private
from node.edge.vault.locations import S3_SCHEMES, redact
from node.edge.vault.records import Records

LISTED_MAX: Final = 100
CHARACTERS_MAX: Final = 1_000


def outside_of(folder: Folder, settings: Settings, links: Mapping[PurePosixPath, str]) -> tuple[Outside, ...]:
    """`links` are those in the folder that are not followed. Raises `OSError`."""
    items = [*_in_settings(folder, settings), *_in_vault(folder, settings), *_linked(folder, links)]
    listed = [Outside(printable(item.what), printable(item.place)) for item in items[:LISTED_MAX]]
    if len(items) > LISTED_MAX:
        listed.append(Outside(f"{len(items) - LISTED_MAX} more", "see the links in the folder"))
    return tuple(listed)


def printable(text: str) -> str:
    """Bounded UTF-8, which a file's name need not be."""
    return text.encode(errors="replace").decode()[:CHARACTERS_MAX]


def _in_settings(folder: Folder, settings: Settings) -> Iterator[Outside]:
    named = dict(_file_settings(settings, ""))
    if settings.learning.files is not None:
        named["learning.files"] = settings.learning.files
    for setting, name in named.items():
        if not is_archived(folder.root, folder.root / name):
            yield Outside(f"{setting} in node.toml", os.path.realpath(folder.root / name))
    for name, source in settings.sources.items():
        yield Outside(f"the database {name}", redact(source.url))


def _file_settings(table: BaseModel | dict[str, object], prefix: str) -> Iterator[tuple[str, str]]:
    for key, value in dict(table).items():
        if isinstance(value, BaseModel | dict):
            yield from _file_settings(value, f"{prefix}{key}.")
        elif isinstance(value, str) and key.endswith("_file"):
            yield f"{prefix}{key}", value


def _in_vault(folder: Folder, settings: Settings) -> Iterator[Outside]:
    records = Records(folder.vault, settings.org_id, write_private)
    names = defaultdict[str, set[str]](set)
    for name in records.names():
        for version in records.look(name)[0]:
            names[version.place].add(name)
    for place, stored in names.items():
        if "://" in place or not is_archived(folder.root, Path(place)):
            credentials = ", and the S3 credentials" if place.startswith(S3_SCHEMES) else ""
            yield Outside(f"the encrypted rows of {', '.join(sorted(stored))}{credentials}", redact(place))


def _linked(folder: Folder, links: Mapping[PurePosixPath, str]) -> Iterator[Outside]:
    for path in links:
        target = os.path.realpath(folder.root / path)
        if not is_data_link(path):
            yield Outside(f"the link {path} and its target", target)
        elif not is_archived(folder.root, folder.root / path):
            yield Outside(f"the data that {path} links to", target)
