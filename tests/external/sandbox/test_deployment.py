"""The real bubblewrap under the restrictions of deploy/lepton.service and of containers.

Each test reproduces the restrictions in a user namespace of its own, which leaves the machine unchanged.
"""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.app.admin.doctor import Severity, examine, gather
from node.base.sandbox.sandbox_failure import MASKED_PROC, NVIDIA_PROC
from node.cli.main import lepton
from node.edge.rpc.socket import socket_path

UNIT = Path(__file__).resolve().parents[3] / "deploy" / "lepton.service"
PROBE = "import json; from node.base.sandbox.sandbox import why_not; print(json.dumps(why_not()))"
FUNCTIONS = """
read_only() { mount --rbind "$1" "$1"; mount -o remount,bind,ro "$1"; }
hide_file() { [ ! -e "$1" ] || mount --bind /dev/null "$1"; }
hide_folder() { [ ! -d "$1" ] || mount -t tmpfs -o ro tmpfs "$1"; }
"""
# What systemd mounts below /proc, /sys and /usr for each setting, according to systemd.exec(5).
MOUNTS = {
    "ProtectProc=invisible": "mount -t proc -o hidepid=2 proc /proc",
    "ProtectControlGroups=yes": "hide_folder /sys/fs/cgroup",
    "ProtectKernelModules=yes": "hide_folder /usr/lib/modules",
    "ProtectSystem=strict": "read_only /usr",
    "ProtectHostname=yes": "read_only /proc/sys/kernel/hostname",
    "ProtectKernelLogs=yes": "hide_file /proc/kmsg",
    "ProtectKernelTunables=yes": "read_only /proc/sys",
}


def restricted(*mounts):
    """The prefix of a command that runs after these mounts."""
    script = "\n".join([FUNCTIONS, *mounts, 'exec "$@"'])
    namespaces = ["unshare", "--user", "--map-root-user", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    # PrivateUsers=, with a user other than root, who has no capabilities.
    service = ["unshare", "--map-user=7400", "--map-group=7400", "setpriv", "--no-new-privs"]
    return [*namespaces, "sh", "-ec", script, "sh", *service]


def why_not_after(*mounts):
    command = [*restricted(*mounts), sys.executable, "-c", PROBE]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def test_the_sandbox_works_under_the_units_mounts():
    settings = UNIT.read_text().splitlines()
    mounts = [command for setting, command in MOUNTS.items() if setting in settings]

    assert mounts
    assert why_not_after(*mounts) is None


@pytest.mark.parametrize("setting", ["ProtectHostname=yes", "ProtectKernelLogs=yes", "ProtectKernelTunables=yes"])
def test_a_masked_proc_is_diagnosed(setting):
    assert why_not_after(MOUNTS[setting]) == MASKED_PROC.reason


def test_an_nvidia_container_is_diagnosed_and_the_remedy_works(tmp_path):
    # This machine may have no /proc/driver/nvidia to mount over.
    nvidia = "mount -t tmpfs tmpfs /proc/driver; mkdir /proc/driver/nvidia; hide_folder /proc/driver/nvidia"
    # As in the image, the daemon cannot reach the volume.
    volume = f"mount -t tmpfs tmpfs {tmp_path}; mkdir {tmp_path}/proc; mount --rbind /proc {tmp_path}/proc"
    private = f"chmod 0 {tmp_path}"

    assert why_not_after(nvidia) == NVIDIA_PROC.reason
    assert why_not_after(volume, private, nvidia) is None


def test_a_limit_of_no_user_namespaces_is_diagnosed():
    # The limit belongs to the new user namespace.
    script = 'echo 0 > /proc/sys/user/max_user_namespaces; exec "$@"'
    command = ["unshare", "--user", "--map-root-user", "sh", "-ec", script, "sh", sys.executable, "-c", PROBE]

    reason = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    assert reason == "user namespaces are disabled (user.max_user_namespaces is 0)"


async def test_doctor_reports_the_daemons_sandbox_and_not_the_shells(tmp_path):
    member, passphrase = tmp_path / "north", tmp_path / "passphrase"
    passphrase.write_text("a long enough passphrase")
    passphrase.chmod(0o600)
    for arguments in (
        ["init", "--org", "north", "--passphrase-file", str(passphrase)],
        ["network", "found", "--name", "n"],
    ):
        assert (await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member), *arguments])).exit_code == 0
    (stopped,) = [finding for finding in examine(await gather(member)) if finding.area == "programs"]

    run = [Path(sys.executable).with_name("lepton"), "--dir", member, "run"]
    daemon = await asyncio.create_subprocess_exec(*restricted(MOUNTS["ProtectHostname=yes"]), *run)
    try:
        while not socket_path(member).exists() or (snapshot := await gather(member)).daemon is None:
            assert daemon.returncode is None
            await asyncio.sleep(0.2)
    finally:
        if daemon.returncode is None:
            daemon.kill()
        await daemon.wait()

    (running,) = [finding for finding in examine(snapshot) if finding.area == "programs"]
    assert (stopped.severity, running.severity) == (Severity.OK, Severity.NOTE)
    assert "tested in this shell" in stopped.says
    assert running.says.endswith(MASKED_PROC.reason)
    assert MASKED_PROC.fix in running.advice
