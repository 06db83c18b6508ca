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
from functools import cache
from pathlib import Path
from typing import Final

import node
from node.base.errors import ExplainedError

SCRATCH_BYTES_MAX: Final = 256 << 20
"""What a process may keep in each of its temporary folders, which are in memory."""
DATA: Final = "/data"
FILES: Final = "/files"
ADVICE: Final = (
    "install bubblewrap (the package has this name), or let programs run without a sandbox: `unconfined = true` in "
    "[learning] of node.toml"
)
_SYSTEM: Final = ("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc/ld.so.cache", "/etc/alternatives")
_GPU_DRIVER: Final = ("/dev/nvidiactl", "/dev/nvidia-uvm", "/sys/module/nvidia", "/sys/module/nvidia_uvm")
_TRIAL_S: Final = 20


class SandboxError(ExplainedError):
    """The machine can't put walls around a process; the message says why and what to do."""


@dataclass(slots=True)
class SandboxCommand:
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
) -> SandboxCommand:
    """The command that runs `command` so; `gpus` are the device files that it may use.

    Raises `SandboxError` where the machine can't, `OSError`.
    """
    if (why := why_not()) is not None:
        raise SandboxError(
            f"This member runs only the programs that come with Lepton: {why}. To change that, {ADVICE}."
        )
    found = SandboxCommand()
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


def uses_sandbox(*, unconfined: bool) -> bool:
    """Whether another member's program must start in the sandbox on this machine; blocking.

    `unconfined` is the operator's setting. It is only a fallback for machines where bubblewrap does not work.
    """
    if not unconfined:
        return True
    try:
        _require_bubblewrap()
    except SandboxError:
        return False
    except subprocess.TimeoutExpired:
        # A program can overload the machine, and that must not switch the sandbox off.
        pass
    return True


def describe_sandbox(*, unconfined: bool) -> str:
    """How another member's program would run on this machine, for the operator; blocking."""
    if (why := why_not()) is None:
        return "no network, no keys, no other data"
    if uses_sandbox(unconfined=unconfined):
        return f"unavailable, so the program will not run: {why}"
    return f"none: {why}, and node.toml says `unconfined = true`"


def why_not() -> str | None:
    """Why programs can't be confined on this machine; None if they can."""
    try:
        _require_bubblewrap()
    except SandboxError as error:
        return str(error)
    except subprocess.TimeoutExpired:
        return f"bubblewrap does not end within {_TRIAL_S} s"
    return None


def _require_bubblewrap() -> None:
    """Raises `SandboxError`, `subprocess.TimeoutExpired`."""
    if sys.platform != "linux" or (bwrap := shutil.which("bwrap")) is None:
        raise SandboxError("there is no bubblewrap")
    _try_bubblewrap(bwrap)


@cache
def _try_bubblewrap(bwrap: str) -> None:
    """Only success is cached: a sandbox that has worked stays mandatory, even if a program exhausts namespaces."""
    trial = [bwrap, *_walls(), "--remount-ro", "/", "--", sys.executable, "-c", ""]
    done = subprocess.run(trial, capture_output=True, timeout=_TRIAL_S, check=False)
    if done.returncode != 0:
        said = done.stderr.decode("utf-8", "replace").strip().splitlines()
        raise SandboxError(f"bubblewrap does not work ({said[-1][:200] if said else done.returncode})")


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
