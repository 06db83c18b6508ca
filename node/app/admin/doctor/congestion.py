"""Recommends BBR as TCP's congestion control to a member whose peers are on other machines.

With Linux's usual default, CUBIC, a round of distant peers needs several more round trips to send its updates.
The daemon leaves the choice to the host: grpcio has no option for it, and only root can load BBR's module.
"""

from collections.abc import Iterator
from pathlib import Path

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot

SYSCTL = Path("/proc/sys/net/ipv4/tcp_congestion_control")


def read_congestion_control(sysctl: Path = SYSCTL) -> str | None:
    """The algorithm of new TCP sockets; None if it cannot be read, as on macOS."""
    try:
        return sysctl.read_text().strip()
    except OSError:
        return None


def congestion_control(snapshot: Snapshot) -> Iterator[Finding]:
    """Only a note, because the round-trip times to the peers are unknown."""
    algorithm = snapshot.host.congestion_control
    if not snapshot.host.routes or algorithm is None or algorithm.startswith("bbr"):
        return
    yield Finding(
        "links",
        Severity.NOTE,
        f"TCP uses the congestion control {algorithm}, which can slow training rounds with distant peers",
        "if peers are in other regions, run `sudo sysctl -w net.ipv4.tcp_congestion_control=bbr` on the host, "
        "then restart the daemon. See docs/deploy.md#use-bbr-with-distant-peers",
    )
