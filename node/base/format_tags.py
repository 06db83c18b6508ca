"""Reads the format tag at the start of a file, such as `lepton votes 3`."""

import re
from pathlib import Path

from node import __version__

_TAG = re.compile(rb"(lepton [a-z]+) ([0-9]{1,9})(?:\n|\Z)")


def explain_newer_tag(path: Path, content: bytes, own_tag: bytes) -> str | None:
    """The error message if `content` starts with a tag like `own_tag`, but a later one; otherwise None."""
    stored, own = _TAG.match(content), _TAG.match(own_tag)
    assert own is not None, "a tag is a name and a number"
    if stored is None or stored[1] != own[1] or int(stored[2]) <= int(own[2]):
        return None
    return needs_newer_release(path, "format", int(stored[2]), int(own[2]))


def needs_newer_release(path: Path, what: str, stored: int, supported: int) -> str:
    """The error message for a file whose format or protocol version (`what`) is above the supported one."""
    return (
        f"{path} needs a newer release of Lepton: it uses {what} {stored}, and Lepton {__version__} supports up to "
        f"{supported}; leave it as it is, and install a newer Lepton"
    )
