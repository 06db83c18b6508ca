"""The JSON documents of `lepton purge` and `keep_until`."""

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
    """What a member holds of an ended job, study or task, or held before it was purged."""

    kind: Literal["job", "study", "task"]
    id: str
    name: str
    earlier_versions: list[str]
    """The versions of the study that this one has replaced. The purge covers them too."""
    later_version: str | None
    """The last of the versions that have replaced the study. The purge covers none of them."""
    paths: list[PurgedPath]
    """At most 200."""
    unlisted_paths: int
    files: int
    """In all paths, including the unlisted ones."""
    bytes: int
    scope: str
    """Identifies what is listed. The daemon refuses to delete more than what was confirmed."""
    waits_for: list[str]
    """The running work that still needs the files."""
    notes: list[str]
    """For a task: the retries that are covered, and the other tasks for which inputs are kept."""
    is_purged: bool
    """Whether this call has purged it."""


class PurgeNotice(TypedDict):
    """A job or study that the daemon will purge soon, because of its `keep_until`."""

    kind: Literal["job", "study"]
    id: str
    keep_until: str
    """The last day, by this member's own records."""
    what: str
    """When it will be purged, or what that waits for."""
