"""A private Slurm with one node: munged, slurmctld and slurmd in a temporary folder, on loopback.

`python -m tests.tools.slurm` runs one until it is interrupted, and prints the variable with which to use it.
"""

import getpass
import ipaddress
import os
import secrets
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

WAIT_S = 90
PARTITION = "main"
_CONFIGURATION = """\
ClusterName=test
SlurmctldHost={host}({address})
SlurmctldPort={ports[0]}
SlurmdPort={ports[1]}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser={user}
SlurmdUser={user}
AuthType=auth/munge
AuthInfo=socket={folder}/munge.socket
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/spool
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/slurmd.pid
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=sched_interval=1,batch_sched_delay=0
SlurmdParameters=config_overrides
KillWait=10
ReturnToService=2
NodeName={host} NodeAddr={address} CPUs=8 RealMemory=64000
PartitionName={partition} Nodes=ALL Default=YES State=UP
"""


@dataclass(frozen=True)
class Slurm:
    """A running Slurm. Its commands need `configuration` in `SLURM_CONF`."""

    configuration: Path

    def run(self, *command: str) -> str:
        environment = {**os.environ, "SLURM_CONF": str(self.configuration)}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout

    def jobs(self, states: str = "PENDING,RUNNING,COMPLETING") -> list[str]:
        """The ids of the jobs in these states."""
        return self.run("squeue", "--noheader", "--format=%i", f"--states={states}").split()

    def hold_queue(self) -> None:
        """Accept jobs, but start none."""
        self.run("scontrol", "update", f"PartitionName={PARTITION}", "State=DOWN")

    def release_queue(self) -> None:
        self.run("scontrol", "update", f"PartitionName={PARTITION}", "State=UP")

    def expire(self, job: str) -> None:
        """Move a job's wall-time limit to the present. Slurm enforces limits twice a minute."""
        self.run("scontrol", "update", f"JobId={job}", "EndTime=now+2")


@contextmanager
def running_slurm() -> Iterator[Slurm]:
    """Start the daemons. Afterwards, cancel all jobs and stop them."""
    host = socket.gethostname().partition(".")[0]
    # Slurm listens either on all interfaces or on the address of the host's name.
    address = socket.gethostbyname(socket.gethostname())
    if not ipaddress.ip_address(address).is_loopback:
        raise RuntimeError(f"{host} resolves to {address}. Give it a loopback address in /etc/hosts, as Debian does.")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="slurm-")))
        slurm = Slurm(_configure(folder, host, address))

        def start(name: str, *options: str) -> None:
            environment = {**os.environ, "SLURM_CONF": str(slurm.configuration)}
            with (folder / "daemons.log").open("ab") as log:
                process = subprocess.Popen(
                    [f"/usr/sbin/{name}", *options], env=environment, stdout=log, stderr=log, start_new_session=True
                )
            stack.callback(process.wait)
            stack.callback(process.terminate)

        files = ("socket", "key-file", "pid-file", "seed-file", "log-file")
        start("munged", "--foreground", "--force", *(f"--{name}={folder}/munge.{name}" for name in files))
        _wait(folder, (folder / "munge.socket").exists)
        start("slurmctld", "-D")
        start("slurmd", "-D")
        _wait(folder, lambda: slurm.run("sinfo", "--noheader", "--format=%T").strip() == "idle")
        stack.callback(_wait, folder, lambda: not slurm.jobs())
        stack.callback(slurm.run, "scancel", f"--partition={PARTITION}")
        yield slurm


def _configure(folder: Path, host: str, address: str) -> Path:
    for name in ("state", "spool"):
        (folder / name).mkdir()
    (folder / "munge.key-file").touch(0o600)
    (folder / "munge.key-file").write_bytes(secrets.token_bytes(128))
    # The plugin for version 2 would ask systemd for a scope, although no cgroup is used.
    (folder / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
    with socket.create_server((address, 0)) as first, socket.create_server((address, 0)) as second:
        ports = [first.getsockname()[1], second.getsockname()[1]]
    values = {"host": host, "address": address, "ports": ports, "user": getpass.getuser(), "partition": PARTITION}
    (folder / "slurm.conf").write_text(_CONFIGURATION.format(folder=folder, **values))
    return folder / "slurm.conf"


def _wait(folder: Path, holds: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while time.monotonic() < deadline_s:
        with suppress(subprocess.CalledProcessError):
            if holds():
                return
        time.sleep(0.2)
    raise TimeoutError(f"Slurm is not ready:\n{(folder / 'daemons.log').read_text()[-3000:]}")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), running_slurm() as started:
        print(f"export SLURM_CONF={started.configuration}", flush=True)
        signal.pause()
