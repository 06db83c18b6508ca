"""Large files on real file systems: with `O_DIRECT`, without it, and when the disk is full."""

import os
import random
import shutil
import subprocess
import sys
from itertools import pairwise

import pytest

from node.edge.storage.direct import BLOCK_BYTES
from node.edge.storage.files import PRIVATE_MODE, write_parts_atomically
from tests.tools import ROOT

pytestmark = pytest.mark.tier("ci")

ON_MOUNT = """
import errno, os, random, sys
from pathlib import Path
from node.edge.storage.direct import BLOCK_BYTES
from node.edge.storage.files import write_parts_atomically
path, content = Path(sys.argv[1], "file"), random.Random(0).randbytes(3 * BLOCK_BYTES + 1001)
path.write_bytes(b"old")
try:
    os.close(os.open(path, os.O_WRONLY | os.O_DIRECT))
except OSError:
    print("refused")
try:
    write_parts_atomically(path, [content[:77], content[77:]], mode=0o600)
except OSError as error:
    print(errno.errorcode[error.errno])
print({content: "new", b"old": "old"}[path.read_bytes()], *os.listdir(path.parent))
"""


def written_on(folder, *options):
    """What `ON_MOUNT` prints on a file system that only it sees."""
    mount = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        f'mount {" ".join(options)} none "$0" && "$@"',
        folder,
    ]
    if shutil.which("unshare") is None or subprocess.run([*mount, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs a mount namespace")
    return subprocess.check_output([*mount, sys.executable, "-c", ON_MOUNT, folder], cwd=ROOT, text=True).split()


@pytest.mark.parametrize("cached", [False, True])
@pytest.mark.parametrize("size", [0, 1, 4097, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 511])
def test_any_size_in_any_parts_is_written_exactly(tmp_path, size, cached):
    generator = random.Random(size)
    content = generator.randbytes(size)
    cuts = sorted([0, 0, *(generator.randint(0, size) for _ in range(3)), size])
    parts = (memoryview(content)[start:stop] for start, stop in pairwise(cuts))

    write_parts_atomically(tmp_path / "file", parts, mode=PRIVATE_MODE, cached=cached)

    assert (tmp_path / "file").read_bytes() == content


@pytest.mark.skipif(shutil.which("fincore") is None, reason="needs fincore")
@pytest.mark.parametrize("cached", [False, True])
def test_a_large_file_bypasses_the_page_cache_unless_it_should_stay_there(tmp_path, cached):
    if subprocess.check_output(["stat", "-f", "-c", "%T", tmp_path], text=True).strip() not in ("ext2/ext3", "xfs"):
        pytest.skip("other file systems may ignore O_DIRECT")

    write_parts_atomically(tmp_path / "file", [os.urandom(2 * BLOCK_BYTES + 5)], mode=PRIVATE_MODE, cached=cached)

    resident = int(subprocess.check_output(["fincore", "-bno", "RES", tmp_path / "file"]))
    assert (resident > BLOCK_BYTES) is cached


@pytest.mark.tier("release")
def test_a_file_system_without_direct_writes_gets_ordinary_ones(tmp_path):
    assert written_on(tmp_path, "-t", "ramfs") == ["refused", "new", "file"]


@pytest.mark.parametrize("room", [BLOCK_BYTES // 2, BLOCK_BYTES + 4096, 5 * BLOCK_BYTES // 2, 3 * BLOCK_BYTES + 4096])
def test_a_full_disk_is_an_error_that_leaves_only_the_old_file(tmp_path, room):
    assert written_on(tmp_path, "-t", "tmpfs", "-o", f"size={room}")[-3:] == ["ENOSPC", "old", "file"]
