"""`data add` from mock object stores on loopback."""

import tempfile
from threading import Event

import fsspec
import pytest

from node.api import InvalidArgument
from node.api.session import Session
from node.edge.vault import SourceRefused
from node.edge.vault.remote import RemoteObject, RemoteStore
from node.edge.vault.remote_sources import RemoteSource
from node.edge.vault.s3 import S3Store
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

    RemoteSource("s3://bucket/parts/").download(tmp_path / "parts")

    files = {path.relative_to(tmp_path).as_posix(): path.read_text() for path in tmp_path.rglob("*.parquet")}
    assert files == {key: key for key in ("parts/year=1/a.parquet", "parts/b.parquet")}


@pytest.mark.parametrize("name", ["../outside.csv", "/outside.csv", "a/../../outside.csv"])
def test_object_names_cannot_leave_the_folder(tmp_path, monkeypatch, name):
    monkeypatch.setattr(RemoteStore, "_list", lambda *_: {name: RemoteObject(1, {})})

    with pytest.raises(OSError, match="no valid path"):
        RemoteSource("memory://parts").download(tmp_path / "parts")


def test_file_is_downloaded_from_ftp_and_errors_hide_the_password(ftp, tmp_path):
    (ftp.root / "rows.csv").write_bytes(ROWS)
    url = f"ftp://ada:hunter2%2F%40@127.0.0.1:{ftp.server_address[1]}/rows.csv"

    RemoteSource(url).download(tmp_path / "rows.csv")

    assert (tmp_path / "rows.csv").read_bytes() == ROWS
    with pytest.raises(PermissionError, match="cannot log in") as refused:
        RemoteSource(url.replace("hunter2", "wrong-secret")).download(tmp_path / "b.csv")
    assert "wrong-secret" not in str(refused.value)


def put(s3, *keys, body=b"PAR1"):
    for key in keys:
        s3.client().put_object(Bucket="bucket", Key=key, Body=body)


def on_reads(s3, respond):
    """Let `respond(number, answer)` give the body for each read of an object. Returns the reads' `Range` headers."""
    backend, reads = s3._backend, []

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] != "GET" or environ["PATH_INFO"].strip("/") == "bucket":
            return backend(environ, start_response)
        reads.append(environ.get("HTTP_RANGE"))
        return respond(len(reads), lambda: b"".join(backend(environ, start_response)))

    s3._backend = app
    return reads


def break_off(body):
    yield body[: len(body) // 2]
    raise ConnectionResetError


@pytest.mark.parametrize(
    ("named", "mark", "words"),
    [
        ("table/data/year=2026", "table/_delta_log/0.json", "s3://bucket/table is a table of Delta Lake"),
        ("table/data/", "table/metadata/v2.metadata.json", "s3://bucket/table is a table of Iceberg"),
        ("table/data", ".hoodie/hoodie.properties", "s3://bucket is a table of Hudi"),
        ("table", "table/data/_delta_log/0.json", "s3://bucket/table/data is a table of Delta Lake"),
        ("table/data/year=2026", "table/data/_temporary/0", "s3://bucket/table/data has _temporary but no _SUCCESS"),
    ],
)
def test_versioned_or_unfinished_table_is_refused_before_any_object_is_read(s3, tmp_path, named, mark, words):
    put(s3, "table/data/year=2026/0.parquet", mark)
    reads = on_reads(s3, lambda _, answer: [answer()])

    with pytest.raises(SourceRefused, match=words):
        RemoteSource(f"s3://bucket/{named}").download(tmp_path / "copy")

    assert reads == []


def test_folders_that_only_resemble_a_tables_log_are_accepted(s3, tmp_path):
    put(s3, "table/year=1/0.parquet", "table/_temporary/0", "table/_SUCCESS", "table/metadata/notes.txt")
    put(s3, "_temporary/0", "other/_delta_log/0.json", "table/_delta_log_old/0.json")

    assert RemoteSource("s3://bucket/table/year=1").download(tmp_path / "copy") == []

    assert (tmp_path / "copy" / "0.parquet").read_bytes() == b"PAR1"


def test_credentials_that_cannot_list_the_folders_above_give_a_finding(s3, tmp_path):
    put(s3, "table/year=1/0.parquet")
    backend = s3._backend

    def app(environ, start_response):
        if "prefix=" not in environ["QUERY_STRING"] or "year" in environ["QUERY_STRING"]:
            return backend(environ, start_response)
        start_response("403 Forbidden", [("Content-Type", "application/xml")])
        return [b"<Error><Code>AccessDenied</Code></Error>"]

    s3._backend = app
    (warning,) = RemoteSource("s3://bucket/table/year=1").download(tmp_path / "copy")

    assert warning.code == "versioned-table-unchecked"
    assert "Could not check whether s3://bucket/table/year=1 is part of a Delta Lake" in warning


def test_one_file_of_a_delta_table_gives_a_finding(s3, tmp_path):
    for key in ("table/year=1/0.parquet", "table/_delta_log/0.json", "plain/0.parquet"):
        put(s3, key)

    (finding,) = RemoteSource("s3://bucket/table/year=1/0.parquet").download(tmp_path / "part")

    assert finding.code == "versioned-table-part"
    assert RemoteSource("s3://bucket/plain/0.parquet").download(tmp_path / "plain") == []


def test_partition_of_a_delta_table_on_ftp_is_refused(ftp, tmp_path):
    for name in ("table/year=1/0.parquet", "table/_delta_log/0.json"):
        (ftp.root / name).parent.mkdir(parents=True)
        (ftp.root / name).write_bytes(b"PAR1")
    server = f"127.0.0.1:{ftp.server_address[1]}"

    with pytest.raises(SourceRefused, match=f"^ftp://ada@{server}/table is a table of Delta Lake"):
        RemoteSource(f"ftp://ada:hunter2%2F%40@{server}/table/year=1").download(tmp_path / "copy")


def test_object_that_is_replaced_before_its_transfer_resumes_is_downloaded_again(s3, tmp_path):
    put(s3, "rows.csv", body=b"a" * 300_000)

    def respond(number, answer):
        body = answer()
        if number > 1:
            return [body]
        put(s3, "rows.csv", body=b"b" * 300_000)
        return break_off(body)

    reads = on_reads(s3, respond)
    fsspec.config.conf["s3"] = {"config_kwargs": {"read_timeout": 1}}
    RemoteSource("s3://bucket/rows.csv").download(tmp_path / "rows.csv")

    assert set((tmp_path / "rows.csv").read_bytes()) == set(b"b")
    assert [span is not None for span in reads] == [False, True, False], "a read, its resumption, and a new start"


def test_folder_that_is_rewritten_during_the_download_keeps_no_old_part(s3, tmp_path):
    put(s3, "table/old-0.parquet", "table/old-1.parquet")

    def respond(number, answer):
        if number == 2:
            for key in ("table/old-0.parquet", "table/old-1.parquet"):
                s3.client().delete_object(Bucket="bucket", Key=key)
            put(s3, "table/new-0.parquet")
        return [answer()]

    on_reads(s3, respond)
    RemoteSource("s3://bucket/table").download(tmp_path / "copy")

    assert [path.name for path in (tmp_path / "copy").iterdir()] == ["new-0.parquet"]


def test_object_that_keeps_changing_is_refused(s3, tmp_path):
    put(s3, "rows.csv", body=b"0")

    def respond(number, answer):
        put(s3, "rows.csv", body=str(number).encode())
        return [answer()]

    on_reads(s3, respond)
    with pytest.raises(SourceRefused, match="changed during each of 3 downloads"):
        RemoteSource("s3://bucket/rows.csv").download(tmp_path / "rows.csv")


@pytest.mark.parametrize("is_chunk", [False, True], ids=["source", "chunk"])
def test_stalled_request_is_repeated(s3, tmp_path, is_chunk):
    put(s3, "folder/rows.csv", body=ROWS)
    repeated = Event()

    def respond(number, answer):
        if number == 1:
            repeated.wait(30)
        repeated.set()
        return [answer()]

    reads = on_reads(s3, respond)
    fsspec.config.conf["s3"] = {"config_kwargs": {"read_timeout": 1}}
    if is_chunk:
        # The timeout is longer than the whole time for retries.
        content = S3Store("s3://bucket/folder", retry_s=0.5).read("rows.csv", 100)
    else:
        RemoteSource("s3://bucket/folder/rows.csv").download(tmp_path / "rows.csv")
        content = (tmp_path / "rows.csv").read_bytes()

    assert content == ROWS
    assert len(reads) > 1
