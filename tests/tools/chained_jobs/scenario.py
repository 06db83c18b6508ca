"""Draws a query or tree job, its faults and its dishonest member from a seed."""

import random
from dataclasses import dataclass, replace
from itertools import combinations

KINDS = ("guarded", "exact", "private", "trees", "vetoed", "guarded", "trees")
"""`vetoed` is a guarded query in which m1 has too few rows, and raises a flag in the first sum."""
SUMS = {"guarded": 4, "exact": 5, "private": 6, "trees": 7, "vetoed": 1}
"""The number of sums in a job of each kind."""
START = "Start"
STEPS = (START, "Hello", "Contribute", "WriteLog", "Part", "Total", "Advance", "Store", "Confirmation")
"""The proposal, the messages, and the other effects of the core."""
SEALED_STEPS = (*STEPS, "Seal", "Opening")
OUTAGES = ("crash", "crash", "crash", "crash-all", "cut", "isolate")
LOSSES = ("lose-log", "lose-noise")
RESTARTS = ("cancels", "doubles")
EQUIVOCATIONS = ("splits-total", "splits-commitment")


@dataclass(frozen=True, slots=True)
class Fault:
    """Begins `delay_s` after `org` first reaches `step` with at least `sums` sums done, and lasts `duration_s`.

    Without a delay, a crash comes before the step. `cut` blocks the member's bulk traffic, and `isolate` all of it.
    `lose-noise` is a crash that deletes a private query's stored words, and `lose-log` also deletes the logs of sums.
    """

    action: str
    org: str
    step: str
    sums: int = 0
    delay_s: float = 0
    duration_s: float = 1.5


@dataclass(frozen=True, slots=True)
class Cheat:
    """What a dishonest member does to its `victims` in the sum after `sums` sums. See `LastSender`."""

    action: str
    org: str
    sums: int
    victims: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Scenario:
    """One job of the owners m1, m2, ... A query also has an analyst without data."""

    kind: str
    count: int
    faults: tuple[Fault, ...] = ()
    cheat: Cheat | None = None
    late_veto: tuple[str, int] | None = None
    """An owner that refuses a sum after the veto round, and the number of sums before that one."""
    relayed: tuple[str, str] | None = None
    """Two owners that can never exchange bulk data directly."""
    has_short_rounds: bool = False
    """Whether a checkpoint follows every sum."""
    latency_s: float = 0.005
    seed: int = 0

    @property
    def owners(self) -> tuple[str, ...]:
        return tuple(f"m{number}" for number in range(1, self.count + 1))

    @property
    def is_sealed(self) -> bool:
        return self.kind != "trees"


def draw(seed: int) -> Scenario:
    """The scenario of a seed."""
    rng = random.Random(seed)
    job = Scenario(
        KINDS[seed % len(KINDS)],
        rng.choice((2, 3, 3, 4)),
        has_short_rounds=rng.random() < 0.4,
        latency_s=rng.choice((0.005, 0.05, 0.2)),
        seed=seed,
    )
    faults = [_fault(rng, job, OUTAGES) for _ in range(rng.randint(1, 4))]
    if (job.is_sealed or job.count > 2) and rng.random() < 0.3:
        job = replace(job, relayed=rng.choice(list(combinations(job.owners, 2))))
    ending = rng.random()
    if ending < 0.4:
        job = replace(job, cheat=_cheat(rng, job))
    elif ending < 0.55 or (ending < 0.75 and job.kind == "private"):
        faults.append(_fault(rng, job, LOSSES))
    elif ending < 0.75 and job.kind == "guarded":
        job = replace(job, late_veto=(rng.choice(job.owners), rng.randrange(1, SUMS[job.kind])))
    return replace(job, faults=tuple(faults))


def _fault(rng: random.Random, job: Scenario, actions: tuple[str, ...]) -> Fault:
    step = rng.choice(SEALED_STEPS if job.is_sealed else STEPS)
    sums = 0 if step in (START, "Hello") else rng.randrange(SUMS[job.kind])
    delay_s = rng.choice((0, 0, rng.uniform(0, 2 * job.latency_s), rng.uniform(0, 20 * job.latency_s)))
    return Fault(rng.choice(actions), rng.choice(job.owners), step, sums, delay_s, rng.choice((0.1, 1.5, 4, 12)))


def _cheat(rng: random.Random, job: Scenario) -> Cheat:
    org = rng.choice(job.owners[1:])
    peers = [owner for owner in job.owners if owner != org]
    action = rng.choice(RESTARTS + (EQUIVOCATIONS if job.is_sealed else EQUIVOCATIONS[:1]))
    victims = rng.sample(peers, rng.randint(1, len(peers)))
    return Cheat(action, org, rng.randrange(SUMS[job.kind]), tuple(sorted(victims)))
