"""Runs a process that a stranger's program may take over: without network, keys and other data, with bubblewrap.

What a confined process sees of the machine is the system's and Python's libraries, Lepton's own code, and the files
that it is given. It can still hide what it read in what it answers: answers are checked, but no check finds that.
"""

import os
import shutil
import site
import subprocess
import sys
import sysconfig
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import node
from node.base.errors import ExplainedError

SCRATCH_BYTES_MAX: Final = 256 << 20
"""What a process may keep in each of its temporary folders, which are in memory."""
DATA: Final = "/data"
FILES: Final = "/files"
ADVICE: Final = (
    "install bubblewrap (the package has this name), or let programs run without walls: `unconfined = true` in "
    "[learning] of node.toml"
)
_SYSTEM: Final = ("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc/ld.so.cache", "/etc/alternatives")
_GPU_DRIVER: Final = ("/dev/nvidiactl", "/dev/nvidia-uvm", "/sys/module/nvidia", "/sys/module/nvidia_uvm")
_TRIAL_S: Final = 20


class ConfinementError(ExplainedError):
    """The machine can't put walls around a process; the message says why and what to do."""


@dataclass(slots=True)
class Confined:
    """A command that starts a confined process, and what it inherits."""

    command: list[str] = field(default_factory=list)
    descriptors: list[int] = field(default_factory=list)
    """Open until `close`."""
    data: str = ""
    """Where the process finds its rows."""

    def close(self) -> None:
        """The process has its own now."""
        for descriptor in self.descriptors:
            os.close(descriptor)
        self.descriptors.clear()


def confine(
    command: Sequence[str], data: Path | None, files: Mapping[str, Path], gpus: Sequence[Path] = ()
) -> Confined:
    """The command that runs `command` so; `gpus` are the device files that it may use.

    Raises `ConfinementError` where the machine can't, `OSError`.
    """
    if (why := why_not()) is not None:
        raise ConfinementError(
            f"This member runs only the programs that come with Lepton: {why}. To change that, {ADVICE}."
        )
    found = Confined()
    options = [*_walls(gpus), "--dir", DATA, "--dir", FILES]
    for name, path in files.items():
        options += ["--ro-bind", str(path.resolve()), f"{FILES}/{name}"]
    if data is not None:
        found.data = f"{DATA}/{data.name}"
        if data.stat().st_nlink:
            options += ["--ro-bind", str(data.resolve()), found.data]
        else:
            # Rows from the vault lie in memory, sealed, and have no place that could be mounted.
            descriptor = os.open(data, os.O_RDONLY | os.O_CLOEXEC)
            found.descriptors.append(descriptor)
            options += ["--symlink", f"/proc/self/fd/{descriptor}", found.data]
    found.command = [str(shutil.which("bwrap")), *options, "--remount-ro", "/", "--", *command]
    return found


def why_not() -> str | None:
    """Why programs can't be confined on this machine; None if they can."""
    if sys.platform != "linux" or shutil.which("bwrap") is None:
        return "there is no bubblewrap"
    trial = ["bwrap", *_walls(), "--remount-ro", "/", "--", sys.executable, "-c", ""]
    try:
        done = subprocess.run(trial, capture_output=True, timeout=_TRIAL_S, check=False)
    except subprocess.TimeoutExpired:
        return f"bubblewrap does not end within {_TRIAL_S} s"
    if done.returncode == 0:
        return None
    said = done.stderr.decode("utf-8", "replace").strip().splitlines()
    return f"bubblewrap does not work ({said[-1][:200] if said else done.returncode})"


def _walls(gpus: Sequence[Path] = ()) -> list[str]:
    """The options that leave nothing of the machine but libraries to read."""
    size = str(SCRATCH_BYTES_MAX)
    options = ["--unshare-user", "--unshare-all", "--disable-userns", "--new-session", "--die-with-parent"]
    options += ["--cap-drop", "ALL", "--tmpfs", "/", "--proc", "/proc", "--dev", "/dev"]
    for path in (*map(str, gpus), *_GPU_DRIVER) if gpus else ():
        options += ["--dev-bind-try" if path.startswith("/dev/") else "--ro-bind-try", path, path]
    options += ["--size", size, "--tmpfs", "/dev/shm", "--remount-ro", "/dev"]
    # Before the libraries, which may lie below it.
    options += ["--size", size, "--tmpfs", "/tmp"]
    for path in _libraries():
        if os.path.islink(path):
            options += ["--symlink", os.readlink(path), path]
        else:
            options += ["--ro-bind-try", path, path]
    return options


def _libraries() -> Iterator[str]:
    """The folders that Python and Lepton are in: never a whole checkout, in which members' folders may lie."""
    yield from _SYSTEM
    places = {sys.prefix, sys.base_prefix, sysconfig.get_paths()["stdlib"], *site.getsitepackages()}
    places |= {os.path.realpath(place) for place in places} | {str(Path(node.__file__).parent)}
    kept: list[str] = []
    for place in sorted(places):
        # A folder inside one that is there already needs no mount of its own.
        if not any(Path(place).is_relative_to(other) for other in (*_SYSTEM, *kept)):
            kept.append(place)
    yield from kept
