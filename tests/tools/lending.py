"""Many organisations that run each other's tasks, in virtual time, on the production contracts and decisions.

::

    village = Village(seed=1, orgs=100)
    id_ = village.propose(village.orgs[0], items=100_000, item_ms=20_000)
    village.run(lambda: village.is_done(id_))

Members have machines of different size and speed. Some are lost on the way, some report nothing but made-up results,
and some a made-up one now and then. One seed gives one run.
"""

import heapq
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.core.tasks import Collect, EndRange, Owner, RunRange, Submission, Worker, pools
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import Rejected
from node.ledger.contracts.resources import RESOURCES, Amount, Offer
from node.ledger.contracts.tasks import TASKS, Propose, RangeId, TaskState, Verdict
from node.testing.contract_bench import ContractBench

BLOCK_MS = 1_000
FETCH_MS = 200
QUIET_BLOCKS = 3
"""A member without news looks at the ledger so seldom, which saves time."""
DAY_MS = 24 * 3_600_000
ITEM_MS = 20_000


@dataclass(slots=True)
class Machine:
    """One organisation's part in the simulation."""

    worker: Worker
    owner: Owner
    cores: int
    speed: float
    """Of one core, over that of an ordinary one."""
    lies: float
    """The part of its results that are made up."""
    lost_ms: float
    """From when it does nothing any more."""
    free_ms: list[float]
    """When each core is free, as a heap."""
    has_news: bool = True
    accepted: dict[Digest, dict[OrgId, list[tuple[int, int]]]] = field(default_factory=dict)
    """Of its own tasks: who did which ranges."""


class Village:
    """The organisations, their chain and their time."""

    def __init__(
        self,
        seed: int,
        orgs: int,
        *,
        lost: float = 0.0,
        lazy: float = 0.0,
        byzantine: float = 0.0,
        cores: int | None = None,
        block_ms: int = BLOCK_MS,
    ) -> None:
        """`lost`, `lazy` and `byzantine` are parts of all members; never the first, which owns the task.

        With `cores`, all machines have that size.
        """
        self._cores, self._block_ms = cores, block_ms
        self.blocks = 0
        """The number of blocks with a transaction."""
        self.random = Random(seed)
        self.orgs = [OrgId(f"m{number:03}") for number in range(orgs)]
        self.bench = ContractBench(TASKS, self.orgs)
        self.now_ms = float(self.bench.time_ms)
        self.lies: dict[Digest, frozenset[int]] = {}
        """The made-up items of a reported result."""
        self.work_ms: dict[Digest, list[int]] = {}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = count()
        self._calls: list[tuple[OrgId, Submission]] = []
        self.machines = {org: self._machine(org, lost, lazy, byzantine) for org in self.orgs}
        for org, machine in self.machines.items():
            total = Amount(machine.cores, 1_000_000)
            self.bench.call(org, "offer", Offer(total, total, DAY_MS), contract=RESOURCES)

    def _machine(self, org: OrgId, lost: float, lazy: float, byzantine: float) -> Machine:
        draw, is_first = self.random.random(), org == self.orgs[0]
        cores = self._cores or (16 if is_first else self.random.choice((2, 4, 8, 16, 32)))
        lies = 0.0 if is_first or draw >= lazy + byzantine else 1.0 if draw < lazy else 0.2
        is_lost = not is_first and self.random.random() < lost
        lost_ms = self.now_ms + self.random.uniform(0, 600_000) if is_lost else float("inf")
        speed = self.random.uniform(0.5, 2)
        return Machine(Worker(org), Owner(org), cores, speed, lies, lost_ms, [self.now_ms] * cores)

    def propose(self, owner: OrgId, items: int, item_ms: int) -> Digest:
        """A task whose items take from a half to one and a half of `item_ms` on an ordinary core."""
        nothing = Digest(bytes(32))
        terms = Propose("simulated", nothing, nothing, items, (), "", Amount(1, 1), DAY_MS, DAY_MS)
        id_, _ = self.bench.call(owner, "propose", terms)
        self.work_ms[id_] = [int(self.random.uniform(0.5, 1.5) * item_ms) for _ in range(items)]
        return id_

    def is_done(self, id_: Digest) -> bool:
        """Whether all items are accepted."""
        return tasks.progress(self.bench.view, id_).state is TaskState.DONE

    def run(self, is_over: Callable[[], bool]) -> float:
        """Make blocks until then. Returns how long it took, in milliseconds."""
        began_ms = self.now_ms
        while not is_over():
            assert self.now_ms < began_ms + DAY_MS, "the simulation does not end"
            self._block()
        return self.now_ms - began_ms

    def least_ms(self, id_: Digest) -> float:
        """The lower bound of every plan: all work over all honest cores, as long as they are there."""
        work_ms, honest = sum(self.work_ms[id_]), [one for one in self.machines.values() if not one.lies]
        low, high = 0.0, float(DAY_MS)
        began_ms = float(self.bench.view.load(tasks.Task, f"task/{id_.hex()}").proposed_ms)  # type: ignore[union-attr]
        while high - low > 1:
            middle = (low + high) / 2
            done = sum(one.cores * one.speed * max(0, min(middle, one.lost_ms - began_ms)) for one in honest)
            low, high = (low, middle) if done >= work_ms else (middle, high)
        return high

    def _block(self) -> None:
        self.now_ms += self._block_ms
        while self._events and self._events[0][0] <= self.now_ms:
            heapq.heappop(self._events)[2]()
        calls, self._calls = self._calls, []
        self.blocks += bool(calls)
        for org, call in calls:
            self.bench.time_ms = int(self.now_ms) - BLOCK_MS
            try:
                self.bench.call(org, call.method, call.payload)
            except Rejected as refused:
                if refused.code not in ("nothing-to-take", "nothing-reported", "ended"):
                    raise
        for turn, (org, machine) in enumerate(self.machines.items(), int(self.now_ms) // self._block_ms):
            if self.now_ms < machine.lost_ms and (machine.has_news or not turn % QUIET_BLOCKS):
                machine.has_news = False
                self._look(org, machine)

    def _look(self, org: OrgId, machine: Machine) -> None:
        ledger, time_ms = self.bench.state, int(self.now_ms)
        parts = pools(ledger, org, Amount(machine.cores, 1_000_000), time_ms=time_ms)
        worked = machine.worker.poll(ledger, parts, lambda _id, _task: None, time_ms=time_ms)
        for effect in [*worked, *machine.owner.poll(ledger, parts[0], time_ms=time_ms)]:
            match effect:
                case RunRange():
                    self._run(machine, effect)
                case EndRange():
                    # Its cores go on in vain, which real ones would not.
                    pass
                case Collect():
                    self._collect(org, machine, effect)
                case Submission():
                    self._calls.append((org, effect))

    def _at(self, time_ms: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time_ms, next(self._numbers), event))

    def _run(self, machine: Machine, what: RunRange) -> None:
        """Each item goes to the core that is free first."""
        place, last_ms = what.range_id, self.now_ms
        for item in range(place.start, place.start + what.count):
            spent_ms = 1.0 if machine.lies == 1 else self.work_ms[place.task][item] / machine.speed
            last_ms = max(last_ms, self._spend(machine, spent_ms, lambda ms=spent_ms: self._item(machine, place, ms)))  # type: ignore[misc]
        self._at(last_ms, lambda: self._range(machine, what))

    def _spend(self, machine: Machine, spent_ms: float, then: Callable[[], None]) -> float:
        end_ms = max(self.now_ms, heapq.heappop(machine.free_ms)) + spent_ms
        heapq.heappush(machine.free_ms, end_ms)
        self._at(end_ms, then)
        return end_ms

    def _item(self, machine: Machine, place: RangeId, spent_ms: float) -> None:
        machine.worker.item_ended(place, int(spent_ms))

    def _range(self, machine: Machine, what: RunRange) -> None:
        items = range(what.range_id.start, what.range_id.start + what.count)
        false = frozenset(item for item in items if self.random.random() < machine.lies)
        result = Digest(digest(repr((machine.worker.org, what.range_id, sorted(false)))))
        self.lies[result] = false
        machine.worker.range_ended(what.range_id, result)
        machine.has_news = True

    def _collect(self, org: OrgId, machine: Machine, what: Collect) -> None:
        """Fetch the result, and run one item again where the owner is to."""
        due = what.due
        if self.now_ms >= self.machines[due.runner].lost_ms:
            self._at(self.now_ms + 10_000, lambda: machine.owner.record_verdict(due, None))
            return
        done = machine.accepted.setdefault(due.task, {}).setdefault(due.runner, [])
        chosen = self.random.randrange(due.start, due.start + what.count)
        usual_ms = tasks.progress(self.bench.view, due.task).item_ms
        own_ms = int(self.work_ms[due.task][chosen] / machine.speed)

        def verify() -> None:
            if what.is_checked and chosen in self.lies[what.result]:
                fault = f"item {chosen} of {due.runner} differs from {org}'s"
                machine.owner.record_verdict(due, Verdict(due.start, due.runner, own_ms, fault, tuple(done)))
                return
            done.append((due.start, what.count))
            item_ms = own_ms if what.is_checked else usual_ms
            machine.owner.record_verdict(due, Verdict(due.start, due.runner, item_ms, ""))

        if what.is_checked:
            self._at(self.now_ms + FETCH_MS, lambda: None)
            self._spend(machine, own_ms, verify)
        else:
            self._at(self.now_ms + FETCH_MS, verify)


def plan_over_bound(seed: int = 1, orgs: int = 100, items: int = 100_000, item_ms: int = ITEM_MS) -> float:
    """How long a task takes with uneven, lost, lazy and lying members, over the lower bound of the best plan."""
    village = Village(seed, orgs, lost=0.1, lazy=0.05, byzantine=0.05)
    id_ = village.propose(village.orgs[0], items, item_ms)
    return village.run(lambda: village.is_done(id_)) / village.least_ms(id_)


def jain_index(seed: int = 1, orgs: int = 100, owners: int = 20, minutes: int = 30) -> float:
    """How evenly the work at its price is spread over owners that all want more than there is, one of them greedily.

    1 is even; 1/n is all for one (Jain, Chiu and Hawe 1984).
    """
    village = Village(seed, orgs)
    wanting = village.orgs[:owners]
    for org in wanting:
        for _ in range(16 if org == wanting[0] else 1):
            village.propose(org, 100_000, ITEM_MS)
    end_ms = village.now_ms + minutes * 60_000
    village.run(lambda: village.now_ms >= end_ms)
    book = village.bench.view.other(resources.NAME)
    return jain([resources.account(book, org, int(village.now_ms)).used for org in wanting])


def jain(received: Sequence[int]) -> float:
    """The square of the sum over n times the sum of squares."""
    return sum(received) ** 2 / (len(received) * sum(one * one for one in received))
