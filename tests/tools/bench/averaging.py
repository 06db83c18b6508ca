"""Parts `averaging` and `scaling`: members average 100 MB and 40 MB each. The first compares with plain gRPC streams.

Each member is a process with a production `TrainingEngine` on a production `GrpcTransport`, and a learner that changes
all float32 values by fixed amounts. A round's clock starts when all learners return their new vectors, and stops
when the ledger has closed the round and every member has the new model on disk. It covers encoding, the encrypted copy
of the update, the commitment, the verified exchange, the sums, and the new model with its digest and file. Training
waits until the previous round's clock has stopped. There is no consensus: the conductor sends each transaction to all
members in one order, and each runs the real contract on a state in memory.

The baseline is the same all-reduce on bare grpc.aio streams with the same mutual TLS, in chunks of 1 MiB, with
float32 sums in memory and no commitments or disk. Times are medians, and each kind of job gets new processes. Memory is
the highest resident size of any member, less its size before the job.
"""

import shutil
import statistics
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from node.local.processes import ClusterError
from tests.tools.bench import exchange
from tests.tools.bench.crew import Crew, Message
from tests.tools.bench.metrics import Metric, ratio

MEMBERS = 4
VALUES = 25_000_000
"""float32: 100 MB."""
BARE_ROUNDS = 5
ROUNDS = 5
MEMORY_ROUNDS = 20
"""The length of the plain job in `averaging`, so that slow growth shows."""
SCALING_VALUES = 10_000_000
"""40 MB, so that 16 members fit on one machine."""
SCALING_ROUNDS = 3
SCALING_MEMBERS = (4, 8, 16)

AVERAGING_METRICS = (
    "averaging_over_stream",
    "eight_bit_over_stream",
    "secure_over_plain",
    "trimmed_over_plain",
    "peak_memory_over_model",
)
SCALING_METRICS = tuple(f"{kind}_{count}_members_s" for kind in ("plain", "secure") for count in SCALING_MEMBERS)


@dataclass(slots=True)
class _Round:
    """One round. Times are on the machine's monotonic clock."""

    trained: int = 0
    started: float = 0.0
    committed: float = 0.0
    """When all members had executed the last commitment."""
    reports: list[Message] = field(default_factory=list)
    """From each member, once it has the new model."""

    @property
    def seconds(self) -> float:
        return max(float(report["at"]) for report in self.reports) - self.started

    def mean(self, name: str) -> float:
        return statistics.fmean(report[name] for report in self.reports)


async def measure_averaging(root: Path, *, values: int = VALUES) -> list[Metric]:
    """The ratios in `AVERAGING_METRICS`. Raises `ClusterError`."""
    bare = await measure_bare(root, values)
    rounds = {"plain": MEMORY_ROUNDS, "eight_bit": ROUNDS, "secure": ROUNDS, "trimmed": ROUNDS}
    jobs = {kind: await measure_job(root, kind, MEMBERS, values, count) for kind, count in rounds.items()}
    plain_s, model_mb = jobs["plain"]["round_p50_s"], values * 4 / 1e6
    peaks = {f"{kind}_mb": job["peak_above_idle_mb"] for kind, job in jobs.items()}
    return [
        ratio("averaging_over_stream", plain_s, bare["bare_p50_s"], jobs["plain"] | bare),
        ratio("eight_bit_over_stream", jobs["eight_bit"]["round_p50_s"], bare["bare_p50_s"], jobs["eight_bit"]),
        ratio("secure_over_plain", jobs["secure"]["round_p50_s"], plain_s, jobs["secure"]),
        ratio("trimmed_over_plain", jobs["trimmed"]["round_p50_s"], plain_s, jobs["trimmed"]),
        ratio("peak_memory_over_model", max(peaks.values()), model_mb, peaks | {"model_mb": model_mb}),
    ]


async def measure_scaling(root: Path, *, values: int = SCALING_VALUES) -> list[Metric]:
    """The round times in `SCALING_METRICS`, with each member's traffic and memory. Raises `ClusterError`."""
    metrics = []
    for name in SCALING_METRICS:
        kind, count, *_ = name.split("_")
        job = await measure_job(root, kind, int(count), values, SCALING_ROUNDS)
        metrics.append(Metric(name, job["round_p50_s"], job))
    return metrics


async def measure_bare(root: Path, values: int) -> dict[str, float]:
    """Time the baseline. Raises `ClusterError`."""
    seconds = []
    async with _linked(root, MEMBERS, values) as crew:
        crew.tell({"listen": True})
        crew.tell({"ports": dict(message["listening"] for message in await crew.gather("listening"))})
        for number in range(BARE_ROUNDS + 1):
            crew.tell({"offer": number})
            await crew.gather("offered")
            started = time.monotonic()
            crew.tell({"bare": number})
            seconds.append(max(float(message["bare"]) for message in await crew.gather("bare")) - started)
    del seconds[0]  # it includes the TLS handshakes
    return {"bare_p50_s": statistics.median(seconds), "bare_min_s": min(seconds), "bare_max_s": max(seconds)}


async def measure_job(root: Path, kind: str, members: int, values: int, count: int) -> dict[str, float]:
    """Run `count` rounds of one of the `exchange.KINDS`. CPU time and traffic are per member and round."""
    async with _linked(root, members, values) as crew:
        crew.tell({"job": kind, "rounds": count})
        rounds = await _conduct(crew, members, count)
    return {
        "round_p50_s": statistics.median(one.seconds for one in rounds),
        "round_min_s": min(one.seconds for one in rounds),
        "round_max_s": max(one.seconds for one in rounds),
        "until_all_committed_s": statistics.median(one.committed - one.started for one in rounds),
        "cpu_s": statistics.median(one.mean("cpu_s") for one in rounds),
        "sent_mb": rounds[-1].mean("sent_bytes") / count / 1e6,
        "peak_above_idle_mb": max(report["peak_bytes"] for report in rounds[-1].reports) / 1e6,
    }


@asynccontextmanager
async def _linked(root: Path, members: int, values: int) -> AsyncIterator[Crew]:
    folder = root / "members"
    arguments = [(org_name(index), str(values), str(folder / org_name(index))) for index in range(members)]
    async with Crew(exchange.MODULE, arguments, root / "exchange.log") as crew:
        crew.tell({"members": [message["hello"] for message in await crew.gather("hello")]})
        await crew.gather("linked")
        yield crew
    shutil.rmtree(folder)


async def _conduct(crew: Crew, members: int, count: int) -> list[_Round]:
    """Relay transactions in one order until all rounds are over, and time each."""
    rounds = [_Round() for _ in range(count + 1)]
    crew.tell({"train": 1})
    while len(rounds[count].reports) < members:
        index, message = await crew.hear()
        match message:
            case {"submit": [str(method), str(payload)]}:
                crew.tell({"call": [org_name(index), method, payload]})
            case {"trained": int(number)}:
                rounds[number].trained += 1
                if rounds[number].trained == members:
                    rounds[number].started = time.monotonic()
                    crew.tell({"go": number})
            case {"committed": int(number), "at": float(at)}:
                rounds[number].committed = max(rounds[number].committed, at)
            case {"held": int(number)}:
                rounds[number].reports.append(message)
                if len(rounds[number].reports) == members:
                    crew.tell({"train": number + 1})
            case {"error": str(error)}:
                raise ClusterError(f"{org_name(index)} failed: {error}")
            case _:
                raise ClusterError(f"unexpected message from {org_name(index)}: {str(message)[:200]}")
    return rounds[1:]


def org_name(index: int) -> str:
    """The name of a member."""
    return f"member-{index + 1:02}"
