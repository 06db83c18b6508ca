"""Runs commands in a root file system, in their own mount and PID namespaces. Needs root."""

import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# pivot_root, because a process in a chroot may not create the user namespace that the sandbox needs.
ENTER = """
root=$1; shift
mount --bind "$root" "$root"
cd "$root"
mount -t proc proc proc
mount --rbind /dev dev
mount -t tmpfs tmpfs dev/shm
pivot_root . mnt
umount --lazy /mnt
exec "$@"
"""


@dataclass
class Root:
    folder: Path
    environment: dict[str, str] = field(default_factory=lambda: {"PATH": SYSTEM_PATH})
    workdir: str = "/"
    user: str = "0:0"

    def path(self, inside: str) -> Path:
        """Where a path of the image is on this machine."""
        return self.folder / os.path.join(self.workdir, inside).lstrip("/")

    def run(self, command: list[str], variables: dict[str, str], *, network: bool = True) -> None:
        """Run a command as the image's user. Without `network`, it has only a loopback interface of its own."""
        uid, gid = self.user.split(":")
        outside = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
        outside += ["sh", "-ec", ENTER] if network else ["--net", "sh", "-ec", "ip link set lo up" + ENTER]
        inside = ["setpriv", f"--reuid={uid}", f"--regid={gid}", "--clear-groups", "--no-new-privs"]
        inside += ["env", "--ignore-environment", f"--chdir={self.workdir}"]
        inside += [f"{name}={value}" for name, value in (variables | self.environment).items()]
        subprocess.run([*outside, "sh", str(self.folder), *inside, *command], stdin=subprocess.DEVNULL, check=True)
