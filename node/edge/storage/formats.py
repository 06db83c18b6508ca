"""Recognizes files that a newer release wrote, so that they are not mistaken for damaged ones."""

import re
from pathlib import Path

from node import __version__
from node.base.types import PROTOCOL_VERSION
from node.edge.storage.errors import NewerFormat

_TAG = re.compile(rb"(lepton [a-z]+) ([0-9]{1,9})(?:\n|\Z)")


def check_format(path: Path, stored: object, supported: int) -> None:
    """Raise `NewerFormat` if `stored` is a format number above `supported`."""
    if isinstance(stored, int) and stored > supported:
        raise _newer(path, "format", stored, supported)


def check_tag(path: Path, content: bytes, own_tag: bytes) -> None:
    """Raise `NewerFormat` if `content` starts with a tag like `own_tag`, such as `lepton votes 3`, but a later one."""
    stored, own = _TAG.match(content), _TAG.match(own_tag)
    assert own is not None, "a tag is a name and a number"
    if stored is not None and stored[1] == own[1]:
        check_format(path, int(stored[2]), int(own[2]))


def check_protocol(path: Path, stored: object) -> None:
    """Raise `NewerFormat` if `stored` is a protocol version of the ledger that this release cannot execute."""
    if isinstance(stored, int) and stored > PROTOCOL_VERSION:
        raise _newer(path, "protocol version", stored, PROTOCOL_VERSION)


def _newer(path: Path, what: str, stored: int, supported: int) -> NewerFormat:
    return NewerFormat(
        f"{path} needs a newer release of Lepton: it uses {what} {stored}, and Lepton {__version__} supports up to "
        f"{supported}; leave it as it is, and install a newer Lepton"
    )
