"""Hosts in network namespaces, on one "internet" or behind NAT routers, for `scripts/test --with networks`.

The internet is a bridge in a namespace of its own. Its addresses are 198.51.100.1, 198.51.100.2, ... (RFC 5737). Each
namespace lasts as long as the process that holds it. Needs iproute2 and nftables.
"""

import subprocess
from contextlib import ExitStack
from dataclasses import dataclass

NAT = """
table ip nat {
  chain prerouting { type nat hook prerouting priority dstnat; }
  chain postrouting { type nat hook postrouting priority srcnat; oifname eth0 masquerade; }
}
"""
FIREWALL = """
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    iifname lo accept;
    ct state established,related accept;
  }
}
"""


@dataclass(frozen=True)
class Host:
    """A network namespace, whose main interface is eth0."""

    pid: int
    ip: str
    router: Host | None = None

    @property
    def enter(self):
        """The words that run a command on this host, to be put before it."""
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net"]

    def run(self, *words, stdin=""):
        """Run a command that must succeed, and return its output."""
        command = [*self.enter, *map(str, words)]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr}{done.stdout}"
        return done.stdout

    def configure(self, *commands):
        """Run commands of `ip`."""
        self.run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")

    def close_ports(self):
        """Drop new inbound connections, in the table and chain of Debian's /etc/nftables.conf."""
        self.run("nft", "-f", "-", stdin=FIREWALL)

    def forward(self, port, target):
        """On a router, forward a TCP port to `ip:port`, but only for connections from outside."""
        self.run("nft", f"add rule ip nat prerouting iifname eth0 tcp dport {port} dnat to {target}")


class Internet(ExitStack):
    """Creates hosts, and removes them at the end of a `with` statement. Stop their processes first."""

    def __enter__(self):
        super().__enter__()
        self._count = 0
        self._core = self._namespace("")
        self._core.configure("link add internet type bridge", "link set internet up")
        return self

    def public_host(self):
        """A new host with a public address."""
        self._count += 1
        host = self._namespace(f"198.51.100.{self._count}")
        cable = f"cable{self._count}"
        self._connect(self._core, cable, host)
        self._core.configure(f"link set {cable} master internet")
        return host

    def host_behind_nat(self):
        """A new host with a private address, behind a router of its own."""
        router = self.public_host()
        gateway = f"192.168.{self._count}.1"
        host = self._namespace(f"192.168.{self._count}.2", router)
        self._connect(router, "lan", host)
        router.configure(f"address add {gateway}/24 dev lan")
        router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        router.run("nft", "-f", "-", stdin=NAT)
        host.configure(f"route add default via {gateway}")
        return host

    def _namespace(self, ip, router=None):
        # `cat` ends with its standard input, even if the test is killed.
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.callback(holder.kill)
        assert holder.stdout.readline(), "cannot create a network namespace"
        host = Host(holder.pid, ip, router)
        host.configure("link set lo up")
        return host

    def _connect(self, upstream, interface, host):
        upstream.configure(
            f"link add {interface} type veth peer name eth0 netns {host.pid}", f"link set {interface} up"
        )
        host.configure(f"address add {host.ip}/24 dev eth0", "link set eth0 up")
