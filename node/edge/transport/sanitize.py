"""Sanitizes text from peers for logs and terminals."""


def legible(text: str) -> str:
    """Replace control characters, line breaks and other unprintable characters by spaces."""
    return "".join(character if character.isprintable() else " " for character in text)
