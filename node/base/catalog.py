"""Built-in programs, recognized by the SHA-256 of their current source or of any earlier one.

Jobs, tasks and model files contain a program's source, so they outlive the version that they were made with. An earlier
source is never executed, because the modules that it imports may be gone: the current one runs in its place.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path


class Catalog:
    """The built-in programs of one folder."""

    def __init__(self, folder: Path, digests: Mapping[str, Sequence[str]]) -> None:
        """`digests` has, for each file `NAME.py`, the digests of all its versions, the current one last."""
        self.folder = folder
        self.digests = digests

    @cached_property
    def sources(self) -> dict[str, str]:
        """The current sources, by name."""
        return {name: (self.folder / f"{name}.py").read_text("utf-8") for name in self.digests}

    def name_of(self, digest: str) -> str | None:
        """The program that has or had this digest; None for any other source."""
        return next((name for name, digests in self.digests.items() if digest in digests), None)

    def source_for(self, digest: str) -> str | None:
        """The current source of the program that has or had this digest; None for any other source."""
        name = self.name_of(digest)
        return None if name is None else self.sources[name]
