"""Lepton's own fixed words, such as a state or a kind, as parts of a message that the dashboard can translate."""

from collections.abc import Iterable

from node.base.messages import SENTENCE, Message


def word(text: str) -> str:
    """A fixed word or phrase that is chosen at run time. Never pass text that a user wrote."""
    return Message(text, name=SENTENCE)


def words(texts: Iterable[str]) -> str:
    """A list of fixed words, separated by commas."""
    return Message(", ").join(map(word, texts))
