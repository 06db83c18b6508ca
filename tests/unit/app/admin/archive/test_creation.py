"""What a backup has, also of a member that changes meanwhile."""

import json
import os
import shutil
import stat
from contextlib import closing
from types import SimpleNamespace

import pytest

from node.app.admin.archive import errors
from node.app.admin.archive.creation import create_archive
from node.app.admin.archive.errors import ArchiveError
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.data_links import link_folder
from node.app.folder.settings import Folder
from node.app.folder.vaults import open_vault
from node.edge.storage import SqliteReader
from node.edge.storage.errors import WrongPassphrase
from node.ledger.verification import verify_chain
from tests.tools.stopped_network import PASSPHRASE

pytestmark = pytest.mark.tier("ci")

LARGE = os.urandom(5 << 19)


def events(root):
    lines = [line for path in AuditTrail(Folder(root)).files() for line in path.read_text().splitlines()]
    return [json.loads(line)["event"] for line in lines]


def when_copying(size_bytes, action):
    """A progress callback that acts once, when a piece of this size has been copied."""
    pending = [action]

    def progress(size):
        if size == size_bytes and pending:
            pending.pop()()

    return progress


def test_restored_folder_has_the_same_files_with_private_modes(north):
    files = {"data/rows.csv": b"secret rows", "models/a/large": LARGE, "data/empty": b"", "data/\udcff x\n": b"odd"}
    files |= {"data/snapshots/votes.log": b"a user's file", "hook": b"#!/bin/sh"}
    for name, content in files.items():
        north.write(name, content)
    (north.root / "hook").chmod(0o755)
    os.utime(north.root / "data/rows.csv", (1_000, 2_000))
    (north.root / "retired" / "0123").mkdir(parents=True)

    north.back_up()
    north.restore()

    assert {name: (north.target / name).read_bytes() for name in files} == files
    assert (north.target / "retired" / "0123").is_dir()
    assert (north.target / "data/rows.csv").stat().st_mtime == 2_000
    assert os.access(north.target / "hook", os.X_OK)
    made = (north.archive, north.target, *north.target.rglob("*"))
    assert [path for path in made if stat.S_IMODE(path.stat().st_mode) & 0o077] == []
    assert b"secret rows" not in north.archive.read_bytes()
    assert b"rows.csv" not in north.archive.read_bytes()
    assert events(north.root) == ["backup-started", "backup-finished"]
    assert events(north.target) == ["backup-started", "backup-restored"]


def test_vote_logs_and_temporary_files_are_omitted(north):
    omitted = ["votes.log.old", "retired/ab/votes.log", "retired/ab/cd/votes.log", "outputs/job/x", "snapshots/1"]
    omitted += ["web.json", "permits.backup", "damaged-1/ledger.sqlite", "models/.model.0123456789ab"]
    for name in omitted:
        north.write(name, b"x")
    os.mkfifo(north.root / "pipe")

    north.back_up()
    north.restore()

    assert [name for name in (*omitted, "votes.log", "pipe") if (north.target / name).exists()] == []


def test_retired_ledger_is_included(north):
    (north.root / "retired" / "ab").mkdir(parents=True)
    shutil.copy(north.folder.ledger, north.root / "retired" / "ab")

    north.back_up()
    north.restore()

    with closing(SqliteReader(north.target / "retired" / "ab" / "ledger.sqlite")) as reader:
        assert reader.height() == 1


def test_changes_during_the_bulk_copy_are_included(north):
    removed = north.add_data("removed")
    north.write("zz/last", b"x" * 12_345)
    north.write("data/replaced", b"old")
    north.write("models/job/round", b"old")

    def change():
        open_vault(north.root, None).remove(removed)
        north.add_data("added")
        north.write("data/replaced", b"new")
        shutil.rmtree(north.root / "models" / "job")
        north.write("models/job", b"now a file")
        north.permit("second")
        north.commit("second")

    summary = north.back_up(when_copying(12_345, change)).summary
    shutil.rmtree(north.root)
    north.restore()

    vault = open_vault(north.target, None)
    (version,), damaged = vault.look()
    assert (version.name, vault.verify(version), damaged) == ("added", [], [])
    assert len([path for path in (north.target / "vault/chunks").rglob("*") if path.is_file()]) == len(version.digests)
    assert (north.target / "data/replaced").read_bytes() == b"new"
    assert (north.target / "models/job").read_bytes() == b"now a file"
    assert journal_of(Folder(north.target)).read().permits()[-1].title == "second"
    assert summary.height == 2


def test_data_set_added_behind_the_last_pass_is_complete(north):
    """The pass has left the chunks when the data set arrives, and has yet to reach its record."""
    north.add_data("first")
    north.write("zz/last", b"x" * 12_345)
    first = when_copying(12_345, lambda: north.write("vault/middle", b"x" * 23_456))
    second = when_copying(23_456, lambda: north.add_data("late"))

    north.back_up(lambda size: (first(size), second(size)))
    shutil.rmtree(north.root)
    north.restore()

    vault = open_vault(north.target, None)
    assert {version.name: vault.verify(version) for version in vault.look()[0]} == {"first": [], "late": []}


def test_ledger_is_not_newer_than_the_journal(north):
    north.write("zz/last", b"x" * 12_345)
    first = when_copying(12_345, lambda: north.write("models/new", b"x" * 23_456))
    second = when_copying(23_456, lambda: (north.permit("late"), north.commit("late")))

    north.back_up(lambda size: (first(size), second(size)))
    north.restore()

    assert len(north.network._history) == 2
    assert journal_of(Folder(north.target)).read().permits()[-1].title == "first"
    with closing(SqliteReader(north.target / "ledger.sqlite", frozen=True)) as reader:
        assert verify_chain(north.network.genesis, reader).height == 1


def test_keys_that_never_settle_make_no_backup(north):
    def change(size):
        north.write("keys/changing", os.urandom(9))

    with pytest.raises(ArchiveError, match="kept changing"):
        north.back_up(change)

    assert os.listdir(north.archive.parent) == []


def test_what_is_outside_the_folder_is_listed(north, tmp_path):
    (scans := tmp_path / "scans").mkdir()
    (scans / "scan").write_bytes(LARGE)
    link, _ = link_folder(north.root, scans)
    (north.root / "shortcut").symlink_to(scans / "scan")
    north.add_data("cold", place=str(tmp_path / "cold"))
    north.add_data("warm")
    with north.folder.settings.open("a") as settings:
        settings.write(f'[sources.ward]\nurl = "postgresql://me@db.example/ward"\npassword_file = "{tmp_path}/pw"\n')

    summary = north.back_up().summary
    restored = north.restore()

    assert {item.what: item.place for item in summary.outside} == {
        "sources.ward.password_file in node.toml": str(tmp_path / "pw"),
        "the database ward": "postgresql://me@db.example/ward",
        "the encrypted rows of cold": str(tmp_path / "cold"),
        f"the data that {link} links to": str(scans),
        "the link shortcut and its target": str(scans / "scan"),
    }
    assert north.archive.stat().st_size < len(LARGE)
    assert (north.target / link).readlink() == scans
    assert not os.path.lexists(north.target / "shortcut")
    (missing,) = [step.text for step in restored.steps if step.code == "missing-file"]
    assert str(tmp_path / "pw") in missing


def test_own_folder_on_another_disk_is_included(north, tmp_path):
    (north.root / "keys").rename(tmp_path / "key-disk")
    (north.root / "keys").symlink_to(tmp_path / "key-disk")

    assert north.back_up().summary.outside == ()
    north.restore()

    assert not (north.target / "keys").is_symlink()
    assert (north.target / "keys/data.key").read_bytes() == (tmp_path / "key-disk/data.key").read_bytes()


def test_unmounted_own_folder_makes_no_backup(north, tmp_path):
    north.folder.vault.symlink_to(tmp_path / "unmounted")

    with pytest.raises(OSError, match="links to something that is missing"):
        north.back_up()

    assert os.listdir(north.archive.parent) == []


def test_folder_of_an_earlier_release_keeps_its_format(north):
    north.folder.permits.unlink()
    north.folder.format.write_text("lepton folder 3\n")

    north.back_up()
    north.restore()

    for folder in (north.folder, Folder(north.target)):
        assert (folder.format.read_text(), folder.permits.exists()) == ("lepton folder 3\n", False)


def test_mistyped_passphrase_makes_no_backup(north):
    with pytest.raises(WrongPassphrase):
        create_archive(north.root, north.archive, "mistyped", print)

    assert os.listdir(north.archive.parent) == []


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("genesis.json", "already exists"),
        ("backups", "is a folder"),
        ("north/data.backup", "inside the member's folder"),
        ("missing/north.backup", "does not exist"),
    ],
)
def test_unsuitable_target_is_refused(north, tmp_path, name, error):
    genesis = (tmp_path / "genesis.json").read_bytes()

    with pytest.raises(ArchiveError, match=error):
        create_archive(north.root, tmp_path / name, PASSPHRASE, print)

    assert (tmp_path / "genesis.json").read_bytes() == genesis


@pytest.mark.parametrize(("full", "error"), [("backups", "choose another disk"), ("north", "temporary copy")])
def test_nearly_full_disk_leaves_nothing_behind(north, monkeypatch, full, error):
    def disk_usage(folder):
        return SimpleNamespace(free=errors.RESERVE_BYTES if folder.name == full else 1 << 40)

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)

    with pytest.raises(ArchiveError, match=error):
        north.back_up()

    assert os.listdir(north.archive.parent) == []
    assert list(north.root.glob(".*")) == []
    assert events(north.root) == ["backup-started"]
