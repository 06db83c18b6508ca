"""`lepton backup` and `lepton restore` without a terminal, as cron runs them."""

import json
import os
import resource
import signal
import subprocess
import sys
import time

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from tests.tools.stopped_network import PASSPHRASE, StoppedNetwork


@pytest.fixture
def north(tmp_path, monkeypatch):
    """A member of no network yet, whose passphrase file is outside its folder and not in its settings."""
    monkeypatch.chdir(tmp_path)
    network = StoppedNetwork(tmp_path)
    network.create("north")
    folder = network.folder("north")
    (folder.root / "passphrase").rename(tmp_path / "passphrase")
    folder.settings.write_text('org = "north"\nlisten = "127.0.0.1:1"\n')
    (tmp_path / "backups").mkdir()
    return folder.root


def run(*words):
    return CliRunner().invoke(lepton, words)


BACKUP = ("--dir", "north", "backup", "backups/a", "--passphrase-file", "passphrase")


def test_backup_check_and_restore(north, tmp_path):
    made = json.loads(run(*BACKUP, "--json").stdout)
    checked = run("--dir", "new", "restore", "backups/a", "--passphrase-file", "passphrase", "--check")
    was_written = (tmp_path / "new").exists()
    restored = run("--dir", "new", "restore", "backups/a", "--passphrase-file", "passphrase")

    assert (made["org"], made["height"], made["bytes"]) == ("north", 0, os.path.getsize("backups/a"))
    assert checked.stdout == f"backups/a is intact: north as of {made['time']}.\n"
    assert not was_written
    assert f"Repeat what you did after {made['time']}" in restored.stdout
    assert (tmp_path / "new" / "card.json").read_bytes() == (north / "card.json").read_bytes()


def test_missing_passphrase_names_the_option(north):
    assert "add --passphrase-file" in str(run(*BACKUP[:4]).exception)
    assert run(*BACKUP).exit_code == 0
    assert "add --passphrase-file" in str(run("--dir", "new", "restore", "backups/a").exception)


def test_systemd_credential_is_used(north, tmp_path, monkeypatch):
    (tmp_path / "lepton-passphrase").write_text(PASSPHRASE)
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))

    assert run(*BACKUP[:4]).exit_code == 0
    assert run("--dir", "new", "restore", "backups/a").exit_code == 0


@pytest.mark.tier("ci")
@pytest.mark.real_exec
def test_failed_write_leaves_no_file(north):
    (north / "large").write_bytes(os.urandom(3 << 20))

    done = subprocess.run(
        [sys.executable, "-P", "-m", "node.cli", *BACKUP],
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (2 << 20, 2 << 20)),
    )

    assert (done.returncode, os.listdir("backups")) == (1, [])
    assert "no backup was made" in done.stderr


@pytest.mark.tier("ci")
@pytest.mark.real_exec
def test_sigterm_leaves_no_file(north):
    with (north / "sparse").open("wb") as file:
        file.truncate(1 << 40)

    with subprocess.Popen([sys.executable, "-P", "-m", "node.cli", *BACKUP], stderr=subprocess.DEVNULL) as backup:
        try:
            while backup.poll() is None and not any(
                os.path.getsize(f"backups/{name}") for name in os.listdir("backups")
            ):
                time.sleep(0.02)
            backup.send_signal(signal.SIGTERM)
            backup.wait(60)
        finally:
            backup.kill()

    assert (backup.returncode, os.listdir("backups")) == (130, [])


def test_restore_reads_a_pipe(north, tmp_path):
    run(*BACKUP)

    with subprocess.Popen(["cat", "backups/a"], stdout=subprocess.PIPE) as cat:
        run("--dir", "new", "restore", f"/dev/fd/{cat.stdout.fileno()}", "--passphrase-file", "passphrase")

    assert (tmp_path / "new" / "card.json").read_bytes() == (north / "card.json").read_bytes()
