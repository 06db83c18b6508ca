"""The top level of the command line: what it lists, and what a command makes it load."""

import errno
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import typer
from packaging.version import Version
from typer.main import get_command
from typer.testing import CliRunner

from node.cli.main import _describe, lepton
from node.edge.storage import StoreError

pytestmark = pytest.mark.tier("ci")
NAMES = get_command(lepton).list_commands(None)
needs_current_typer = pytest.mark.skipif(
    Version(typer.__version__) < Version("0.29"),
    reason="relies on the help text, error text or internals of Typer 0.29",
)


def test_the_help_lists_every_command_with_its_words():
    listed = CliRunner().invoke(lepton, ["--help"]).output

    lines = [line.strip("│ ").split(maxsplit=1) for line in listed.splitlines() if line.startswith("│")]
    assert [words[0] for words in lines if len(words) == 2 and words[0] in NAMES] == NAMES


def test_a_command_loads_no_other_command():
    look = (
        "import sys\n"
        "from typer.testing import CliRunner\n"
        "from node.cli.main import lepton\n"
        "assert CliRunner().invoke(lepton, ['job', '--help']).exit_code == 0\n"
        "print(*sorted(name for name in sys.modules if name.startswith('node.cli.')))"
    )

    found = subprocess.run([sys.executable, "-P", "-c", look], capture_output=True, text=True, check=True).stdout

    parts = (
        "accepting",
        "basics",
        "common",
        "consent",
        "consent.review",
        "daemon",
        "jobs",
        "jobs.actions",
        "jobs.boosting",
        "jobs.changes",
        "jobs.check",
        "jobs.continue_options",
        "jobs.draft",
        "jobs.draft_options",
        "jobs.evaluate",
        "jobs.group",
        "jobs.listing",
        "jobs.logs",
        "jobs.metrics",
        "jobs.naive",
        "jobs.outputs",
        "jobs.pooled_scores",
        "jobs.protections",
        "jobs.results",
        "jobs.scores",
        "jobs.show",
        "jobs.status",
        "jobs.steps",
        "jobs.summary",
        "jobs.terms",
        "jobs.verdict",
        "jobs.watch",
        "lazy_commands",
        "main",
        "ordering",
        "owner",
        "progress",
        "repeated_options",
        "suggestions",
        "verbose",
    )
    assert found.split() == [f"node.cli.{name}" for name in parts]


def test_a_name_that_is_none_is_told_with_the_one_that_was_meant():
    done = CliRunner().invoke(lepton, ["doctr"])

    assert done.exit_code == 2
    assert "No such command 'doctr'. Did you mean 'doctor'?" in done.output


@pytest.mark.parametrize("command", [["chain", "block"], ["halt-at"], ["network", "adopt", "1", "--from-height"]])
def test_a_height_that_no_ledger_holds_is_refused_with_the_range(command):
    done = CliRunner().invoke(lepton, [*command, str(1 << 63)])

    assert done.exit_code == 2
    assert str((1 << 63) - 1) in done.output


@needs_current_typer
def test_every_whole_number_that_a_command_takes_has_a_range():
    unbounded = [
        f"{name} {parameter.name}"
        for name, command in commands("lepton", get_command(lepton))
        for parameter in command.params
        if parameter.type_descriptor.annotation is int and parameter.type_descriptor.parameter_info.max is None
    ]

    assert unbounded == []


@pytest.mark.tier("release")
@needs_current_typer
def test_no_help_shows_a_flag_with_a_value_or_a_64_bit_limit():
    for name, _ in commands("lepton", get_command(lepton)):
        # Wide enough that nothing is wrapped.
        helped = CliRunner().invoke(lepton, [*name.split()[1:], "--help"], env={"COLUMNS": "200"})

        assert helped.exit_code == 0, name
        assert "--help" in helped.output, name
        assert "<bool>" not in helped.output, name
        assert "9223372" not in helped.output, name


@pytest.mark.parametrize(
    ("group", "panel"),
    [([], "Get started"), (["network"], "Found or join"), (["chain"], "Back up and restore"), (["data"], "Store")],
)
def test_long_lists_of_commands_are_grouped_in_panels(group, panel):
    listed = CliRunner().invoke(lepton, [*group, "--help"]).output

    assert f"─ {panel} ─" in listed
    assert "─ Commands ─" not in listed


def commands(name, found):
    """The command, and all that stand below it."""
    yield name, found
    for below in getattr(found, "list_commands", lambda _: [])(None):
        yield from commands(f"{name} {below}", found.get_command(None, below))


@pytest.mark.tier("release")
@pytest.mark.real_exec
def test_words_that_a_terminal_sent_in_another_encoding_are_refused_in_one_sentence(tmp_path):
    file = tmp_path / "job.json"
    recipe = Path(__file__).parents[3] / "scripts" / "scenarios" / "heart" / "job.json"
    file.write_text(json.dumps({**json.loads(recipe.read_text()), "name": "Z\udcfcrich"}))

    words = ["--dir", str(tmp_path), "job", "propose", str(file), "--participant", "ada"]
    done = subprocess.run([sys.executable, "-P", "-m", "node.cli", *words], capture_output=True, check=False)

    assert done.returncode == 1
    (line,) = done.stderr.decode().splitlines()
    assert line.startswith("lepton: 'Z\\udcfcrich' is not UTF-8")


@pytest.mark.tier("release")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root becomes another user")
@pytest.mark.parametrize(("mode", "code"), [(0o700, 1), (0o755, 2)])
def test_another_user_hears_whose_the_member_is_and_not_that_its_daemon_does_not_run(tmp_path, mode, code):
    tmp_path.chmod(0o755)
    member = tmp_path / "member"
    member.mkdir()
    (member / "node.toml").write_text('org = "ada"\nlisten = "127.0.0.1:1"\n')
    (member / "daemon.lock").touch(0o600)
    member.chmod(mode)

    # Imported before: the other user may not be let in where this project lies.
    asked = (
        "import os, sys\n"
        "import node.cli.admin.doctor\n"
        "from node.cli.main import main\n"
        "os.setgid(65534); os.setuid(65534)\n"
        "sys.argv = ['lepton', '--dir', 'member', 'doctor']\n"
        "main()"
    )
    done = subprocess.run(
        [sys.executable, "-P", "-c", asked], cwd=tmp_path, capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stdout) == (code, "")
    assert done.stderr == "lepton: member belongs to another user: run this command with sudo -u root\n"


@pytest.mark.tier("release")
@pytest.mark.parametrize("words", [["status"], ["doctor"], ["chain", "blocks"], ["contract", "test", "none.toml"]])
def test_with_json_an_error_is_a_document_as_well(tmp_path, words):
    command = [sys.executable, "-P", "-m", "node.cli", "--dir", "nobody", *words, "--json"]

    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode != 0
    error = json.loads(done.stdout)["error"]
    assert "--dir nobody" not in error
    assert done.stderr == f"lepton: {error.replace('lepton init', 'lepton --dir nobody init')}\n"


@pytest.mark.tier("release")
@pytest.mark.parametrize(("words", "code"), [(["--dir", "nobody", "status"], 1), (["chain", "block", "abc"], 2)])
@pytest.mark.real_exec
def test_with_json_an_error_that_nobody_reads_any_more_leaves_no_trace(tmp_path, words, code):
    read, write = os.pipe()
    os.close(read)

    command = [sys.executable, "-P", "-m", "node.cli", *words, "--json"]
    done = subprocess.run(command, cwd=tmp_path, stdout=write, stderr=subprocess.PIPE, text=True, check=False)
    os.close(write)

    assert done.returncode == code
    assert "Traceback" not in done.stderr
    assert "BrokenPipe" not in done.stderr


@needs_current_typer
def test_with_json_a_mistyped_command_is_answered_with_a_document_as_well():
    command = [sys.executable, "-P", "-m", "node.cli", "chain", "block", "abc", "--json"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 2
    assert "height" in json.loads(done.stdout)["error"]
    assert "Usage" in done.stderr


def test_with_json_a_question_that_nobody_answers_ends_with_a_document():
    command = [sys.executable, "-P", "-m", "node.cli", "network", "leave", "--json"]

    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "--yes" in json.loads(done.stdout)["error"]


def test_after_its_answer_a_command_that_fails_prints_no_second_document(tmp_path):
    rules = tmp_path / "access.toml"
    made = ["contract", "new", str(rules), "--template", "by-requester", "--data", "rows"]
    assert CliRunner().invoke(lepton, made).exit_code == 0
    rules.write_text(rules.read_text().replace('expect = "allow"', 'expect = "refuse"'))
    command = [sys.executable, "-P", "-m", "node.cli", "contract", "test", str(rules), "--json"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert json.loads(done.stdout)["failed"] > 0


def test_what_the_system_refuses_is_told_in_words_and_a_full_disk_with_what_to_do():
    assert _describe(PermissionError(errno.EACCES, "Permission denied", "rows.csv")) == "Permission denied: rows.csv"
    assert (
        _describe(FileNotFoundError(errno.ENOENT, "No such file", "none/.trio.json.a078"))
        == "the folder none does not exist"
    )
    assert "free some space" in _describe(OSError(errno.ENOSPC, "No space left on device"))
    assert _describe(StoreError("the ledger is in use")) == "the ledger is in use"


def test_ctrl_c_while_a_command_is_loaded_leaves_no_trace():
    loaded = (
        "import os, signal, sys\n"
        "class Interrupts:\n"
        "    def find_spec(self, name, path, target=None):\n"
        "        if name == 'node.cli.main':\n"
        "            os.kill(os.getpid(), signal.SIGINT)\n"
        "sys.meta_path.insert(0, Interrupts())\n"
        "from node.cli import main\n"
        "main()"
    )

    done = subprocess.run([sys.executable, "-P", "-c", loaded], capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr) == (-signal.SIGINT, "")


def test_an_error_that_quotes_others_words_cannot_steer_the_terminal(tmp_path):
    file = tmp_path / "proof\x1b]0;owned\x07.json"

    done = subprocess.run(
        [sys.executable, "-P", "-m", "node.cli", "verify", str(file), "--genesis", "x"],
        capture_output=True,
        check=False,
    )

    assert done.returncode == 1
    assert b"owned" in done.stderr
    assert not {0x1B, 0x07} & set(done.stderr)


def test_a_crash_writes_no_memory_to_the_disk_nor_does_one_of_what_a_command_starts():
    look = (
        "import atexit, resource, subprocess, sys\n"
        "from node.cli import main\n"
        "resource.setrlimit(resource.RLIMIT_CORE, (resource.getrlimit(resource.RLIMIT_CORE)[1],) * 2)\n"
        "atexit.register(lambda: subprocess.run(['sh', '-c', 'ulimit -S -c; ulimit -H -c'], check=True))\n"
        "sys.argv = ['lepton', 'card', '--help']\n"
        "sys.stdout = sys.stderr\n"
        "main()"
    )

    done = subprocess.run([sys.executable, "-P", "-c", look], capture_output=True, text=True, check=True)

    assert done.stdout.split() == ["0", "0"]
