"""Who is responsible for a job or a study, and how long members keep its files. The ledger only bounds the values."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from node.base.codec import versioned
from node.base.text import is_text

ABOUT_SINCE: Final = 4
"""The protocol version from which proposals can have an `About`, and members a contact."""
CHARACTERS_MAX: Final = {"investigator": 100, "contact": 200, "ethics_reference": 100, "description": 2_000}
BYTES_MAX: Final = 4_000
"""Of all texts together, so that they fit into one named term of a job."""
KEEP_UNTIL_SINCE: Final = 5
"""The protocol version from which an `About` can have `keep_until_ms`. Earlier releases cannot decode such a record."""
_DAY_MS: Final = 86_400_000
_KEEP_UNTIL_MS_MAX: Final = 253_402_300_800_000
"""The end of the year 9999."""


@versioned("keep_until_ms", original=None)
@dataclass(frozen=True, slots=True)
class About:
    """Any of the texts may be empty. Only `description` may have several lines."""

    investigator: str = ""
    contact: str = ""
    ethics_reference: str = ""
    description: str = ""
    keep_until_ms: int | None = None
    """The midnight in UTC from which each daemon purges its own files. See docs/stopping.md#delete-a-job-or-study."""


def texts_of(about: About | None) -> dict[str, str]:
    """The texts that are not empty, by field."""
    return {name: text for name in CHARACTERS_MAX if (text := getattr(about or About(), name))}


def about_of(texts: Mapping[str, str], keep_until_ms: int | None = None) -> About | None:
    """The inverse of `texts_of` and `keep_until_of`."""
    about = About(**texts, keep_until_ms=keep_until_ms)
    return None if about == About() else about


def keep_until_of(about: About | None) -> int | None:
    """The `keep_until_ms` of a job or study, if it has one."""
    return None if about is None else about.keep_until_ms


def why_not_kept(about: About | None, time_ms: int, expires_ms: int = 0) -> str | None:
    """Why the ledger refuses `keep_until_ms` at this time; None if it accepts it. Only a study has `expires_ms`."""
    if (until_ms := keep_until_of(about)) is None:
        return None
    if until_ms % _DAY_MS or until_ms > _KEEP_UNTIL_MS_MAX:
        return "`keep_until` must be the end of a day in UTC, before the year 10000."
    if until_ms <= time_ms:
        return "`keep_until` has passed. Propose a file with a later date."
    if until_ms < expires_ms:
        return "`keep_until` is before the study's `expires`. Propose a file with a later date, or an earlier expiry."
    return None


def why_not_about(about: About) -> str | None:
    """Why the ledger refuses these texts; None if it accepts them."""
    if about == About():
        return "Omit the description of a proposal if it is empty."
    texts = texts_of(about)
    for name, text in texts.items():
        if not is_text(text, CHARACTERS_MAX[name], lines=name == "description"):
            form = "text" if name == "description" else "one line"
            return f"`{name}` must be {form} of at most {CHARACTERS_MAX[name]} characters, without control characters."
    if sum(len(text.encode()) for text in texts.values()) > BYTES_MAX:
        return f"Shorten `description`: together, the texts have at most {BYTES_MAX} bytes in UTF-8."
    return None
