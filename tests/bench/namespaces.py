"""Links daemons on this machine as organisations are linked: with delay, loss, a limited rate, cuts and firewalls.

Each member has a network namespace with one interface. Its packets pass `wirefilter`, which delays and drops them, on
their way to a bridge that all members share; the kernel's token bucket filter limits the rate. Links that begin without
delay and loss go straight to that bridge, and cannot get them later.
"""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

import psutil

from node.app.practice.processes import ClusterError, ended_well
from tests.bench.tcp import SYSCTLS, TcpSettings

PROGRAMS = {
    "ip": "iproute2",
    "tc": "iproute2",
    "ss": "iproute2",
    "nft": "nftables",
    "vde_switch": "vde-switch",
    "wirefilter": "vde-wirefilter",
    "ping": "iputils-ping",
}
"""What must be installed, with the Debian packages."""
LINKED_S_MAX = 10.0
DIAL_OUT_ONLY = """
table inet lepton {
  chain input {
    type filter hook input priority 0; policy accept;
    tcp flags & (syn|ack) == syn iifname eth0 drop;
  }
}
"""


@dataclass(frozen=True, slots=True)
class Shape:
    """What lies between any two members."""

    delay_ms: float = 0.0
    """One way."""
    rate_mbit: float = 0.0
    """Of each member, each way; 0 for no limit."""
    loss_percent: float = 0.0


class Namespaces:
    """One network namespace for each member, in a `with` statement. Addresses are 10.77.0.1, 10.77.0.2, ..."""

    def __init__(self, members: Sequence[str], folder: Path, shape: Shape, tcp: TcpSettings | None = None) -> None:
        """`folder` is for the sockets and logs of what delays the packets. Without `tcp`, the defaults apply."""
        self._members = tuple(members)
        self._folder = folder
        self._shape = shape
        self._tcp = tcp
        self._core = f"lepton-{os.getpid()}"
        self._has_wires = bool(shape.delay_ms or shape.loss_percent)
        self._hubs: list[subprocess.Popen[bytes]] = []
        self._wires: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        """Raises `ClusterError` if something is missing, with what to do."""
        if (reason := why_unavailable()) is not None:
            raise ClusterError(reason)
        try:
            _run("ip", "netns", "add", self._core)
            self._in_core("ip", "link", "add", "bridge", "type", "bridge")
            self._in_core("ip", "link", "set", "bridge", "up")
            for number, member in enumerate(self._members, 1):
                self._add(number, member)
            self.shape(self._shape)
            self._wait_until_linked()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._remove()

    def address(self, member: str) -> str:
        """The member's IP address."""
        return f"10.77.0.{self._members.index(member) + 1}"

    def enter(self, member: str) -> list[str]:
        """The words that run a command in the member's namespace, to be put before it."""
        return ["ip", "netns", "exec", f"{self._core}-{self._members.index(member) + 1}"]

    def shape(self, shape: Shape) -> None:
        """Change what lies between the members, also while daemons run."""
        assert self._has_wires or not (shape.delay_ms or shape.loss_percent), "these links have no delay lines"
        self._shape = shape
        ended_well(self._wires)
        self._wires = [self._wire(number) for number in range(1, len(self._members) + 1) if self._has_wires]
        limit = ["tbf", "rate", f"{shape.rate_mbit:g}mbit", "burst", "16k", "latency", "60ms"]
        queue = limit if shape.rate_mbit else ["pfifo"]
        for number, member in enumerate(self._members, 1):
            _run(*self.enter(member), "tc", "qdisc", "replace", "dev", "eth0", "root", *queue)
            self._in_core("tc", "qdisc", "replace", "dev", f"cable{number}", "root", *queue)

    def tcp_bytes(self, member: str) -> int:
        """How many bytes of the member's open TCP connections its peers have acknowledged."""
        return sum(map(int, re.findall(r"bytes_acked:(\d+)", _run(*self.enter(member), "ss", "-tinH"))))

    def ethernet_bytes(self, member: str) -> int:
        """How many bytes the member's interface has sent."""
        return int(_run(*self.enter(member), "cat", "/sys/class/net/eth0/statistics/tx_bytes"))

    def cut(self, member: str) -> None:
        """Pull the member's cable."""
        self._in_core("ip", "link", "set", f"cable{self._members.index(member) + 1}", "down")

    def close_to_callers(self, member: str) -> None:
        """From now on nobody can open a connection to the member, as behind most firewalls."""
        _run(*self.enter(member), "nft", "-f", "-", said=DIAL_OUT_ONLY)

    def _in_core(self, *arguments: str) -> None:
        _run("ip", "netns", "exec", self._core, *arguments)

    def _add(self, number: int, member: str) -> None:
        """A cable from the member to a bridge of its own; from there a hub, a delay line, and the common bridge."""
        name = f"{self._core}-{number}"
        _run("ip", "netns", "add", name)
        self._in_core("ip", "link", "add", f"cable{number}", "type", "veth", "peer", "name", "eth0", "netns", name)
        _run(*self.enter(member), "ip", "link", "set", "lo", "up")
        _run(*self.enter(member), "ip", "address", "add", f"{self.address(member)}/24", "dev", "eth0")
        _run(*self.enter(member), "ip", "link", "set", "eth0", "up")
        if self._tcp is not None:
            self._set_tcp(member, self._tcp)
        if not self._has_wires:
            self._in_core("ip", "link", "set", f"cable{number}", "master", "bridge", "up")
            return
        self._in_core("ip", "link", "add", f"own{number}", "type", "bridge")
        self._in_core("ip", "link", "set", f"cable{number}", "master", f"own{number}", "up")
        self._in_core("ip", "link", "set", f"own{number}", "up")
        for tap, bridge in ((f"near{number}", f"own{number}"), (f"far{number}", "bridge")):
            self._in_core("ip", "tuntap", "add", tap, "mode", "tap")
            self._in_core("ip", "link", "set", tap, "master", bridge, "up")
        hub = ["vde_switch", "--hub", "--tap", f"near{number}", "--sock", str(self._folder / f"hub{number}")]
        self._hubs.append(self._start(hub))
        _wait_for(self._folder / f"hub{number}" / "ctl")

    def _set_tcp(self, member: str, tcp: TcpSettings) -> None:
        # The route has the algorithm, because a namespace's sysctl takes only those that the host allows to all users.
        route = ["10.77.0.0/24", "dev", "eth0", "congctl", tcp.congestion_control]
        _run(*self.enter(member), "ip", "route", "replace", *route)
        slow_start = SYSCTLS / "tcp_slow_start_after_idle"
        _run(*self.enter(member), "tee", str(slow_start), said=str(tcp.slow_start_after_idle))

    def _wire(self, number: int) -> subprocess.Popen[bytes]:
        # A packet passes two delay lines on its way, its sender's and its receiver's.
        passing = (1 - self._shape.loss_percent / 100) ** 0.5
        options = ["-d", f"{self._shape.delay_ms / 2:g}", "-l", f"{100 * (1 - passing):.4f}"]
        return self._start(["wirefilter", "-v", f"{self._folder}/hub{number}:tap://far{number}", *options])

    def _start(self, arguments: Sequence[str]) -> subprocess.Popen[bytes]:
        # Both programs end with their standard input.
        with (self._folder / "wires.log").open("ab") as log:
            return subprocess.Popen(
                ["ip", "netns", "exec", self._core, *arguments],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def _wait_until_linked(self) -> None:
        first, *others = self._members
        deadline = time.monotonic() + LINKED_S_MAX
        for other in others:
            while _code(*self.enter(first), "ping", "-q", "-c", "1", "-W", "1", self.address(other)):
                if time.monotonic() > deadline:
                    raise ClusterError(f"{first} does not reach {other}; see {self._folder / 'wires.log'}")

    def _remove(self) -> None:
        ended_well([*self._wires, *self._hubs])
        for name in [self._core, *(f"{self._core}-{number}" for number in range(1, len(self._members) + 1))]:
            _code("ip", "netns", "delete", name)


def why_unavailable(programs: Iterable[str] = PROGRAMS) -> str | None:
    """What to do before this machine can make namespaces; None if it can."""
    missing = sorted({PROGRAMS[program] for program in programs if shutil.which(program) is None})
    if missing:
        return f"this needs more programs: apt-get install {' '.join(missing)}"
    return "only root makes network namespaces: run this with sudo" if os.geteuid() else None


def existing() -> set[str]:
    """The names of the namespaces that any process has created with this module."""
    return {path.name for path in Path("/run/netns").glob("lepton-*") if re.fullmatch(r"lepton(-\d+)+", path.name)}


def remove_abandoned(names: Iterable[str]) -> None:
    """Delete those of these namespaces whose creator has exited."""
    for name in names:
        if not psutil.pid_exists(int(name.split("-")[1])):
            _code("ip", "netns", "delete", name)


def _run(*arguments: str, said: str = "") -> str:
    done = subprocess.run(arguments, text=True, input=said, capture_output=True, check=False)
    if done.returncode:
        raise ClusterError(f"{' '.join(arguments)}: {(done.stderr or done.stdout).strip()}")
    return done.stdout


def _code(*arguments: str) -> int:
    return subprocess.run(arguments, capture_output=True, check=False).returncode


def _wait_for(path: Path) -> None:
    deadline = time.monotonic() + LINKED_S_MAX
    while not path.exists():
        if time.monotonic() > deadline:
            raise ClusterError(f"vde_switch did not start; see {path.parent.parent / 'wires.log'}")
        time.sleep(0.01)
