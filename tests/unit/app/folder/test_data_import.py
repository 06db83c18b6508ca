"""Data may lie anywhere: the daemon reads them from the member's vault or folder, where no more stays than it needs."""

import secrets
from contextlib import nullcontext

import polars as pl
import pyreadstat
import pytest
from openpyxl import Workbook

from node.app.consent.datasets.approved_data import decrypted
from node.app.consent.datasets.data_import import Readable, readable_rows
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.folder.vaults import vault_of
from node.base.findings.acceptance import FindingError
from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.edge.rpc import DaemonRefused
from node.edge.storage import KeyName, held_key
from node.edge.vault import open_source
from node.tables import TableSource, as_text, file_source, open_rows

pytestmark = pytest.mark.tier("ci")

ROWS = "age,ill\n61,1\n"


class Keeper:
    """A member's folder with a data file, beside the folder in which the command is typed."""

    def __init__(self, root):
        self.folder = root / "member"
        self.desk = root / "desk"
        (self.folder / "data").mkdir(parents=True)
        (self.folder / "data" / "own.csv").write_text(ROWS)
        self.desk.mkdir()
        (self.desk / "rows.csv").write_text(ROWS)
        keys = [held_key(KeyName.DATA, 1, secrets.token_bytes(32))]
        self.vault = vault_of(Folder(self.folder), OrgId("member"), keys)
        self.said = []

    def readable(self, data):
        return readable_rows(self.folder, data, self.said.append, lambda: self.vault)

    def opened(self, data, *, is_opaque=True):
        """The path that training gets for this file."""
        with self.readable(data) as found:
            if found.file:
                return nullcontext(self.folder / found.file)
        return decrypted(self.vault, SelectedDataSet(found.data_set, 1, is_opaque=is_opaque))

    @property
    def kept(self):
        """What the data folder has beside the member's own file, and what the vault has."""
        copies = [path.name for path in (self.folder / "data").iterdir() if path.name != "own.csv"]
        return copies, [version.data for version in self.vault.look()[0]]


@pytest.fixture
def member(tmp_path, monkeypatch):
    keeper = Keeper(tmp_path)
    monkeypatch.chdir(keeper.desk)
    return keeper


@pytest.mark.parametrize("data", ["data/own.csv", "nowhere.csv", "", "../member"])
def test_what_lies_in_the_members_folder_or_nowhere_is_left_to_the_daemon(member, data):
    with member.readable(data) as found:
        assert found == Readable(data)

    assert (member.said, member.kept) == ([], ([], []))


def test_a_file_of_the_folder_is_also_found_from_where_the_command_is_typed(member, monkeypatch):
    monkeypatch.chdir(member.folder / "data")

    with member.readable("own.csv") as found:
        assert found == Readable("data/own.csv")


@pytest.mark.parametrize("is_absolute", [True, False])
def test_a_table_that_lies_elsewhere_is_encrypted_into_the_vault_once(member, is_absolute):
    data = str(member.desk / "rows.csv") if is_absolute else "rows.csv"

    with member.readable(data) as first, member.readable(data) as second:
        assert first == second

    assert member.kept == ([], [first.data_set])
    (version,) = member.vault.look()[0]
    with member.vault.open(version) as rows:
        assert rows.read().decode() == ROWS
    assert ["lepton data remove rows-" in line for line in member.said] == [True]


@pytest.mark.parametrize("suffix", ["xlsx", "sav", "zsav", "dta", "sas7bdat", "xpt"])
def test_binary_tables_are_read_from_the_vault_without_a_plain_copy(member, suffix):
    path, frame = member.desk / f"rows.{suffix}", pl.DataFrame({"age": [61], "ill": [1]})
    if suffix == "xlsx":
        book = Workbook()
        for row in (frame.columns, *frame.rows()):
            book.active.append(row)
        book.save(path)
    elif suffix == "zsav":
        pyreadstat.write_sav(frame, path, compress=True)
    else:
        getattr(pyreadstat, f"write_{suffix.replace('xpt', 'xport')}")(frame, path)

    with member.opened(path.name, is_opaque=False) as decrypted_path:
        (version,) = member.vault.look()[0]
        in_vault = TableSource("rows", version.kind, version.plain_bytes, lambda: member.vault.open(version))
        for source in (file_source(decrypted_path), in_vault):
            (batch,) = open_rows(source).batches
            assert [as_text(cells).to_pylist() for cells in batch.cells.columns] == [["61"], ["1"]]

    assert member.kept == ([], [version.data])


def test_what_the_vault_does_not_take_is_copied_for_its_owner_alone(member):
    (member.desk / "signals.bin").write_bytes(b"x")

    with member.readable("signals.bin") as first, member.readable("signals.bin") as second:
        copy = member.folder / first.file

    assert (copy.read_bytes(), copy.stat().st_mode & 0o777) == (b"x", 0o600)
    assert (second, member.kept) == (first, ([copy.name], []))
    assert [str(copy) in line for line in member.said] == [True]


@pytest.mark.parametrize("data", ["rows.csv", "signals.bin"])
def test_of_data_that_the_daemon_refuses_nothing_stays(member, data):
    (member.desk / "signals.bin").write_bytes(b"x")

    with pytest.raises(DaemonRefused), member.readable(data):
        raise DaemonRefused("they do not fit the job")

    assert member.kept == ([], [])


def test_a_refusal_names_the_file_that_the_user_gave(member):
    with pytest.raises(DaemonRefused, match=r"^rows\.csv, column age"), member.readable("rows.csv") as found:
        raise DaemonRefused(f"{found.data_set.removeprefix('member/')}.csv, column age is ambiguous")


@pytest.mark.parametrize("content", [b"1\n2\n", b"\xff\x00", ROWS.encode(), b""])
def test_a_program_gets_the_same_bytes_and_suffixes_whatever_the_format(member, content):
    for name in ("a.npz", "a.txt", "a.csv", "a.CSV", "a.parquet", "a", "a.nii.gz", "a.v2.tsv", ".a.csv"):
        (member.desk / name).write_bytes(content)

        with member.opened(name) as path:
            assert (path.read_bytes(), path.suffixes) == (content, (member.desk / name).suffixes)


def test_a_malformed_table_is_still_encrypted(member):
    (member.desk / "rows.txt").write_text("1\n2\n")

    with member.readable("rows.txt") as found:
        assert member.kept == ([], [found.data_set])


def test_only_a_program_that_loads_its_data_gets_an_npz_file(member):
    (member.desk / "rows.npz").write_bytes(b"x")

    with pytest.raises(LearnerError, match="requires a table"), member.opened("rows.npz", is_opaque=False):
        pass


def test_a_folder_is_linked_once_and_not_copied(member):
    (member.desk / "photos").mkdir()

    with member.readable("photos") as first, member.readable("photos") as second, member.readable(first.file) as third:
        assert first == second == third

    assert (member.folder / first.file).readlink() == member.desk / "photos"


def test_the_link_to_a_refused_folder_is_removed(member):
    (member.desk / "photos").mkdir()

    with pytest.raises(DaemonRefused), member.readable("photos"):
        raise DaemonRefused("it does not fit the job")

    assert member.kept == ([], [])


def test_a_refused_import_removes_only_its_own_version(member):
    with member.readable("rows.csv") as found:
        name = found.data_set.partition("/")[2]
    (member.desk / "fewer.csv").write_text("age,ill\n70,0\n")
    second = member.vault.add(open_source(member.desk / "fewer.csv"), name, label="", purpose="", now_ms=0)
    member.vault.remove(member.vault.records.version(name, 1))

    with pytest.raises(DaemonRefused), member.readable("rows.csv"):
        raise DaemonRefused("the study is paused")

    assert member.vault.records.numbers(name) == [2]
    with member.vault.open(second) as rows:
        assert rows.read() == b"age,ill\n70,0\n"
    assert len(member.said) == 1


def test_an_import_is_undone_without_a_note_if_the_client_stops_at_a_finding(member):
    with pytest.raises(FindingError), member.readable("rows.csv"):
        raise FindingError("the sheet hides rows")

    assert (member.said, member.kept) == ([], ([], []))
