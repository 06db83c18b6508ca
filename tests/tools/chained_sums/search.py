"""Draws a job of chained sums and its faults from a seed, runs it, and checks how it ends."""

import random
from collections import Counter
from functools import partial

from node.base.types import OrgId
from node.core.averaging.chained import Cause, CheckpointWanted, Failed, Send
from tests.tools.chained_sums.algorithm import Algorithm
from tests.tools.chained_sums.hostile import HOSTILE, LAST_SENDERS, Hostile
from tests.tools.chained_sums.network import Network
from tests.tools.training_search.oracles import Violation, require

FAULTS = ("crash",) * 6 + ("cut",) * 6 + ("checkpoint",) * 4 + ("rows change", "restore")
LOST_LOG = Failed(Cause.DAMAGED_LOG, "lost")


def run(seed: int, *, is_sealed: bool = False) -> Counter[str]:
    """Return the situations that the run reached. Raises `Violation`."""
    rng = random.Random(seed)
    size = rng.choice((2, 2, 3, 3, 3, 4, 4, 5, 7))
    network = Network(
        size,
        Algorithm(rng.randint(1, 14), (rng.randint(30, 50), rng.choice((0, 1, 3, 64)), 45)),
        seed=seed,
        delay_ms=rng.choice((2, 20, 300)),
        sums_max=rng.choice((1, 3, 6, 32, 32)),
        is_masked=size > 2 or is_sealed or rng.random() < 0.5,
        is_sealed=is_sealed,
        serves_after_reporting=rng.random() < 0.5,
    )
    hostile = HOSTILE + 2 * LAST_SENDERS if is_sealed else HOSTILE
    for org in rng.sample(network.orgs, rng.choice((0, 0, 1, 1, min(2, size - 1)))):
        network.members[org] = rng.choice(hostile)(org, org, rate=rng.choice((0.1, 0.3, 1)), budget=rng.randint(1, 6))
        network.members[org].first = rng.randint(0, network.algorithm.sums // 2)
    calm_ms = 10 * network.delay_ms * network.algorithm.sums
    for _ in range(rng.randint(0, 6)):
        network.later(
            partial(_inject, network, rng.choice(FAULTS), *rng.sample(network.orgs, 2)), rng.randint(0, calm_ms)
        )
    # Most effects are messages, but a crash around the others matters more.
    send_rate, other_rate = rng.choice((0, 0.003, 0.02)), rng.choice((0, 0.02, 0.1))
    for member in network.members.values():
        member.crashes_at = lambda effect: (
            network.now_ms < calm_ms and rng.random() < (send_rate if isinstance(effect, Send) else other_rate)
        )
    try:
        network.run(calm_ms + 60_000 + 1000 * network.delay_ms)
    except AssertionError as error:
        raise Violation(str(error) or "an assertion of the core failed") from error
    _check_ending(network)
    return network.reached


def run_sealed(seed: int) -> Counter[str]:
    """Like `run`, with sealed sums."""
    return run(seed, is_sealed=True)


def restore(network: Network, org: OrgId) -> None:
    """Restore a member from a backup, which has no log. The engine then leaves the job."""
    network.crash(org, None)
    network.members[org].logs.clear()
    network.members[org].failure = LOST_LOG


def _inject(network: Network, fault: str, org: OrgId, peer: OrgId) -> None:
    network.reached[f"fault: {fault}"] += 1
    if fault == "crash":
        network.crash(org, network.rng.randint(1, 30 * network.delay_ms))
    elif fault == "cut":
        network.cut(org, peer)
    elif fault == "checkpoint":
        network.feed(org, CheckpointWanted())
    elif fault == "rows change":
        network.members[org].rows += "+"
        network.cut(org, peer)
    else:
        restore(network, org)


def _check_ending(network: Network) -> None:
    members, reached = network.members.values(), network.reached
    is_attacked = any(isinstance(member, Hostile) and not member.is_harmless for member in members)
    failures = [member.failure for member in members if member.failure]
    for member in members:
        if member.failure not in (None, LOST_LOG) and (member.is_honest or not is_attacked):
            reached[f"failed: {member.failure.cause.value}"] += 1
            is_excused = is_attacked or (member.failure.cause is Cause.OTHER_WORDS and member.rows != member.org)
            require(is_excused, f"{member.org} failed without a reason: {member.failure.reason}")
    if network.is_done:
        reached["done"] += 1
        if all(member.rows == member.org for member in members) and not is_attacked:
            require(network.bases[-1] == network.algorithm.result(network.orgs), "the result is not the plain sums'")
    elif not is_attacked:
        waiting = {member.org: member.chain and member.chain.waiting_for for member in members}
        require(failures, f"the job is stuck in round {len(network.checkpoints)}: {waiting}")
