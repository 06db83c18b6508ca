"""`lepton practice`: a local network whose members hold the user's own data."""

import asyncio
import contextlib
import shutil
from collections.abc import Mapping
from pathlib import Path

import psutil

from node.app.folder.settings import Folder
from node.app.practice.processes import POLL_S, STOP_S_MAX, ClusterError, ProcessCluster
from node.base.table_formats import table_suffix
from node.base.toml_text import setting
from node.edge.rpc import DaemonUnreachable, OperatorClient


async def start_network(root: Path, data: Mapping[str, Path]) -> dict[str, Path]:
    """Start a member for each file or folder, and leave them running. Raises `ExplainedError`, `OSError`.

    Returns the path of each member's data, relative to its folder.
    """
    cluster = ProcessCluster(root, list(data))
    try:
        await asyncio.to_thread(cluster.found, "practice")
        placed = {str(org): place_data(data[org], cluster.folder(org)) for org in cluster.orgs}
        allow_unsandboxed_programs(cluster)
        await cluster.start()
        cluster.release()
    finally:
        cluster.stop()
    return placed


def allow_unsandboxed_programs(cluster: ProcessCluster, files: Path | None = None) -> None:
    """Let the members run the user's own program even if this machine has no sandbox. `files` has its extra files."""
    extra = "" if files is None else setting("files", str(files.resolve())) + "\n"
    for org in cluster.orgs:
        with Folder(cluster.folder(org)).settings.open("a") as settings:
            settings.write(f"\n[learning]\nunconfined = true\n{extra}")


def place_data(data: Path, member: Path) -> Path:
    """Link a folder or copy a file, under a name that is the same at every member. Returns the relative path."""
    (member / "data").mkdir(exist_ok=True)
    if data.is_dir():
        placed = Path("data", "files")
        (member / placed).symlink_to(data.resolve())
    else:
        placed = Path("data", "rows" + table_suffix(data.name))
        shutil.copyfile(data, member / placed)
    return placed


async def stop_network(root: Path) -> list[str]:
    """Stop the daemons of a local network, and return the names of those that ran. Raises `ExplainedError`."""
    running = {member.name: daemon for member in _members(root) if (daemon := await _daemon_of(member)) is not None}
    for daemon in running.values():
        with contextlib.suppress(psutil.NoSuchProcess):
            daemon.terminate()
    deadline = asyncio.get_running_loop().time() + STOP_S_MAX
    while remaining := [f"{org} (pid {daemon.pid})" for org, daemon in running.items() if _is_alive(daemon)]:
        if asyncio.get_running_loop().time() > deadline:
            raise ClusterError(f"still running after {STOP_S_MAX:.0f} s: {', '.join(remaining)}")
        await asyncio.sleep(POLL_S)
    return list(running)


def _members(root: Path) -> list[Path]:
    members = sorted(settings.parent for settings in root.glob("*/node.toml"))
    if not members or not (root / "genesis.json").is_file():
        raise ClusterError(f"{root} is not a local network; give the folder that contains the members' folders")
    return members


async def _daemon_of(member: Path) -> psutil.Process | None:
    async with OperatorClient(member) as client:
        try:
            pid = (await client.status())["pid"]
        except DaemonUnreachable:
            return None
    # A daemon in a container reports an id that belongs to another process here.
    with contextlib.suppress(psutil.Error):
        daemon = psutil.Process(pid)
        if Folder(member).ledger.resolve() in {Path(file.path) for file in daemon.open_files()}:
            return daemon
    raise ClusterError(f"{member.name}'s daemon runs in a container or as another user; stop it there")


def _is_alive(process: psutil.Process) -> bool:
    """A daemon whose parent has exited stays a zombie if nothing reaps orphans, as in many containers."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False
