"""The reserve, and the commands that need it on a real full disk."""

import os
import shutil
import subprocess
import sys
from types import SimpleNamespace

import pytest

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.reserve import fill_reserve, using_reserve
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.core.permits import Kind, Name, Permit
from node.ledger.contracts.sharing import Register
from tests.tools.stopped_network import StoppedNetwork

MIB = 1 << 20
OWN_MOUNTS = ("unshare", "--map-root-user", "--mount")
ON_FULL_DISK = """
mkdir disk && mount -t tmpfs -o size=16m,mode=700 none disk && cp -a north/. disk
on_full_disk() {
    cat /dev/zero >> disk/filler || true
    "$0" -P -m node.cli --dir disk "$@"
}
rm -f disk/ledger.sqlite-shm
on_full_disk permit list
on_full_disk permit stop "$1"
on_full_disk chain prune --keep 1
cp disk/permits.sqlite north
"""


async def test_reserve_follows_the_ledger_and_stays_while_there_is_room(tmp_path):
    folder, sizes = Folder(tmp_path), []
    for ledger_bytes in (0, MIB, 0):
        folder.ledger.write_bytes(bytes(ledger_bytes))
        fill_reserve(folder)
        async with using_reserve(folder):
            sizes.append(folder.reserve.stat().st_size)

    assert sizes == [MIB, 4 * MIB, MIB]


def test_reserve_takes_half_of_the_last_space_and_keeps_it(tmp_path, monkeypatch):
    usage = SimpleNamespace(free=MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)

    fill_reserve(Folder(tmp_path))
    usage.free = 0
    fill_reserve(Folder(tmp_path))

    assert os.path.getsize(tmp_path / "reserve") == MIB // 2


@pytest.mark.tier("ci")
@pytest.mark.real_exec
def test_stop_and_prune_work_on_a_full_disk(tmp_path):
    if not shutil.which("unshare") or subprocess.run([*OWN_MOUNTS, "true"], check=False).returncode:
        pytest.skip("needs user namespaces")
    network = StoppedNetwork(tmp_path, ("east", "north"))
    for data in ("a", "b", "c"):
        network.call("north", "sharing", "register", Register(data, Digest(bytes(32))))
    folder, name = network.folder("north"), Name(Kind.PROGRAM, "ab" * 32)
    journal_of(folder).append(Permit(name, "a program"))
    fill_reserve(folder)

    command = [*OWN_MOUNTS, "sh", "-ec", ON_FULL_DISK, sys.executable, name.id]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    assert "damaged" not in done.stdout + done.stderr
    assert "Pruned 2 blocks" in done.stdout
    assert journal_of(folder).read().stop(name) is not None
