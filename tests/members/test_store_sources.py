"""`data add` from mock object stores on loopback."""

import tempfile

import pytest

from node.api import InvalidArgument
from node.api.session import Session
from node.edge.vault.remote import RemoteStore
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.tools.sharing import use_held_keys
from tests.unit.edge.vault import test_backends, test_ftp

s3, _close_sessions, ftp = test_backends.s3, test_backends._close_sessions, test_ftp.ftp
ROWS = b"age,sex\n50,f\n60,m\n"
WORDS = {"label": "Rows", "purpose": "tests"}


async def test_file_is_added_from_s3_but_not_through_the_dashboard(s3, tmp_path, monkeypatch):
    s3.client().put_object(Bucket="bucket", Key="exports/rows.csv", Body=ROWS)
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, admin), m1.connect() as member:
        use_held_keys(member, m1)
        # The dashboard has a client of its own.
        monkeypatch.setattr(Session, "vault", lambda _: member._session.vault())
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

        await member.data.add("s3://bucket/exports/rows.csv", "rows", **WORDS)

        await member.data.extract("rows", tmp_path / "out")
        assert (tmp_path / "out" / "rows.csv").read_bytes() == ROWS
        with pytest.raises(InvalidArgument, match="there is no file at s3://bucket/other"):
            await member.data.add("s3://bucket/other.csv", "other", **WORDS)
        assert not list(tmp_path.glob("lepton-download-*"))
        _, _, page = await admin.open("/do/data.add", {"path": "s3://bucket/exports/rows.csv", "name": "b", **WORDS})
        assert "only with a command on the server" in page


def test_folder_is_downloaded_with_its_structure(s3, tmp_path):
    for key in ("parts/", "parts/year=1/a.parquet", "parts/b.parquet", "parts-other/c.parquet"):
        s3.client().put_object(Bucket="bucket", Key=key, Body=b"" if key.endswith("/") else key.encode())

    test_backends.backends.open_remote("s3://bucket/parts/", 1).download(tmp_path / "parts")

    files = {path.relative_to(tmp_path).as_posix(): path.read_text() for path in tmp_path.rglob("*.parquet")}
    assert files == {key: key for key in ("parts/year=1/a.parquet", "parts/b.parquet")}


@pytest.mark.parametrize("name", ["../outside.csv", "/outside.csv", "a/../../outside.csv"])
def test_object_names_cannot_leave_the_folder(tmp_path, monkeypatch, name):
    monkeypatch.setattr(RemoteStore, "_list", lambda *_: {name: 1})

    with pytest.raises(OSError, match="no valid path"):
        RemoteStore("memory://parts", 1).download(tmp_path / "parts")


def test_file_is_downloaded_from_ftp_and_errors_hide_the_password(ftp, tmp_path):
    (ftp.root / "rows.csv").write_bytes(ROWS)
    url = f"ftp://ada:hunter2%2F%40@127.0.0.1:{ftp.server_address[1]}/rows.csv"

    test_backends.backends.open_remote(url, 1).download(tmp_path / "rows.csv")

    assert (tmp_path / "rows.csv").read_bytes() == ROWS
    with pytest.raises(PermissionError, match="cannot log in") as refused:
        test_backends.backends.open_remote(url.replace("hunter2", "wrong-secret"), 1).download(tmp_path / "b.csv")
    assert "wrong-secret" not in str(refused.value)
