"""`lepton backup --keep`, and the age of the last sound backup."""

import json
import os
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from node.app.admin.archive import creation
from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.gather import read_member
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import read_settings
from node.app.text.timestamps import DAY_MS
from node.cli.main import lepton
from node.edge.storage.keys import KeyName, write_key

pytestmark = pytest.mark.tier("ci")


def rotate(north, keep):
    words = ["--dir", str(north.root), "backup", str(north.archive.parent), "--keep", str(keep), "--json"]
    return CliRunner().invoke(lepton, words)


def earlier(north, year, suffix=".backup", chain=None):
    chain = chain or north.network.genesis.body.digest.hex()[:8]
    path = north.archive.with_name(f"north-{chain}-{year}0101T000000Z{suffix}")
    path.touch()
    return str(path)


def archives(north):
    return set(map(str, north.archive.parent.glob("*.backup")))


def severities(north, days):
    snapshot = read_member(north.folder, read_settings(north.root), None)
    findings = examine(replace(snapshot, now_ms=snapshot.now_ms + days * DAY_MS))
    return [finding.severity for finding in findings if finding.area == "backups"]


def test_sound_backup_deletes_only_this_members_oldest(north):
    expired = {earlier(north, 2001), earlier(north, 2002, ".damaged.backup")}
    kept = {earlier(north, 2003), earlier(north, 2004, ".damaged.backup")}
    foreign = {earlier(north, 2000, chain="0" * 8), earlier(north, 2000, ".keep.backup")}

    made = json.loads(rotate(north, 2).stdout)

    assert set(made["deleted"]) == expired
    assert archives(north) == {made["file"], *kept, *foreign}


def test_new_archive_stays_beside_one_with_a_future_date(north):
    earlier(north, 9999)

    made = json.loads(rotate(north, 1).stdout)

    assert archives(north) == {made["file"]}


def test_damaged_backup_fails_and_deletes_no_sound_one(north):
    sound = {earlier(north, 2001), earlier(north, 2002)}
    earlier(north, 2003, ".damaged.backup")
    (north.root / "keys/tls.key").unlink()

    result = rotate(north, 1)

    made = json.loads(result.stdout)
    assert (result.exit_code, made["damaged"]) == (1, [{"file": "keys/tls.key", "says": "keys/tls.key is missing"}])
    assert made["file"].endswith(".damaged.backup")
    assert archives(north) == {made["file"], *sound}
    assert not north.folder.last_backup.exists()


def test_archive_that_the_disk_has_cut_replaces_nothing(north, monkeypatch):
    sound = earlier(north, 2001)
    monkeypatch.setattr(creation, "sync_file", lambda descriptor: os.ftruncate(descriptor, 500))

    assert "could not be read back" in str(rotate(north, 1).exception)
    assert archives(north) == {sound}
    assert not north.folder.last_backup.exists()


def test_self_check_warns_after_seven_days_without_a_backup(north):
    assert (severities(north, 6), severities(north, 8)) == ([], [Severity.WARNING])

    rotate(north, 1)
    assert [severities(north, days) for days in (6, 8, -2)] == [[Severity.OK], [Severity.WARNING], [Severity.WARNING]]

    with north.folder.settings.open("a") as settings:
        settings.write("[backups]\nwarn_days = 0\n")
    assert severities(north, 8) == []


def test_archive_without_a_ledger_replaces_none(north):
    complete = earlier(north, 2001)
    north.folder.ledger.unlink()

    made = json.loads(rotate(north, 1).stdout)

    assert archives(north) == {made["file"], complete}


def test_new_key_outdates_the_last_backup(north):
    rotate(north, 1)
    passphrase = member_passphrase(north.root, read_settings(north.root), None)

    write_key(north.root, KeyName.DATA, bytes(range(32)), passphrase, 2)
    assert severities(north, 0) == [Severity.WARNING]

    CliRunner().invoke(lepton, ["--dir", str(north.root), "backup", str(north.archive)])
    assert severities(north, 0) == [Severity.OK]


def test_damaged_ledger_has_no_height_and_its_own_remedy(north, tmp_path):
    north.folder.ledger.write_bytes(b"damaged" * 1000)
    passphrase = north.root / read_settings(north.root).passphrase_file
    drill = ["restore", str(north.archive), "--drill", "--passphrase-file", str(passphrase)]

    made = CliRunner().invoke(lepton, ["--dir", str(north.root), "backup", str(north.archive)])
    drilled = CliRunner().invoke(lepton, ["--dir", str(tmp_path / "drill"), *drill])
    unanswered = CliRunner().invoke(lepton, ["--dir", str(north.root), "chain", "repair"])

    assert "without a usable ledger" in made.stdout
    assert "without a usable ledger" in drilled.stdout
    assert "from the other members" in str(drilled.exception)
    assert "earlier backup" not in str(drilled.exception)
    assert "add --yes" in str(unanswered.exception)
