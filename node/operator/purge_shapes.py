"""The JSON documents of `lepton purge`."""

from typing import Literal, TypedDict


class PurgedPath(TypedDict):
    """A file or folder that a purge deletes."""

    path: str
    """Relative to the member's folder."""
    content: str
    """What it holds, such as `outputs`."""
    files: int
    bytes: int


class Purge(TypedDict):
    """What a member holds of an ended job or study, or held before it was purged."""

    kind: Literal["job", "study"]
    id: str
    name: str
    earlier_versions: list[str]
    """The versions of the study that this one has replaced. The purge covers them too."""
    later_version: str | None
    """The amendment that has replaced the study. The purge doesn't cover it."""
    paths: list[PurgedPath]
    """At most 200."""
    unlisted_paths: int
    files: int
    """In all paths, including the unlisted ones."""
    bytes: int
    waits_for: list[str]
    """The running work that still needs the files."""
    is_purged: bool
    """Whether this call has purged it."""
