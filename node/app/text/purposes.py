"""Compares the purposes that people state for data sets, studies and jobs."""

from collections.abc import Iterable
from dataclasses import dataclass

from node.base.messages import Message


@dataclass(frozen=True, slots=True)
class SourcePurpose:
    """What a data set, from which another is derived, was registered for."""

    data: str
    purpose: str


def is_same_purpose(first: str, second: str) -> bool:
    """Whether they differ at most in case and spacing."""
    return first.casefold().split() == second.casefold().split()


def source_warnings(data: str, sources: Iterable[SourcePurpose], purpose: str) -> list[str]:
    """One for each source of the data set that is registered for another purpose."""
    return [
        Message.finding(
            "source-purpose-differs",
            "{data} has rows of {source}, which is registered for “{registered}”, but would be used for “{purpose}”.",
            data=data,
            source=source.data,
            registered=source.purpose,
            purpose=purpose,
        )
        for source in dict.fromkeys(sources)
        if source.purpose and not is_same_purpose(source.purpose, purpose)
    ]
