"""Performs a soak: founds the network, applies load and faults, waits until it is quiet, and checks the result."""

import asyncio
import random
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from node.app.folder.settings import read_settings
from node.app.practice.processes import ProcessCluster
from node.base.types import OrgId
from node.engine.exchange.requests import EARLY_WAIT_MS
from tests.tools.soak import checks
from tests.tools.soak.checks import Check
from tests.tools.soak.faults import Faults
from tests.tools.soak.load import SUBMITTERS, Load, quietly
from tests.tools.soak.machines import Machines
from tests.tools.soak.outcome import SoakOutcome
from tests.tools.soak.plan import FaultKind, episodes
from tests.tools.soak.screen import Screen
from tests.tools.soak.watch import Sample, Watch, sample
from tests.tools.soak.wires import Wires
from tests.tools.soak.work import KINDS, Work

QUIET_S = 2.0
"""After the last link came up: what a start needed is given back by then."""
LINKED_S_MAX = 180.0
SETTLE_S_MAX = 120.0
RELEASED_S_MAX = 30.0 + 2 * EARLY_WAIT_MS / 1_000
"""For what the last fault left behind to time out, and the requests for a round that the stopped job never had."""
POLL_S = 0.5


@dataclass(frozen=True, slots=True)
class Order:
    """What a soak does."""

    members: int
    seconds: float
    """No episode begins later."""
    seed: int
    rate_per_s: float
    """Submissions over all members."""
    faults: Sequence[FaultKind]
    work: Sequence[str]
    """Keys of `work.KINDS`."""
    episodes_max: int | None = None


async def soak(root: Path, order: Order, screen: Screen) -> SoakOutcome:
    """Found a network in the empty folder `root`, load and strike it, judge it, end it. Raises `ClusterError`."""
    since = time.monotonic()
    cluster = Machines(root, [f"m{number:02}" for number in range(1, order.members + 1)])
    outcome = SoakOutcome()
    async with Wires(cluster.orgs, lambda: _pids(cluster)) as wires:
        try:
            await asyncio.to_thread(cluster.found, "soak", None, wires.addresses)
            for org in cluster.orgs:
                wires.lead_to(org, read_settings(cluster.folder(org)).listen)
            await cluster.start()
            screen.say(f"{order.members} daemons are up and linked in {root}; seed {order.seed}")
            await _torment(cluster, wires, outcome, order, screen)
            outcome.checks.append(checks.stopped_well(await asyncio.to_thread(cluster.stop)))
        finally:
            await asyncio.to_thread(cluster.stop)
    for slope in outcome.slopes:
        grown = f"{slope.first_mb:.1f} to {slope.last_mb:.1f} MB over {slope.blocks} blocks"
        screen.say(
            f"{slope.org}: {grown}{' after warm-up' if slope.warm else ''}, {slope.mb_per_1000_blocks:+.3f} per 1,000"
        )
    screen.say("every daemon is stopped; checking every chain")
    outcome.checks += [checks.nothing_left(root), checks.logs_clean(cluster), await checks.chains_verify(cluster)]
    outcome.seconds = round(time.monotonic() - since, 1)
    return outcome


def _pids(cluster: ProcessCluster) -> dict[OrgId, int]:
    return {org: pid for org in cluster.orgs if (pid := cluster.pid(org)) is not None}


async def _torment(cluster: Machines, wires: Wires, outcome: SoakOutcome, order: Order, screen: Screen) -> None:
    """Load and faults for the time that was asked for, then quiet, then all that running daemons can be asked."""
    before = await _quiet(cluster)
    load = Load(cluster, order.seed, pause_s=order.members * SUBMITTERS / order.rate_per_s)
    works = [KINDS[name](cluster, random.Random(f"{order.seed} {name}")) for name in order.work]
    # The job comes last, because its rounds keep the machine busy.
    for work in reversed(works):
        await work.set_up()
    watch, faults = Watch(cluster), Faults(cluster, wires)
    ends = asyncio.get_running_loop().time() + order.seconds
    background = [asyncio.create_task(work.run()) for work in works]
    background += [asyncio.create_task(watch.run()), asyncio.create_task(_show(screen, watch, load, ends))]
    try:
        load.start()
        await _all_go_on(works)
        await _strike(faults, works, outcome, order, ends, screen)
        await load.finish()
    finally:
        await load.cancel()
        await asyncio.gather(*map(quietly, background))
    outcome.checks += [await work.finish() for work in works]
    statuses = await cluster.until(_settled, "one head everywhere and nothing pending", SETTLE_S_MAX)
    outcome.slopes = watch.slopes()
    outcome.acknowledged, outcome.unknown = len(load.acknowledged), len(load.unknown)
    outcome.height = max(status["height"] for status in statuses.values())
    refused = ", ".join(f"{count} {code}" for code, count in load.refused.items())
    diagnosed = "; ".join(faults.misdiagnoses) or f"{faults.diagnoses} times at status and doctor"
    outcome.checks += [
        checks.same_end(statuses),
        await asyncio.to_thread(checks.acknowledged_once, cluster, load.acknowledged),
        await asyncio.to_thread(checks.failures_are_true, cluster, load.failed, load.unknown),
        Check("none refused", not load.refused, refused or "no transaction was refused"),
        await _released(cluster, before),
        checks.memory_flat(outcome.slopes),
        Check("faults as expected", not faults.errors, "; ".join(faults.errors) or f"{len(outcome.episodes)} episodes"),
        Check("causes named", not faults.misdiagnoses, diagnosed),
    ]


async def _strike(
    faults: Faults, works: Sequence[Work], outcome: SoakOutcome, order: Order, ends: float, screen: Screen
) -> None:
    """Episode after episode until the time is over. Without any faults, it only waits."""
    clock = asyncio.get_running_loop().time
    if not order.faults:
        await asyncio.sleep(ends - clock())
        return
    for episode in islice(episodes(order.seed, faults.cluster.orgs, order.faults), order.episodes_max):
        screen.began(episode)
        await faults.suffer(episode)
        healed = clock()
        await faults.recover(episode)
        await _all_go_on(works)
        took_s = clock() - healed
        await faults.check_all_is_well(episode)
        outcome.episodes.append((episode, round(took_s, 1)))
        screen.ended(took_s)
        if clock() > ends:
            return


async def _all_go_on(works: Sequence[Work]) -> None:
    await asyncio.gather(*(work.goes_on() for work in works))


async def _show(screen: Screen, watch: Watch, load: Load, ends: float) -> None:
    loop = asyncio.get_running_loop()
    while True:
        screen.show(
            watch.cluster.orgs, watch.latest, len(load.acknowledged), len(load.unknown), max(0.0, ends - loop.time())
        )
        await asyncio.sleep(POLL_S)


async def _quiet(cluster: ProcessCluster) -> dict[OrgId, Sample]:
    """Wait until all are linked twice with all others; what each daemon holds then. Raises `ClusterError`."""
    await cluster.until(
        lambda statuses: all(peer["connected"] and peer["bulk"] for s in statuses.values() for peer in s["peers"]),
        "all members to be linked, bulk connections too",
        LINKED_S_MAX,
    )
    await asyncio.sleep(QUIET_S)
    statuses = await cluster.statuses()
    return {OrgId(org): sample(status, 0.0) for org, status in statuses.items()}


async def _released(cluster: ProcessCluster, before: dict[OrgId, Sample]) -> Check:
    """What the daemons hold at the end against the beginning, as soon as it is no more, or at the end of patience."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + RELEASED_S_MAX
    while True:
        check = checks.nothing_leaks(len(cluster.orgs), before, await _quiet(cluster))
        if check.holds or loop.time() > deadline:
            return check
        await asyncio.sleep(POLL_S)


def _settled(statuses: dict[str, dict[str, object]]) -> bool:
    ends = {(status["height"], status["head_digest"], status["state_root"]) for status in statuses.values()}
    return len(ends) == 1 and not any(status["pending"] for status in statuses.values())
