"""Recognizes files that a newer release wrote, so that they are not mistaken for damaged ones."""

from pathlib import Path

from node.base.format_tags import explain_newer_tag, needs_newer_release
from node.base.types import PROTOCOL_VERSION
from node.edge.storage.errors import NewerFormat


def check_format(path: Path, stored: object, supported: int) -> None:
    """Raise `NewerFormat` if `stored` is a format number above `supported`."""
    if isinstance(stored, int) and stored > supported:
        raise NewerFormat(needs_newer_release(path, "format", stored, supported))


def check_tag(path: Path, content: bytes, own_tag: bytes) -> None:
    """Raise `NewerFormat` if `content` starts with a tag like `own_tag`, such as `lepton votes 3`, but a later one."""
    if message := explain_newer_tag(path, content, own_tag):
        raise NewerFormat(message)


def check_protocol(path: Path, stored: object) -> None:
    """Raise `NewerFormat` if `stored` is a protocol version of the ledger that this release cannot execute."""
    if isinstance(stored, int) and stored > PROTOCOL_VERSION:
        raise NewerFormat(needs_newer_release(path, "protocol version", stored, PROTOCOL_VERSION))
