"""Runs a network of real daemons on this machine, one process per member, for scripts and tests.

Daemons listen on ephemeral loopback ports. They are signalled by process id only.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from node.app.folder.creation import create_member, draft_network, install_network, sign_network
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.extras import optional_imports
from node.base.types import OrgId, Parameters
from node.edge.rpc import OperatorClient, OperatorError
from node.edge.rpc.shapes import Status
from node.edge.storage import make_private_folder
from node.edge.storage.keys import write_random_passphrase

with optional_imports("psutil"):
    import psutil

STALL_S_MAX = 60.0
"""How long up to four starting daemons may make no progress. It scales linearly for more."""
START_S_MAX = 900.0
"""Ends a start that only appears to progress, such as that of a daemon in an endless loop. It scales likewise."""
STOP_S_MAX = 15.0
POLL_S = 0.1
LOG = "daemon.log"


class ClusterError(ExplainedError):
    """A local network failed to start or to reach a state in time."""


@dataclass(frozen=True, slots=True, order=True)
class _Progress:
    """How far a daemon has come in its start. A greater value is further."""

    is_answering: bool = False
    connected_peers: int = 0
    is_connected: bool = False
    """To all of its peers."""
    cpu_s: float = 0.0


class ProcessCluster:
    """A network of real daemons on this machine.

    ::

        cluster = ProcessCluster(folder, ["north", "south"])
        cluster.found("test")
        try:
            await cluster.start()
            async with cluster.client("north") as client:
                status = await client.status()
        finally:
            cluster.stop()
    """

    def __init__(self, root: Path, orgs: Sequence[str], *, one_session: bool = False) -> None:
        """`root` is the folder for the members' folders; `orgs` are the members' names.

        With `one_session`, the daemons share this process's session. With autogroup scheduling, nice values only
        apply within a session, so this lets a daemon take priority over other members' training processes.
        """
        self.root = root
        self._one_session = one_session
        self.orgs = tuple(OrgId(org) for org in sorted(orgs))
        self._processes: dict[OrgId, subprocess.Popen[bytes]] = {}

    def folder(self, org: str) -> Path:
        """The member's folder."""
        return self.root / org

    def client(self, org: str) -> OperatorClient:
        """A client for the member's daemon, to be used with `async with`."""
        return OperatorClient(self.folder(org))

    def pid(self, org: str) -> int | None:
        """The process id of the member's daemon; None if it is not running."""
        process = self._processes.get(OrgId(org))
        return process.pid if process is not None and process.poll() is None else None

    def found(
        self,
        name: str,
        parameters: Parameters | None = None,
        addresses: Mapping[OrgId, tuple[str, ...]] | None = None,
    ) -> None:
        """Create the members' folders and the genesis, like `lepton init` and `lepton network`.

        `addresses` are the addresses that the members publish, if they differ from those on which the members listen.
        Raises `FileError`, `OSError`.
        """
        for org in self.orgs:
            self._create(org, (addresses or {}).get(org, ()))
        genesis = self.root / "genesis.json"
        cards = [Folder(self.folder(org)).card for org in self.orgs]
        draft_network(name, cards, genesis, parameters or Parameters())
        for org in self.orgs:
            sign_network(self.folder(org), genesis, None)
        for org in self.orgs:
            install_network(self.folder(org), genesis)

    def enrol(self, org: str) -> None:
        """Create the folder of an organisation that is not a founder. The members must vote to admit it.

        Raises `FileError`, `OSError`.
        """
        self.create(org)
        install_network(self.folder(org), self.root / "genesis.json")

    def create(self, org: str) -> None:
        """Create a folder like `lepton init`, so that it can join with an invite. Raises `FileError`, `OSError`."""
        self._create(OrgId(org), ())
        self.orgs = tuple(sorted((*self.orgs, OrgId(org))))

    def _create(self, org: OrgId, addresses: Sequence[str]) -> None:
        folder = self.folder(org)
        make_private_folder(folder)
        file = folder / "passphrase"
        generated = write_random_passphrase(file)
        create_member(
            folder,
            org,
            listen="127.0.0.1:0",
            addresses=addresses,
            passphrase_file=file,
            prompt=None,
            generated=generated,
        )

    def launch(self, org: str, environment: Mapping[str, str] | None = None) -> int:
        """Start the member's daemon, and return its process id. Ctrl-C does not reach it; its log is in its folder."""
        log = (self.folder(org) / LOG).open("ab")
        with log:
            process = subprocess.Popen(
                self._command(org),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=not self._one_session,
                process_group=0 if self._one_session else None,
                # All members share this machine's cores.
                env={"OMP_NUM_THREADS": "1", **os.environ, **(environment or {})},
            )
        self._processes[OrgId(org)] = process
        return process.pid

    def _command(self, org: str) -> list[str]:
        return [sys.executable, "-P", "-m", "node.cli", "--dir", str(self.folder(org)), "run", "--log-json"]

    async def start(self) -> None:
        """Start all daemons and wait until they are connected to each other. Raises `ClusterError`.

        A busy machine may need minutes, so the wait continues while any daemon makes progress: it uses CPU time
        before it answers, answers for the first time, or connects to more peers.
        """
        for org in self.orgs:
            self.launch(org)
        scale = max(1.0, len(self.orgs) / 4)
        clock = asyncio.get_running_loop().time
        started_s = progressed_s = clock()
        furthest = dict.fromkeys(self.orgs, _Progress())
        while True:
            current = {org: await self._progress(org) for org in self.orgs}
            waiting = [org for org in self.orgs if not current[org].is_connected]
            if not waiting:
                return
            for org in self.orgs:
                if current[org] > furthest[org]:
                    furthest[org] = current[org]
                    progressed_s = clock()
            is_stalled = clock() - progressed_s > STALL_S_MAX * scale
            if is_stalled or clock() - started_s > START_S_MAX * scale:
                raise ClusterError(
                    f"timed out after {clock() - started_s:.0f} s waiting for {', '.join(waiting)} to connect; "
                    f"the last progress was {clock() - progressed_s:.0f} s ago. See {self.root}/*/{LOG}"
                )
            await asyncio.sleep(POLL_S)

    async def _progress(self, org: OrgId) -> _Progress:
        """Raises `ClusterError` if the daemon has exited."""
        try:
            statuses = await self.statuses([org])
        except OperatorError:
            return _Progress(cpu_s=_cpu_s(self._processes[org].pid))
        # Its CPU time no longer counts, because answering these requests uses some.
        links = [peer["connected"] for peer in statuses[org]["peers"]]
        return _Progress(is_answering=True, connected_peers=sum(links), is_connected=all(links))

    async def statuses(self, orgs: Sequence[str] | None = None) -> dict[str, Status]:
        """The status of each daemon. Raises `ClusterError` if a daemon has exited, or `OperatorError`."""
        statuses = {}
        for org in orgs if orgs is not None else self.orgs:
            async with self.client(org) as client:
                try:
                    statuses[str(org)] = await client.status()
                except OperatorError as error:
                    self._raise_if_exited(OrgId(org), error)
        return statuses

    async def until(
        self,
        holds: Callable[[dict[str, Status]], bool],
        what: str,
        timeout_s: float,
        orgs: Sequence[str] | None = None,
    ) -> dict[str, Status]:
        """Poll until `holds(statuses)` is true. After `timeout_s`, raises a `ClusterError` that names `what`."""
        wanted = tuple(orgs if orgs is not None else self.orgs)
        deadline = asyncio.get_running_loop().time() + timeout_s
        while True:
            try:
                statuses = await self.statuses(wanted)
            except OperatorError:
                statuses = {}
            if len(statuses) == len(wanted) and holds(statuses):
                return statuses
            if asyncio.get_running_loop().time() > deadline:
                raise ClusterError(f"timed out after {timeout_s:.0f} s waiting for {what}; see {self.root}/*/{LOG}")
            await asyncio.sleep(POLL_S)

    def kill(self, org: str) -> None:
        """Kill the member's daemon (SIGKILL) and wait for it to exit."""
        process = self._processes.pop(OrgId(org))
        process.send_signal(signal.SIGKILL)
        process.wait()

    def pause(self, org: str) -> None:
        """Suspend the member's daemon (SIGSTOP) and wait until it has stopped. Its connections stay open."""
        process = self._processes[OrgId(org)]
        process.send_signal(signal.SIGSTOP)
        if process.returncode is None:
            # Returns once the last thread has stopped, or if the process has already exited.
            _, status = os.waitpid(process.pid, os.WUNTRACED)
            if not os.WIFSTOPPED(status):
                process.returncode = os.waitstatus_to_exitcode(status)

    def resume(self, org: str) -> None:
        """Resume a suspended daemon (SIGCONT)."""
        self._processes[OrgId(org)].send_signal(signal.SIGCONT)

    def end(self, org: str) -> int:
        """Stop the member's daemon, and kill it if it does not exit in time. Returns its exit code."""
        return ended_well([self._processes.pop(OrgId(org))])[0]

    def ended(self, org: str) -> int | None:
        """The exit code of the member's daemon; None while it runs. Raises `KeyError` if it was not started."""
        return self._processes[OrgId(org)].poll()

    def release(self) -> None:
        """Detach the daemons, so that `stop` leaves them running."""
        self._processes.clear()

    def stop(self) -> dict[OrgId, int]:
        """Stop all daemons, and kill those that do not exit in time. Returns their exit codes."""
        codes = dict(zip(self._processes, ended_well(list(self._processes.values())), strict=True))
        self._processes.clear()
        return codes

    def log_tail(self, org: str, lines: int = 15) -> str:
        """The last lines of the member's log."""
        path = self.folder(org) / LOG
        return "\n".join(path.read_text(errors="replace").splitlines()[-lines:]) if path.exists() else ""

    def _raise_if_exited(self, org: OrgId, error: OperatorError) -> None:
        process = self._processes.get(org)
        if process is not None and process.poll() is not None:
            raise ClusterError(
                f"{org}'s daemon exited with code {process.returncode}; last log lines:\n{self.log_tail(org)}"
            ) from error
        raise error


def ended_well(processes: Sequence[subprocess.Popen[bytes]]) -> list[int]:
    """Terminate the processes, even suspended ones, and kill any that do not exit in time. Returns the exit codes.

    Each gets only one SIGTERM: a second one would kill a process that has already removed its signal handlers.
    """
    for process in processes:
        if process.poll() is None:
            process.terminate()
            process.send_signal(signal.SIGCONT)
    return [_wait_or_kill(process) for process in processes]


def _cpu_s(pid: int) -> float:
    try:
        times = psutil.Process(pid).cpu_times()
    except psutil.Error:
        return 0.0  # It has just exited, which the next request for its status reports.
    return times.user + times.system


def _wait_or_kill(process: subprocess.Popen[bytes]) -> int:
    try:
        return process.wait(STOP_S_MAX)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()


def wipe(folder: Folder) -> None:
    """Delete the member's ledger and vote log, as if it was restored from a backup of keys, card and genesis."""
    names: Iterable[str] = (
        folder.ledger.name,
        f"{folder.ledger.name}-wal",
        f"{folder.ledger.name}-shm",
        folder.votes.name,
    )
    for name in names:
        (folder.root / name).unlink(missing_ok=True)
