"""A folder from a newer release is reported as that, never as damaged, and nothing in it is changed."""

import hashlib
import json
import sqlite3
import tarfile
from contextlib import closing

import pytest
from typer.testing import CliRunner

from node.api import Member
from node.app.admin.doctor import examine, gather
from node.app.folder.settings import SettingsError, read_settings
from node.base.codec import encode
from node.base.errors import EXPLAINED
from node.cli.main import lepton
from node.edge.storage.reader import SCHEMA
from node.ledger import protocol
from tests.tools import ROOT

pytestmark = pytest.mark.tier("ci")

NEWER = "needs a newer release of Lepton"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    def refuse_to_start(coroutine):
        coroutine.close()
        pytest.fail("the daemon started")

    monkeypatch.setattr("uvloop.run", refuse_to_start)
    for setup in ("tune_allocator", "raise_descriptor_limit", "configure_logs", "sys.setswitchinterval"):
        monkeypatch.setattr(f"node.app.daemon.main.{setup}", lambda *_, **__: None)
    with tarfile.open(ROOT / "tests/cluster/released/cf12a14.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path, [entry for entry in archive if entry.name.startswith("net/budapest")])
    return tmp_path / "net" / "budapest"


def execute(folder, statement, *values):
    with closing(sqlite3.connect(folder / "ledger.sqlite")) as database, database:
        database.execute(statement, values)


def edit_json(path, **fields):
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


def database(folder):
    execute(folder, "UPDATE meta SET value = ? WHERE key = 'schema'", SCHEMA + 1)


def ledger_protocol(folder):
    execute(folder, "REPLACE INTO state VALUES (?, ?)", protocol.KEY, encode(protocol.LATEST + 1))


def ledger_protocol_with_new_encodings(folder):
    ledger_protocol(folder)
    execute(folder, "UPDATE state SET value = x'ff' WHERE key != ?", protocol.KEY)
    execute(folder, "UPDATE blocks SET block = x'ff'")


def genesis_format(folder):
    edit_json(folder / "genesis.json", format="lepton genesis 3", genesis="AA==")


def genesis_protocol(folder):
    edit_json(folder / "genesis.json", protocol=protocol.LATEST + 1, genesis="AA==")


def card(folder):
    edit_json(folder / "card.json", format="lepton card 2", card="AA==")


def key_file(folder):
    content = b"lepton key\x02 a shorter header"
    (folder / "keys" / "node.key").write_bytes(content + hashlib.sha256(content).digest())


def vote_log(folder):
    (folder / "votes.log").write_bytes(b"lepton votes 10\nanother layout")


def unmarked_files(folder):
    (folder / "format").write_text("lepton folder 8\n")
    with (folder / "node.toml").open("a") as settings:
        settings.write("new_setting = 1\n")
    (folder / "vault/sets/budgeted/000001.json").write_text("{}")


MARKED_FILES = (
    database,
    ledger_protocol,
    ledger_protocol_with_new_encodings,
    genesis_format,
    genesis_protocol,
    card,
    key_file,
    vote_log,
)


def contents(folder):
    # SQLite creates these two whenever it reads.
    files = (path for path in folder.rglob("*") if path.is_file() and not path.name.endswith(("-shm", "-wal")))
    return {path: path.read_bytes() for path in files}


def error_of(folder, *words):
    result = CliRunner().invoke(lepton, ["--dir", str(folder), *map(str, words)])
    assert isinstance(result.exception, EXPLAINED), f"{result.exception!r} {result.output}"
    return str(result.exception).replace(str(folder), "")


@pytest.mark.parametrize("upgrade", [*MARKED_FILES, unmarked_files])
def test_commands_report_a_newer_release_and_change_nothing(folder, upgrade):
    upgrade(folder)
    before = contents(folder)

    for command in ("chain repair --yes", "chain verify", "chain prune --keep 1", "run"):
        message = error_of(folder, *command.split())
        assert NEWER in message, command
        assert "damaged" not in message, command
    with pytest.raises(EXPLAINED, match=NEWER):
        Member(folder).ledger.set_aside()

    assert contents(folder) == before


@pytest.mark.parametrize("upgrade", MARKED_FILES)
async def test_doctor_reports_a_newer_release(folder, upgrade):
    upgrade(folder)

    snapshot = await gather(folder)

    (finding,) = (finding for finding in examine(snapshot) if finding.area == "folder")
    assert NEWER in finding.says
    assert finding.advice.startswith("install")
    assert snapshot.folder.damaged == ()


def test_the_folder_format_covers_settings_and_the_vault(folder):
    unmarked_files(folder)

    assert NEWER in CliRunner().invoke(lepton, ["--dir", str(folder), "doctor"]).output
    assert NEWER in error_of(folder, "data", "verify")


def test_an_unknown_setting_may_be_from_a_newer_release(folder):
    with (folder / "node.toml").open("a") as settings:
        settings.write("new_setting = 1\n")

    with pytest.raises(SettingsError, match=r"new_setting: there is no such key.*newer release"):
        read_settings(folder)


def test_a_chain_export_from_a_newer_release_is_reported(folder, tmp_path):
    (tmp_path / "export").write_bytes(b"lepton chain 2\n" + bytes(64))

    assert NEWER in error_of(folder, "chain", "verify-backup", tmp_path / "export")


@pytest.mark.parametrize(
    "damage",
    [
        ("UPDATE meta SET value = ? WHERE key = 'schema'", SCHEMA - 1),
        ("UPDATE meta SET value = ? WHERE key = 'schema'", "nine"),
        ("UPDATE state SET value = x'ff' WHERE key = ?", protocol.KEY),
    ],
)
def test_an_older_or_unreadable_marker_is_still_repaired(folder, damage):
    execute(folder, *damage)

    assert CliRunner().invoke(lepton, ["--dir", str(folder), "chain", "repair", "--yes"]).exit_code == 0

    assert (folder / "damaged-1" / "ledger.sqlite").exists()
