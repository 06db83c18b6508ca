"""What drafts from rows and from the catalog share. It needs no pyarrow, which the small client lacks."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count

from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import ALL, Plan
from node.base.messages import Message

SINGLE_COHORTS_MAX = 64
IDENTIFIER = "keep it, so that results count persons and warn about repeated rows; none shows an id"
DATE = Message.of("a date; to derive a duration or an age from it, declare it with `date = true`")
_NAME_CHARACTERS_MAX = 90


@dataclass(frozen=True, slots=True)
class Draft:
    """A plan, and what its author should review."""

    plan: Plan
    comments: Mapping[str, str]
    """Remarks about the plan's columns, by name."""
    left_out: Mapping[str, str]
    """Why each other column is not in the plan."""
    notes: tuple[str, ...]
    """For the owner's screen only: they may name rare values."""
    unfilled: Mapping[str, str] = field(default_factory=dict)
    """For some columns, the key that the author must fill in. The plan has a placeholder for it."""
    guesses: Mapping[str, str] = field(default_factory=dict)
    """For some columns, how the plan changes their levels. Without a study file, the user must still confirm that."""
    undecided: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """For some columns, the suspected missing codes that the plan doesn't declare, because they may be values."""


def cohort_name(taken: Collection[str], where: Sequence[str], complete: Sequence[str]) -> str:
    """A free name that describes the cohort and needs no quoting in a shell."""
    text = " ".join([*where, *(["complete", *complete] if complete else [])])
    text = re.sub(r"!\s*duplicated", "not duplicated", text)
    for sign, word in ((">=", "from"), ("<=", "to"), ("!=", "not"), (">", "over"), ("<", "under")):
        text = text.replace(sign, f" {word} ")
    stem = "_".join(re.findall(r"\w+", text))[:_NAME_CHARACTERS_MAX] or ALL
    return next(name for number in count(1) if (name := stem if number == 1 else f"{stem}_{number}") not in taken)


def require_epsilon(epsilon: float | None) -> None:
    """Raises `AnalyticsError` if there is none."""
    if epsilon is None:
        raise AnalyticsError(
            Message.of("a private study needs a limit on what its queries reveal: pass {--epsilon}, such as 4")
        )
