"""Damaged and hostile archives, the folder that receives one, and what has survived of the old folder."""

import gzip
import os
import shutil
import struct
from dataclasses import replace
from types import SimpleNamespace

import pytest

from node.app.admin.archive.checking import verify_archive
from node.app.admin.archive.errors import ArchiveError
from node.app.admin.archive.records import TAG, Content, Directory, File, Link, RecordWriter, Removal, Summary
from node.app.admin.audit_report import Report
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.folder.users import Users
from node.edge.storage import FileDamaged, NewerFormat
from node.edge.storage.errors import WrongPassphrase
from node.edge.storage.keys import WRAPPED_KEY_BYTES
from tests.tools.stopped_network import PASSPHRASE

pytestmark = pytest.mark.tier("ci")

HEADER_BYTES = len(TAG) + WRAPPED_KEY_BYTES


def split(archive):
    """The header, and each record with its length."""
    parts, offset = [archive[:HEADER_BYTES]], HEADER_BYTES
    while offset < len(archive):
        end = offset + 4 + struct.unpack_from(">I", archive, offset)[0]
        parts.append(archive[offset:end])
        offset = end
    return parts


def flipped(archive, offset):
    changed = bytearray(archive)
    changed[offset] ^= 0x40
    return bytes(changed)


def assert_refused(north, error, message):
    with pytest.raises(error, match=message):
        north.restore()
    assert not north.target.parent.exists()


def test_any_damage_is_refused_and_leaves_no_folder(north):
    north.back_up()
    intact = north.archive.read_bytes()
    north.archive.unlink()
    north.back_up()
    parts, others = split(intact), split(north.archive.read_bytes())
    damaged = [flipped(intact, offset) for offset in (*range(0, HEADER_BYTES + 30, 3), len(intact) // 2, -1)]
    damaged += [intact[:size] for size in (0, 5, len(TAG), HEADER_BYTES - 1, HEADER_BYTES, len(intact) - 1)]
    damaged += [
        b"".join(parts[:-1]),
        b"".join([*parts[:3], *parts[5:]]),
        b"".join([parts[0], *parts[3:5], *parts[1:3], *parts[5:]]),
        b"".join([*parts[:3], *others[3:]]),
        intact + b"\0",
    ]

    for content in damaged:
        north.archive.write_bytes(content)
        assert_refused(north, FileDamaged, "damaged")
        with pytest.raises(FileDamaged):
            verify_archive(north.archive, lambda: PASSPHRASE, lambda size: None)


def test_wrong_passphrase_is_not_called_damage(north):
    north.back_up()

    with pytest.raises(WrongPassphrase, match="when the backup was made"):
        north.restore("another")

    assert not north.target.parent.exists()


@pytest.mark.parametrize(
    ("content", "error", "message"),
    [
        (b"lepton backup 2\n", NewerFormat, "needs a newer release"),
        (gzip.compress(b"tar"), FileDamaged, "tar archive"),
        (b"lepton chain 1\nabc", FileDamaged, "chain import"),
    ],
    ids=["newer", "tar", "chain"],
)
def test_other_formats_are_named(north, content, error, message):
    north.archive.write_bytes(content)

    assert_refused(north, error, message)


def file(path):
    return File(path, 0, is_executable=False)


HOSTILE = {
    "parent": [file(b"../../victim/planted")],
    "parent-inside": [Directory(b"data"), file(b"data/../../../victim/planted")],
    "absolute": [file(b"VICTIM/planted")],
    "empty": [Removal(b"")],
    "null": [file(b"a\0b")],
    "deep": [Directory(b"/".join([b"a"] * 200))],
    "removal": [Removal(b"../../../victim")],
    "vote-log": [file(b"votes.log")],
    "vote-log-in-capitals": [file(b"VOTES.LOG")],
    "staged-vote-log": [Directory(b"retired"), file(b"retired/votes.log")],
    "sqlite-journal": [file(b"permits.sqlite-journal")],
    "link-as-own-folder": [Link(b"audit", b"VICTIM")],
    "link-as-data": [Link(b"data", b"VICTIM")],
    "file-through-link": [Directory(b"data"), Link(b"data/x", b"VICTIM"), file(b"data/x/planted")],
    "link-through-link": [Directory(b"data"), Link(b"data/x", b"VICTIM"), Link(b"data/x/planted", b"/")],
    "link-twice": [Directory(b"data"), Link(b"data/x", b"VICTIM"), Link(b"data/x", b"VICTIM")],
    "content-alone": [Directory(b"data"), Content(b"x")],
    "no-member": [file(b"notes")],
}


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_archive_changes_nothing(north, tmp_path, name):
    (victim := tmp_path / "victim").mkdir()
    with north.archive.open("wb") as archive:
        writer = RecordWriter(archive, PASSPHRASE)
        for record in HOSTILE[name]:
            fields = {key: getattr(record, key) for key in ("path", "target") if hasattr(record, key)}
            writer.write(replace(record, **{key: old.replace(b"VICTIM", bytes(victim)) for key, old in fields.items()}))
        writer.write(Summary("north", "0.6.0", 1, 1, "/north", ()))

    # Each is refused for its own reason, before the lack of settings is noticed.
    assert_refused(north, FileDamaged, "does not contain" if name == "no-member" else "never writes|misplaced")
    assert os.listdir(victim) == []


def test_archive_that_would_fill_the_disk_is_undone(north, monkeypatch):
    north.write("models/zeros", bytes(8 << 20))
    north.back_up()
    written = []
    monkeypatch.setattr(shutil, "disk_usage", lambda folder: SimpleNamespace(free=(68 << 20) - sum(written)))

    with pytest.raises(ArchiveError, match="nothing was restored"):
        north.restore(progress=written.append)

    assert sum(written) < 5 << 20
    assert not north.target.parent.exists()


def test_folder_with_any_file_is_not_overwritten(north):
    north.back_up()
    north.target.mkdir(parents=True)
    (north.target / "notes").write_text("mine")

    with pytest.raises(ArchiveError, match="overwrites nothing"):
        north.restore()

    assert os.listdir(north.target) == ["notes"]


def test_new_volume_with_an_interrupted_restore_counts_as_empty(north):
    north.back_up()
    (north.target / "lost+found").mkdir(parents=True)
    (north.target / ".restoring").mkdir()
    (north.target / ".restoring" / "partial").touch()

    north.restore()

    assert (north.target / "node.toml").exists()
    assert {".restoring", "partial"}.isdisjoint(os.listdir(north.target))


def test_second_restore_into_the_same_folder_is_refused(north):
    north.back_up()
    refusals = []

    def restore_again(size):
        with pytest.raises(ArchiveError, match="another restore") as refusal:
            north.restore()
        refusals.append(refusal)

    north.restore(progress=restore_again)

    assert refusals
    assert (north.target / "node.toml").exists()


def test_steps_name_what_the_folder_shows(north):
    users = Users(north.folder)
    for name in ("dana", "emil"):
        users.add(name, ["approver"])
    users.issue("dana", "token", 60)
    north.folder.halt.write_text("99\n")
    north.back_up()

    steps = {step.code: step.text for step in north.restore().steps}

    assert {"old-daemon", "old-folder", "repeat-withdrawals", "halt", "recover", "confirm-permits"} <= steps.keys()
    assert "purge ID" in steps["repeat-purges"]
    assert "tokens of dana. " in steps["renew-users"]


def test_ledger_can_be_left_out(north):
    north.back_up()

    restored = north.restore(with_ledger=False)

    assert list(north.target.glob("ledger.*")) == []
    assert "no-ledger" in [step.code for step in restored.steps]


def test_surviving_journal_and_trail_replace_the_older_ones(north):
    north.back_up()
    north.permit("later")
    AuditTrail(north.folder).record("later")

    restored = north.restore(old=north.root)

    assert restored.survivors == ("permits.sqlite", "audit/")
    assert journal_of(Folder(north.target)).read().permits()[-1].title == "later"
    report = Report(Folder(north.target), "north", None)
    assert [record.event for record in report.records()][-2:] == ["later", "backup-restored"]
    assert report.damage == []


def test_surviving_journal_brings_the_histories_of_cohorts(north):
    north.folder.approvals.mkdir(exist_ok=True)
    (north.folder.approvals / "a.history").write_text("early")
    north.back_up()
    north.permit("later")
    (north.folder.approvals / "a.history").write_text("early, later")
    (north.folder.approvals / "b.history").write_text("later")

    restored = north.restore(old=north.root)

    histories = {path.name: path.read_text() for path in Folder(north.target).approvals.glob("*.history")}
    assert histories == {"a.history": "early, later", "b.history": "later"}
    assert "repeat-purges" not in [step.code for step in restored.steps]


def test_operator_file_that_is_named_like_a_draft_is_restored(north):
    (north.root / "data").mkdir(exist_ok=True)
    (north.root / "data" / ".extract.202601011200").write_text("rows")
    north.back_up()

    north.restore()

    assert (north.target / "data" / ".extract.202601011200").read_text() == "rows"


def test_folder_that_differs_in_case_from_an_omitted_one_stops_the_backup(north):
    (north.root / "Snapshots").mkdir()

    with pytest.raises(OSError, match=r"Snapshots .* rename it"):
        north.back_up()


def test_older_copy_of_the_trail_loses_no_entry(north, tmp_path):
    AuditTrail(north.folder).record("early")
    shutil.copytree(north.folder.audit, tmp_path / "old" / "audit")
    north.back_up()

    north.restore(old=tmp_path / "old")

    events = [record.event for record in Report(Folder(north.target), "north", None).records()]
    assert events == ["early", "backup-started", "backup-restored"]


@pytest.mark.parametrize("fault", ["older", "damaged", "altered", "neither"])
def test_unfit_survivor_is_refused(north, tmp_path, fault):
    (old := Folder(tmp_path / "old")).root.mkdir()
    shutil.copy(north.folder.permits, old.permits)
    north.permit("later")
    north.back_up()
    if fault == "damaged":
        old.permits.write_bytes(b"not a database" * 100)
    if fault in ("altered", "neither"):
        old.permits.unlink()
    if fault == "altered":
        shutil.copytree(north.folder.audit, old.audit)
        first = AuditTrail(old).files()[0]
        first.write_text(first.read_text().replace("backup-started", "backup-altered"))

    with pytest.raises(ArchiveError, match=fault):
        north.restore(old=old.root)

    assert not north.target.parent.exists()


def test_new_volume_of_another_user_takes_a_restore_in_a_subfolder(north, monkeypatch):
    north.back_up()
    (north.target / "lost+found").mkdir(parents=True)
    north.target.chmod(0o2775)
    with monkeypatch.context() as patch:
        patch.setattr("os.geteuid", lambda: north.target.stat().st_uid + 1)
        with pytest.raises(ArchiveError, match="restore into a folder inside it"):
            north.restore()

    north.target /= "member"
    north.restore()

    assert north.target.stat().st_mode & 0o7777 == 0o700
