"""A script uses `lepton.connect` against a running member."""

import asyncio
import sys
from subprocess import PIPE

import pytest

from node.testing.cluster import Cluster

pytestmark = pytest.mark.real_exec

SCRIPT = """
import asyncio, atexit, os, sys, warnings
import lepton

atexit.register(lambda: print(member.status()["org"], "at exit"))

async def cell():
    global member
    member = lepton.connect(sys.argv[1])
    print(member.status()["org"], member.jobs.list())

asyncio.run(cell())
warnings.filterwarnings("ignore", ".*fork")
sys.stdout.flush()
if os.fork() == 0:
    try:
        member.status()
    except RuntimeError as error:
        print(str(error).partition(";")[0], flush=True)
    os._exit(0)
os.wait()
"""


async def test_script_exits_cleanly_without_closing_its_connection():
    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect():
        command = [sys.executable, "-W", "error", "-c", SCRIPT, cluster["m1"].folder.root]
        script = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE)
        output, errors = await script.communicate()

    assert (script.returncode, errors.decode()) == (0, "")
    assert output.decode().splitlines() == ["m1 []", "a forked process cannot use the client", "m1 at exit"]
