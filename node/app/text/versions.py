"""Versions of Lepton, and of installed packages that must match across all members."""

import re
from importlib import metadata

_VERSION = re.compile(r"([0-9]{1,6})\.([0-9]{1,6})\.([0-9]{1,6})(?:\+[0-9a-z.]{1,12})?")


def installed_cel_version() -> str:
    """The version of cel-expr-python, which evaluates the conditions in contracts."""
    return metadata.version("cel-expr-python")


def release_numbers(version: str) -> tuple[int, ...]:
    """The numbers in a release's name, for comparisons; empty if a peer has reported something else."""
    match = _VERSION.fullmatch(version)
    return () if match is None else tuple(map(int, match.groups()))
