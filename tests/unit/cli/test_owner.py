"""What root may do in another user's folder: what that user may."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import node

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="only root becomes another user"),
    pytest.mark.real_exec,
    pytest.mark.tier("ci"),
]

NOBODY = 65_534

# The other user may not be let in where this Python lies: what the test needs is imported before.
WORK = """
import os, sys
from pathlib import Path
from node.cli.owner import work_as_owner
work_as_owner(Path(sys.argv[1]), is_named=True, is_new=sys.argv[2] == "init", programs=())
print(*os.getresuid(), *os.getresgid(), *os.getgroups())
print(os.access(sys.argv[3], os.R_OK))
"""


@pytest.fixture
def place() -> Iterator[Path]:
    """A folder that every user can reach, unlike those that pytest makes."""
    with TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def work(folder: Path, command: str, secret: Path) -> list[str]:
    """As whom a command works there, and whether it can read the secret."""
    words = [sys.executable, "-P", "-c", WORK, str(folder), command, str(secret)]
    return subprocess.run(words, capture_output=True, text=True, check=True).stdout.splitlines()


def test_root_works_as_the_owner_of_the_folder_and_reads_only_what_the_owner_may(place: Path) -> None:
    his, roots, secret = place / "his", place / "roots", place / "secret"
    for folder in (his, roots):
        folder.mkdir()
    os.chown(his, NOBODY, NOBODY)
    secret.touch(0o600)

    in_his, in_roots = work(his, "status", secret), work(roots, "status", secret)
    new_in_his, new_in_roots = work(his / "new" / "member", "init", secret), work(roots / "new", "init", secret)

    assert in_his == new_in_his == [" ".join(["65534"] * 7), "False"]
    for ids, can_read in (in_roots, new_in_roots):
        assert ids.startswith("0 0 0 0 0 0")
        assert can_read == "True"


def test_a_link_by_which_a_user_calls_another_folder_is_not_asked_a_second_time(place: Path) -> None:
    (place / "roots").mkdir()
    (place / "link").symlink_to(place / "roots")
    asked = (
        "import sys; from pathlib import Path; from node.cli.owner import work_as_owner\n"
        "print(work_as_owner(Path(sys.argv[1]), is_named=True, is_new=False))"
    )

    words = [sys.executable, "-P", "-c", asked, str(place / "link")]
    done = subprocess.run(words, capture_output=True, text=True, check=True)

    assert done.stdout.strip() == str((place / "roots").resolve())


def test_a_folder_that_nobody_named_and_that_is_no_members_changes_nothing(place: Path) -> None:
    (place / "lepton").mkdir()
    os.chown(place / "lepton", NOBODY, NOBODY)
    (place / "proof.json").touch(0o600)

    words = [sys.executable, "-P", "-m", "node.cli", "verify", "proof.json", "--genesis", "none.json"]
    done = subprocess.run(words, cwd=place, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "belongs to" not in done.stderr


def test_an_owner_who_cannot_read_this_program_is_told_what_to_do(place: Path) -> None:
    member, private = place / "member", place / "private"
    member.mkdir()
    (member / "node.toml").write_text('org = "ada"\nlisten = "127.0.0.1:1"\n')
    os.chown(member, NOBODY, NOBODY)
    private.mkdir(0o700)
    (private / "node").symlink_to(Path(node.__file__).parent)

    done = subprocess.run(
        [sys.executable, "-P", "-m", "node.cli", "--dir", str(member), "status"],
        env={**os.environ, "PYTHONPATH": str(private)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert "cannot read" in line
    assert "sudo -u" in line
    assert f"chown -R root {member}" in line
