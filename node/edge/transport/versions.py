"""Protocol version negotiation: each side states its supported range, and both use the highest common version."""

from dataclasses import dataclass

VERSION_DIGITS_MAX = 5


@dataclass(frozen=True, slots=True)
class Versions:
    """All versions from `lowest` to `highest`."""

    lowest: int
    highest: int

    def common(self, other: Versions) -> int | None:
        """The highest version in both ranges; None if there is none."""
        highest = min(self.highest, other.highest)
        return highest if highest >= max(self.lowest, other.lowest) else None

    def __str__(self) -> str:
        return f"{self.lowest}-{self.highest}"


def parse_versions(text: str) -> Versions | None:
    """Parse the text form of `Versions`; None if it is invalid."""
    parts = text.split("-")
    if len(parts) != 2 or not all(_is_number(part) for part in parts):
        return None
    versions = Versions(int(parts[0]), int(parts[1]))
    return versions if 0 < versions.lowest <= versions.highest else None


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= VERSION_DIGITS_MAX
