"""Detects changes to a vault's data sets without reading their records."""

from contextlib import suppress
from pathlib import Path
from typing import Final

_PLACES: Final = ("sets/*", "received/sets/*/*", "originals/*.originals", "exclusions/*.ids", "exclusions/retired")


def content_stamp(vault: Path) -> frozenset[tuple[str, int]]:
    """It changes with the versions, originals and exclusions, except within one tick of the file system's clock."""
    stamps = set()
    for pattern in _PLACES:
        for path in vault.glob(pattern):
            with suppress(FileNotFoundError):
                stamps.add((path.name, path.stat().st_mtime_ns))
    return frozenset(stamps)
