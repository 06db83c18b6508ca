"""`[sources]` in node.toml, and its password files."""

import traceback

import pytest

from node.api.datasets.snapshots import size_warning
from node.app.folder.databases import read_database
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings, write_settings
from node.base.limits import OPEN_BYTES_MAX
from node.edge.storage import write_atomically

URL = "postgresql://me@db.test:5432/omop"


def read(root, table, name="warehouse"):
    write_settings(root, Settings(org="north", listen="127.0.0.1:7400"))
    with Folder(root).settings.open("a") as file:
        file.write(f"[sources.warehouse]\n{table}\n")
    return read_database(root, read_settings(root), name)


def test_password_keeps_its_spaces_and_is_not_shown(tmp_path):
    write_atomically(tmp_path / "secret", "\ufeff p@ss:wörd \r\n".encode(), mode=0o600)

    database = read(tmp_path, f'url = "{URL}"\npassword_file = "secret"')

    assert (database.url, database.password) == (URL, " p@ss:wörd ")
    assert not any(text in repr((database, read_settings(tmp_path))) for text in ("p@ss", "db.test"))


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ('url = "postgresql://me:hunter2@db.test/omop"', "must not contain a password"),
        ('url = "postgresql://me@corp:a/hunter2@db.test/omop"', "must not contain a password"),
        (f'url = "{URL}?password=hunter2"', "must not contain a password"),
        ('url = "mssql+pyodbc:///?odbc_connect=UID%3Dme%3BPWD%3Dhunter2"', "must not contain a password"),
        ('url = "jdbc:oracle:thin:me/hunter2@db.test"', "expected a SQLAlchemy URL"),
        (f'url = "{URL}"\npassword = "hunter2"', "no such key"),
        (f'url = "{URL}"\npassword_file = "hunter2"', "cannot read the password of source warehouse"),
    ],
)
def test_invalid_settings_are_explained_without_quoting_them(tmp_path, table, message):
    with pytest.raises(SettingsError, match=message) as caught:
        read(tmp_path, table)

    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    ("content", "mode", "message"),
    [(b"hunter2", 0o644, "chmod 600"), (b"\n", 0o600, "one line"), ("hunter2".encode("utf-16"), 0o600, "UTF-8")],
)
def test_unusable_password_file(tmp_path, content, mode, message):
    write_atomically(tmp_path / "secret", content, mode=mode)

    with pytest.raises(SettingsError, match=message):
        read(tmp_path, f'url = "{URL}"\npassword_file = "secret"')


def test_unknown_source_lists_the_known_ones(tmp_path):
    with pytest.raises(SettingsError, match=r"add a \[sources.lake\] table with a url \(it has warehouse\)"):
        read(tmp_path, f'url = "{URL}"', "lake")


def test_snapshot_too_large_for_training_gets_a_warning():
    assert list(size_warning(OPEN_BYTES_MAX)) == []
    assert "jobs and studies can use at most" in next(size_warning(OPEN_BYTES_MAX + 1))
