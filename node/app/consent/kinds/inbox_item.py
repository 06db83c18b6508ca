"""Describes something that waits for a person, once for all interfaces."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class InboxItem:
    """Nothing in it may depend on the values of rows."""

    id: str
    """That of its subject, such as a proposal's in hexadecimal."""
    text: str
    """An English format string over `facts`. The dashboard translates it, so it must be a literal."""
    facts: Mapping[str, str]
    """They may have other members' text."""
    title: str
    """For notifications, which leave the member. It has no text that anyone can choose."""
    page: str
    """The dashboard's page on which to act."""
    command: str
    """The command with which to begin."""
    operation: str
    """The name of an operation that decides it. Only users who may perform that see the item."""
