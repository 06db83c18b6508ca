"""Draws from a seed which faults happen in which order, so that a run can be repeated."""

import enum
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count

from node.base.types import OrgId


class FaultKind(enum.Enum):
    """What can be done to members and links; the value is shown."""

    KILL = "kill -9"
    STOP = "SIGSTOP"
    DISK_FULL = "disk full"
    HUNG_DISK = "disk hangs"
    CLOCK = "clock steps"
    CUT = "link cut"
    RESET = "link reset"
    SLOW = "link slow"
    ISOLATE = "member cut off"
    SPLIT = "network split"
    WIPE = "wiped"
    ROTATE = "keys rotated"
    VISIT = "a member joins and leaves"
    MANY = "kill -9 of more than a third"


HALTING = (FaultKind.SPLIT, FaultKind.MANY)
"""These leave no quorum. The network tolerates any one of the others."""
ON_LINKS = (FaultKind.CUT, FaultKind.RESET, FaultKind.SLOW)
ENDING = (FaultKind.KILL, FaultKind.DISK_FULL, FaultKind.WIPE, FaultKind.MANY)
"""These end a daemon."""
LASTS_S = (2.0, 14.0)
DELAYS_S = (0.02, 0.25)
STEPS_S = (-3_600, -300, -20, 20, 300, 3_600)
OVERLAP_SHARE = 0.5


@dataclass(frozen=True, slots=True)
class Fault:
    """One thing that goes wrong."""

    kind: FaultKind
    orgs: tuple[OrgId, ...]
    """Who is struck: both ends of a link, one side of a split, or the newcomer."""
    seconds: float = 0.0
    """The delay of a slow link, or the step of a clock."""

    def __str__(self) -> str:
        amount = f" by {self.seconds:g} s" if self.seconds else ""
        return f"{self.kind.value}{amount}: {', '.join(self.orgs)}"


@dataclass(frozen=True, slots=True)
class Episode:
    """One fault, or a second one during the first. Then all is healed, and everything must go on."""

    number: int
    faults: tuple[Fault, ...]
    lasts_s: float
    """How long the faults last after they were diagnosed."""

    def __str__(self) -> str:
        return "; meanwhile ".join(map(str, self.faults))


def episodes(seed: int, orgs: Sequence[OrgId], kinds: Sequence[FaultKind]) -> Iterator[Episode]:
    """Episodes without end. Every kind comes once before any comes again.

    Of n members, a fault that the network tolerates strikes at most (n - 1) // 3. Only such a fault is overlapped,
    by one at other members. The first member's daemon never ends, so that its memory is seen over the whole run.
    """
    rng = random.Random(seed)
    deck: list[FaultKind] = []
    for number in count(1):
        deck = deck or rng.sample(kinds, len(kinds))
        faults = [_draw(rng, deck.pop(), orgs, (), number)]
        is_tolerated = faults[0].kind not in HALTING
        # After a fault at two members, too few may be left for one that halts the network.
        has_room = bool(deck) and not (deck[-1] in HALTING and faults[0].kind in ON_LINKS)
        if is_tolerated and has_room and rng.random() < OVERLAP_SHARE:
            faults.append(_draw(rng, deck.pop(), orgs, faults[0].orgs, number))
        yield Episode(number, tuple(faults), round(rng.uniform(*LASTS_S), 1))


def _draw(rng: random.Random, kind: FaultKind, orgs: Sequence[OrgId], struck: Sequence[OrgId], number: int) -> Fault:
    tolerated = (len(orgs) - 1) // 3
    free = [org for org in (orgs[1:] if kind in ENDING else orgs) if org not in struck]
    seconds = 0.0
    size = 1
    match kind:
        case FaultKind.VISIT:
            return Fault(kind, (OrgId(f"v{number:02}"),))
        case FaultKind.CUT | FaultKind.RESET:
            size = 2
        case FaultKind.SLOW:
            size = 2
            seconds = round(rng.uniform(*DELAYS_S), 2)
        case FaultKind.CLOCK:
            seconds = rng.choice(STEPS_S)
        case FaultKind.SPLIT:
            size = len(orgs) // 2
        case FaultKind.MANY:
            size = rng.randint(tolerated + 1, len(free))
        case FaultKind.KILL | FaultKind.STOP | FaultKind.ISOLATE:
            size = rng.randint(1, tolerated)
    return Fault(kind, tuple(sorted(rng.sample(free, size))), seconds)
