"""Parts `averaging` and `scaling-...`: members average 100 MB each, or 40 MB in the latter.

Each member is a process with a production `TrainingEngine` on a production `GrpcTransport`, and a learner that changes
all float32 values by fixed amounts. A round's clock starts when all learners return their new vectors, and stops
when the ledger has closed the round and every member has the new model on disk. It covers encoding, the encrypted copy
of the update, the commitment, the verified exchange, the sums, and the new model with its digest and file. Training
waits until the previous round's clock has stopped. There is no consensus: the conductor sends each transaction to all
members in one order, and each runs the real contract on a state in memory.

The baseline is the same all-reduce on bare grpc.aio streams with the same mutual TLS, in chunks of 1 MiB, with
float32 sums in memory and no commitments or disk. Times are medians, and each kind of job gets new processes. Memory is
the highest resident size of any member, less its size before the job.

A job's next round can start to train before the model is on disk. The raw `until_next_training_s` stops there.
"""

import shutil
import statistics
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from node.app.practice.processes import ClusterError
from tests.bench import exchange
from tests.bench.crew import Crew, Message
from tests.bench.metrics import Metric, ratio
from tests.bench.namespaces import Namespaces
from tests.bench.progress import progress

MEMBERS = 4
VALUES = 25_000_000
"""float32: 100 MB."""
BARE_ROUNDS = 5
ROUNDS = 5
KINDS = ("plain", "eight_bit", "secure", "trimmed")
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


@dataclass(slots=True)
class _Round:
    """One round. Times are on the machine's monotonic clock."""

    trained: int = 0
    started: float = 0.0
    committed: float = 0.0
    """When all members had executed the last commitment."""
    next_training: float = 0.0
    """When all members could train on the new model."""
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
    jobs = {kind: await measure_job(root, kind, MEMBERS, values, ROUNDS) for kind in KINDS}
    plain_s, model_mb = jobs["plain"]["round_p50_s"], values * 4 / 1e6
    peaks = {f"{kind}_mb": job["peak_above_idle_mb"] for kind, job in jobs.items()}
    return [
        ratio("averaging_over_stream", plain_s, bare["bare_p50_s"], jobs["plain"] | bare),
        ratio("eight_bit_over_stream", jobs["eight_bit"]["round_p50_s"], bare["bare_p50_s"], jobs["eight_bit"]),
        ratio("secure_over_plain", jobs["secure"]["round_p50_s"], plain_s, jobs["secure"]),
        ratio("trimmed_over_plain", jobs["trimmed"]["round_p50_s"], plain_s, jobs["trimmed"]),
        ratio("peak_memory_over_model", max(peaks.values()), model_mb, peaks | {"model_mb": model_mb}),
    ]


async def measure_scaling(root: Path, kind: str, members: int, *, values: int = SCALING_VALUES) -> list[Metric]:
    """The round time, with each member's traffic and memory. Raises `ClusterError`."""
    job = await measure_job(root, kind, members, values, SCALING_ROUNDS)
    return [Metric(f"{kind}_{members}_members_s", job["round_p50_s"], job)]


async def measure_bare(root: Path, values: int) -> dict[str, float]:
    """Time the baseline. Raises `ClusterError`."""
    progress("bare gRPC streams")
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


async def measure_job(
    root: Path, kind: str, members: int, values: int, count: int, *, links: Namespaces | None = None
) -> dict[str, float]:
    """Measure a job of `count` rounds of one of the `exchange.KINDS`.

    CPU time and traffic are per member and round.
    """
    progress(f"{kind} job of {members} members")
    orgs = [org_name(index) for index in range(members)]
    totals: list[dict[str, float]] = []

    def count_traffic(ended: _Round) -> None:
        sent = {"sent_mb": ended.mean("sent_bytes")}
        if links is not None:
            sent["tcp_mb"] = statistics.fmean(map(links.tcp_bytes, orgs))
            sent["ethernet_mb"] = statistics.fmean(map(links.ethernet_bytes, orgs))
        totals.append(sent)

    async with _linked(root, members, values, links) as crew:
        crew.tell({"job": kind, "rounds": count})
        rounds = await _conduct(crew, members, count, count_traffic)
    raw = {name: total / count / 1e6 for name, total in totals[-1].items()}
    if waits := [one.next_training - one.started for one in rounds if one.next_training]:
        raw["until_next_training_s"] = statistics.median(waits)
    return raw | {
        "round_p50_s": statistics.median(one.seconds for one in rounds),
        "round_mean_s": statistics.fmean(one.seconds for one in rounds),
        "first_round_s": rounds[0].seconds,
        "round_min_s": min(one.seconds for one in rounds),
        "round_max_s": max(one.seconds for one in rounds),
        "until_all_committed_s": statistics.median(one.committed - one.started for one in rounds),
        "cpu_s": statistics.median(one.mean("cpu_s") for one in rounds),
        "peak_above_idle_mb": max(report["peak_bytes"] for report in rounds[-1].reports) / 1e6,
    }


@asynccontextmanager
async def _linked(root: Path, members: int, values: int, links: Namespaces | None = None) -> AsyncIterator[Crew]:
    folder, orgs = root / "members", [org_name(index) for index in range(members)]
    hosts, prefixes = places(orgs, links)
    arguments = [(org, str(values), str(folder / org), host) for org, host in zip(orgs, hosts, strict=True)]
    async with Crew(exchange.MODULE, arguments, root / "exchange.log", prefixes=prefixes) as crew:
        crew.tell({"members": [message["hello"] for message in await crew.gather("hello")]})
        await crew.gather("linked")
        yield crew
    shutil.rmtree(folder)


async def _conduct(crew: Crew, members: int, count: int, on_end: Callable[[_Round], None]) -> list[_Round]:
    """Relay transactions in one order until all rounds are over, and time each."""
    rounds = [_Round() for _ in range(count + 1)]
    crew.tell({"train": 1})
    while len(rounds[count].reports) < members:
        index, message = await crew.hear()
        match message:
            case {"submit": [str(method), str(payload)]}:
                crew.tell({"call": [org_name(index), method, payload]})
            case {"began": int(number), "at": float(at)}:
                rounds[number - 1].next_training = max(rounds[number - 1].next_training, at)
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
                    progress(f"round {number} of {count}: {rounds[number].seconds:.1f} s")
                    on_end(rounds[number])
                    crew.tell({"train": number + 1})
            case {"error": str(error)}:
                raise ClusterError(f"{org_name(index)} failed: {error}")
            case _:
                raise ClusterError(f"unexpected message from {org_name(index)}: {str(message)[:200]}")
    return rounds[1:]


def places(orgs: list[str], links: Namespaces | None) -> tuple[list[str], list[list[str]]]:
    """The members' IP addresses, and the prefixes of their commands."""
    if links is None:
        return ["127.0.0.1"] * len(orgs), []
    return list(map(links.address, orgs)), list(map(links.enter, orgs))


def org_name(index: int) -> str:
    """The name of a member."""
    return f"member-{index + 1:02}"
