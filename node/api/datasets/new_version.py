"""The description of a version that is about to be added."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.base.types import OrgId


@dataclass(frozen=True, slots=True)
class NewVersion:
    """How a version is to be described and stored."""

    name: str
    label: str
    purpose: str
    place: str | None
    schema: str | None
    """The schema's full name, with its version."""
    holders: Sequence[OrgId]
    inherits_schema: bool = False
    """Whether the caller has named no schema, so that `schema` is that of the latest version."""
