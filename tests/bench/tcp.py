"""The TCP settings in the network namespaces of the parts `wan-...`. The host's settings are only read.

TCP_CONGESTION names the congestion control algorithm, by default the host's. TCP_SLOW_START_AFTER_IDLE is the sysctl
of that name, by default 1, as in every new namespace.
"""

import os
from dataclasses import dataclass
from pathlib import Path

from node.app.practice.processes import ClusterError

SYSCTLS = Path("/proc/sys/net/ipv4")


@dataclass(frozen=True, slots=True)
class TcpSettings:
    """How the members' connections use a link."""

    congestion_control: str
    slow_start_after_idle: int


def chosen_tcp(sysctls: Path = SYSCTLS) -> TcpSettings | None:
    """The settings that the environment selects; None without Linux's sysctls. Raises `ClusterError`."""
    try:
        default = (sysctls / "tcp_congestion_control").read_text().strip()
        available = (sysctls / "tcp_available_congestion_control").read_text().split()
    except FileNotFoundError:
        return None
    algorithm = os.environ.get("TCP_CONGESTION", default)
    if algorithm not in available:
        # Selecting it would make the kernel load its module, which changes the host.
        raise ClusterError(f"TCP_CONGESTION is {algorithm!r}, but this kernel has only: {', '.join(available)}")
    slow_start = os.environ.get("TCP_SLOW_START_AFTER_IDLE", "1")
    if slow_start not in ("0", "1"):
        raise ClusterError(f"TCP_SLOW_START_AFTER_IDLE must be 0 or 1, not {slow_start!r}")
    return TcpSettings(algorithm, int(slow_start))
