"""Starting a daemon."""

import subprocess
import sys

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from node.edge.storage import write_atomically

pytestmark = pytest.mark.tier("ci")

RUN = """
import sys
import traceback
from pathlib import Path
from node.cli.common import MemberFolder
from node.cli.admin.member import run
from node.edge.storage import FileError

class Context:
    obj = MemberFolder(Path(sys.argv[1]))

try:
    run(Context)
except FileError as error:
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    assert "run_daemon" in [frame.f_code.co_name for frame in frames]
    print([frame.f_code.co_name for frame in frames if "a passphrase" in frame.f_locals.values()])
"""


def test_a_daemon_that_has_its_keys_open_keeps_no_passphrase(tmp_path):
    """It opens the organisation key too, which lies in the same folder."""
    secret, member = tmp_path / "passphrase", tmp_path / "ada"
    write_atomically(secret, b"a passphrase", mode=0o600)
    arguments = ["--dir", str(member), "init", "--org", "ada", "--passphrase-file", str(secret)]
    assert CliRunner().invoke(lepton, arguments).exit_code == 0
    # It is read after the keys are open, and ends the daemon there.
    (member / "genesis.json").write_text("{}")

    done = subprocess.run([sys.executable, "-c", RUN, str(member)], capture_output=True, text=True, check=True)

    assert done.stdout == "[]\n"
