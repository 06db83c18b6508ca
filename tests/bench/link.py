"""Part `link`: four members average 100 MB each at 100 Mbit/s, securely with 16 bits, and with hivemind.

The rounds and their clocks are those of the part `peers`. Each member has a network namespace, whose link the kernel
limits in both directions. It adds no delay.

`secure_bytes_per_value`: the bytes of a member's TCP connections that its peers acknowledged, as the kernel counts
them, per round and value. They include proofs, shares, gRPC and TLS. The raw `ethernet_bytes_per_value` also has the
packets' headers, acknowledgements and retransmissions.

`secure_over_hivemind_at_100_mbit`: the round's time, over hivemind's without compression.
"""

from pathlib import Path

from node.app.practice.processes import ClusterError
from tests.bench.averaging import MEMBERS, VALUES, measure_job, org_name
from tests.bench.metrics import Metric, ratio
from tests.bench.namespaces import Namespaces, Shape
from tests.bench.peers import measure_hivemind

LINK_METRICS = ("secure_bytes_per_value", "secure_over_hivemind_at_100_mbit")
LINK_ROUNDS = 3
SHAPE = Shape(rate_mbit=100)


async def measure_link(root: Path, count: int, *, values: int = VALUES) -> list[Metric]:
    """`LINK_METRICS`, from `count` rounds. Raises `ClusterError`."""
    with Namespaces([org_name(index) for index in range(MEMBERS)], root, SHAPE) as links:
        job = await measure_job(root, "secure_16_bit", MEMBERS, values, count, links=links)
        peer = await measure_hivemind(root, values, count, links)
    if job["tcp_mb"] < job["sent_mb"]:
        raise ClusterError("a connection closed during the job, so the kernel's count of its bytes is lost")
    per_value = {f"{layer}_bytes_per_value": job[f"{layer}_mb"] * 1e6 / values for layer in ("sent", "ethernet")}
    return [
        ratio(LINK_METRICS[0], job["tcp_mb"] * 1e6, values, per_value),
        ratio(LINK_METRICS[1], job["round_p50_s"], peer["hivemind_p50_s"], job | peer),
    ]
