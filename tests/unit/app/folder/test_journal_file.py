"""The journal's file: sharing between processes, damage and restores."""

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from node.app.consent.lifecycle.store import JournalError, JournalFile
from node.app.folder.settings import Folder
from node.core.permits import Charge, Kind, Name, Permit, Release, Stop
from node.edge.storage import NewerFormat

NAME = Name(Kind.GRANT, "a")


@pytest.fixture
def folder(tmp_path):
    folder = Folder(tmp_path / "a folder? #1")
    folder.root.mkdir()
    return folder


def execute(folder, script):
    with closing(sqlite3.connect(folder.permits)) as connection:
        connection.executescript(script)


def test_reading_creates_nothing(folder):
    assert JournalFile(folder).read().length == 0
    assert list(folder.root.iterdir()) == []


def test_reader_sees_another_writers_stop_at_once(folder):
    daemon = JournalFile(folder)
    daemon.append(Permit(NAME, ""))
    assert daemon.read().permit(NAME) is not None

    JournalFile(folder).append(Stop(NAME))

    assert daemon.read().permit(NAME) is None
    assert folder.permits.stat().st_mode & 0o777 == 0o600


def test_concurrent_writers_cannot_overdraw_a_limit(folder):
    def spend(slot):
        release = Release(NAME, str(slot), charges=(Charge("total", 1),))
        JournalFile(folder).reconcile(lambda journal: [release] if journal.total("total") < 5 else [])

    JournalFile(folder).create()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(spend, range(16)))

    assert JournalFile(folder).read().total("total") == 5


@pytest.mark.parametrize("statement", ["DELETE FROM entries", "UPDATE entries SET content = x'00'"])
def test_entries_cannot_be_changed_and_damage_is_detected(folder, statement):
    JournalFile(folder).append(Permit(NAME, ""), Stop(NAME), Release(NAME, "slot"))
    with pytest.raises(sqlite3.IntegrityError, match="append only"):
        execute(folder, statement)

    execute(folder, f"DROP TRIGGER no_update; DROP TRIGGER no_delete; {statement} WHERE number = 2")

    with pytest.raises(JournalError, match=r"is damaged .*entry 2"):
        JournalFile(folder).read()


def test_restored_file_replaces_what_was_read(folder):
    file = JournalFile(folder)
    file.create()
    backup = folder.permits.read_bytes()
    file.append(Permit(NAME, ""))

    folder.permits.write_bytes(backup)

    assert file.read().permit(NAME) is None


def test_folder_of_a_newer_release_is_refused(folder):
    folder.format.write_text("lepton folder 8\n")

    with pytest.raises(NewerFormat):
        JournalFile(folder).append(Stop(NAME))

    assert folder.format.read_text() == "lepton folder 8\n"
