"""Chunks at a place that speaks S3, a real server on loopback: the same commands, and what a failing place leaves."""

import asyncio
import gc
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from threading import Thread, Timer
from typing import Any
from urllib.request import Request, urlopen

import boto3
import fsspec
import numpy as np
import pytest
from blake3 import blake3
from botocore.loaders import JSONFileLoader
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from moto.core import DEFAULT_ACCOUNT_ID
from moto.core.utils import get_service_model
from moto.s3.models import s3_backends
from moto.server import ThreadedMotoServer
from s3fs import S3FileSystem
from werkzeug.serving import make_server, make_ssl_devcert

from node.base.types import Digest, OrgId, PublicKey
from node.edge.storage import PRIVATE_MODE, FileSealer, write_atomically
from node.edge.transport import free_port
from node.edge.vault import Busy, Vault, VaultError, backends, open_source, remote
from node.edge.vault.backends import ChunkStorage
from node.edge.vault.chunks import CHUNK_BYTES, SEALED_BYTES_MAX
from node.edge.vault.s3 import S3Store
from tests.tools.variants import in_release

pytestmark = pytest.mark.tier("ci")

WORDS = {"label": "Rows", "purpose": "tests", "now_ms": 1_000}
PLACE = "s3://bucket/lepton"
read_service_file = cache(JSONFileLoader().load_file)
"""Otherwise, every new session of botocore parses the descriptions of Amazon's services again."""


class Wire:
    """A TCP connection to a port that can be cut: what passes through it ends at once, nothing new gets in."""

    def __init__(self, target: int, port: int = 0) -> None:
        self._target = target
        self._is_cut = False
        self._open: list[socket.socket] = []
        self._threads: list[Thread] = []
        self._listening = socket.create_server(("127.0.0.1", port))
        self.port = self._listening.getsockname()[1]
        self._begin(self._accept)

    def cut(self, cut: bool) -> None:
        self._is_cut = cut
        for side in self._open if cut else ():
            with suppress(OSError):
                side.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.cut(True)
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        for thread in self._threads:
            thread.join()
        for side in self._open:
            side.close()

    def _begin(self, work: Callable[..., None], *arguments: socket.socket) -> None:
        thread = Thread(target=work, args=arguments)
        self._threads.append(thread)
        thread.start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                near, _ = self._listening.accept()
                if self._is_cut:
                    near.close()
                    continue
                far = socket.create_connection(("127.0.0.1", self._target))
                self._open += [near, far]
                self._begin(self._carry, near, far)
                self._begin(self._carry, far, near)
                if self._is_cut:
                    self.cut(True)

    def _carry(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while piece := source.recv(1 << 16):
                target.sendall(piece)
            target.shutdown(socket.SHUT_WR)


class S3:
    """A server, reached over a wire."""

    def __init__(self) -> None:
        self._server = ThreadedMotoServer("127.0.0.1", free_port(), verbose=False)
        self._server.start()
        self._backend, self._server._server.app = self._server._server.app, self._answer
        self.troubles: list[tuple[str, str]] = []
        """Status and code of the errors with which it answers the next requests."""
        self.may_list = self.may_write = True
        self.may_read: Callable[[str], bool] = lambda key: True
        self.hides_missing = False
        """Whether a read of a missing object gets 403, as on AWS without an unconditional s3:ListBucket."""
        self.denial = "Access Denied"
        self.writes = 0
        self.wire = Wire(self._server._port)
        self._client: Any = None

    def close(self) -> None:
        """Its backend belongs to the process, not to the server: what it holds is deleted."""
        # A test that failed may have left it cut, or troubled.
        self.wire.cut(False)
        self.troubles.clear()
        self.may_list = self.may_write = True
        self.check_credentials(False)
        for key in self.keys():
            self.client().delete_object(Bucket="bucket", Key=key)
        self.client().delete_bucket(Bucket="bucket")
        self.client().close()
        self.wire.close()
        self._server.stop()

    def _answer(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if self.troubles:
            (status, code), message = self.troubles.pop(0), "try again"
        elif not self._is_allowed(environ["REQUEST_METHOD"], environ["PATH_INFO"].removeprefix("/bucket").lstrip("/")):
            status, code, message = "403 Forbidden", "AccessDenied", self.denial
        else:
            return self._backend(environ, start_response)
        environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        start_response(status, [("Content-Type", "application/xml")])
        return [f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()]

    def _is_allowed(self, method: str, key: str) -> bool:
        if method != "GET":
            self.writes += 1
            return self.may_write
        if not key:
            return self.may_list
        is_hidden = self.hides_missing and s3_backends[DEFAULT_ACCOUNT_ID]["aws"].get_object("bucket", key) is None
        return self.may_read(key) and not is_hidden

    def client(self) -> Any:
        if self._client is None:
            self._client = boto3.client("s3")
        return self._client

    def keys(self) -> list[str]:
        return [entry["Key"] for entry in self.client().list_objects_v2(Bucket="bucket").get("Contents", [])]

    def check_credentials(self, from_now_on: bool) -> None:
        count = b"0" if from_now_on else b"inf"
        call = Request(
            f"http://127.0.0.1:{self._server._port}/moto-api/reset-auth", count, {"Content-Type": "text/plain"}
        )
        with urlopen(call) as answer:
            assert answer.status == 200


@pytest.fixture(scope="module", autouse=True)
def _close_sessions() -> Iterator[None]:
    """s3fs closes a session in a finalizer, on the thread's event loop if it has one, even if that never runs."""
    asyncio.set_event_loop(None)
    yield
    S3FileSystem.clear_instance_cache()
    gc.collect()


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[S3]:
    server = S3()
    for name, value in {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.wire.port}",
        "AWS_ACCESS_KEY_ID": "ada",
        "AWS_SECRET_ACCESS_KEY": "dummy-secret",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": "/dev/null",
        "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
    }.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(fsspec.config, "conf", {})
    # A client changes the cached model, so the server loads its own first.
    get_service_model("s3")
    monkeypatch.setattr(JSONFileLoader, "load_file", staticmethod(read_service_file))
    monkeypatch.setattr(remote, "DELAY_S_FIRST", 0.01)
    S3FileSystem.clear_instance_cache()
    server.client().create_bucket(Bucket="bucket")
    yield server
    server.close()


@pytest.fixture
def https_endpoint(s3: S3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The same bucket over HTTPS, on a server that rejects checksum trailers, as many compatible stores do."""

    def answer(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if "HTTP_X_AMZ_TRAILER" not in environ:
            return s3._answer(environ, start_response)
        start_response("400 Bad Request", [("Content-Type", "application/xml")])
        return [b"<Error><Code>InvalidArgument</Code><Message>trailers are not supported</Message></Error>"]

    certificate, key = make_ssl_devcert(str(tmp_path / "tls"), "localhost")
    monkeypatch.setenv("AWS_CA_BUNDLE", certificate)
    server = make_server("127.0.0.1", 0, answer, threaded=True, ssl_context=(certificate, key))
    serving = Thread(target=server.serve_forever, args=(0.01,))
    serving.start()
    yield f"https://localhost:{server.port}"
    server.shutdown()
    serving.join()


@pytest.fixture
def no_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backends, "RETRY_S", 0)
    monkeypatch.setattr(backends, "RETRY_S_BRIEF", 0)


def make_vault(folder: Path) -> Vault:
    secret = X25519PrivateKey.from_private_bytes(bytes(range(32)))
    keys, public = (secret.private_bytes_raw(),), PublicKey(secret.public_key().public_bytes_raw())
    return Vault(
        folder / "vault", OrgId("ada"), keys, public, FileSealer(*keys), partial(write_atomically, mode=PRIVATE_MODE)
    )


def rows(folder: Path, count: int) -> Path:
    path = folder / "rows.csv"
    path.write_text("a,b\n" + "".join(f"{number},x{number * 7919}\n" for number in range(count)))
    return path


def noise(folder: Path) -> Path:
    """More chunks than are under way at once: after twelve pieces some are stored."""
    path = folder / "rows.npz"
    np.savez(path, a=np.frombuffer(os.urandom(16 * CHUNK_BYTES), np.uint8))
    return path


def test_data_at_s3_are_added_verified_extracted_and_removed(tmp_path: Path, s3: S3) -> None:
    vault, data = make_vault(tmp_path), rows(tmp_path, 200_000)
    version = vault.add(open_source(data), "rows", place=PLACE, **WORDS)
    assert len(s3.keys()) == len(version.digests)
    assert vault.verify(vault.records.version("rows")) == []
    (back,) = vault.extract(version, tmp_path / "back")
    assert back.read_bytes() == data.read_bytes()
    damaged = version.digests[1].hex()
    s3.client().put_object(Bucket="bucket", Key=f"lepton/{damaged[:2]}/{damaged}", Body=b"changed")
    s3.client().delete_object(Bucket="bucket", Key=f"lepton/{version.digests[2].hex()[:2]}/{version.digests[2].hex()}")
    assert [problem.chunk for problem in vault.verify(version)] == [1, 2]
    vault.remove(version)
    assert s3.keys() == []


@pytest.mark.parametrize("size", [in_release(17), 100, in_release(SEALED_BYTES_MAX), SEALED_BYTES_MAX + 1])
@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.parametrize("named", [blake3, sha256], ids=["blake3", "sha256, before protocol version 4"])
def test_a_received_chunk_is_stored_only_if_it_matches_its_digest(
    tmp_path: Path, request: pytest.FixtureRequest, size: int, is_local: bool, named: Callable[[bytes], Any]
) -> None:
    if not is_local:
        request.getfixturevalue("s3")
    place, sealed = ChunkStorage(str(tmp_path / "chunks") if is_local else PLACE), os.urandom(size)
    digest, other = Digest(named(sealed).digest()), Digest(named(b"another").digest())
    assert place.put_if_valid(digest, memoryview(sealed))
    assert not place.put_if_valid(other, memoryview(sealed))
    assert place.missing([digest, other], size) == [1]
    assert place.get(digest, size) == sealed
    if is_local:
        assert [path.name for path in (tmp_path / "chunks").rglob("*") if path.is_file()] == [digest.hex()]


def test_wrong_credentials_are_named_and_nothing_is_kept(
    tmp_path: Path, s3: S3, monkeypatch: pytest.MonkeyPatch
) -> None:
    vault, looked = make_vault(tmp_path), open_source(rows(tmp_path, 10))
    s3.check_credentials(True)
    with pytest.raises(OSError, match=r"s3://bucket/lepton: .*(Access|does not exist)"):
        vault.add(looked, "rows", place=PLACE, **WORDS)
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    S3FileSystem.clear_instance_cache()
    with pytest.raises(OSError, match=r"s3://bucket/lepton returned an unexpected error: .*credentials"):
        vault.add(looked, "rows", place=PLACE, **WORDS)
    assert vault.records.names() == []


@pytest.mark.tier("release")
def test_an_adding_outlives_errors_that_pass_and_tells_those_that_stay(tmp_path: Path, s3: S3) -> None:
    vault, looked = make_vault(tmp_path), open_source(rows(tmp_path, 10))
    s3.troubles = [
        ("500 Internal Server Error", "InternalError"),
        ("502 Bad Gateway", "BadGateway"),
        ("503 Service Unavailable", "ServiceUnavailable"),
        ("400 Bad Request", "RequestTimeout"),
        ("429 Too Many Requests", "TooManyRequests"),
    ]
    version = vault.add(looked, "rows", place=PLACE, **WORDS)
    assert s3.troubles == []
    assert vault.verify(version) == []

    s3.troubles = [("403 Forbidden", "AccessDenied")]
    with pytest.raises(OSError, match=r"s3://bucket/lepton: .*try again"):
        vault.add(looked, "other", place=PLACE, **WORDS)


@pytest.mark.tier("release")
@pytest.mark.usefixtures("no_retries")
def test_a_connection_that_breaks_in_mid_adding_loses_nothing(tmp_path: Path, s3: S3) -> None:
    vault = make_vault(tmp_path)
    first = vault.add(open_source(rows(tmp_path, 10)), "rows", place=PLACE, **WORDS)
    looked = open_source(noise(tmp_path))
    counted: list[int] = []

    def pull_the_plug(count: int) -> None:
        counted.append(count)
        if len(counted) == 12:
            s3.wire.cut(True)

    with pytest.raises(OSError, match="s3://bucket/lepton"):
        vault.add(looked, "rows", place=PLACE, progress=pull_the_plug, **WORDS)
    assert [version.number for version in vault.records.versions("rows")] == [1]
    (unanswered,) = vault.sweep()
    s3.wire.cut(False)
    # What another vault keeps at the same place is none of this one's.
    foreign = f"lepton/ab/{'ab' * 32}"
    s3.client().put_object(Bucket="bucket", Key=foreign, Body=b"another's")
    left = len(s3.keys()) - len(first.digests) - 1
    (swept,) = vault.sweep()
    assert unanswered.place == PLACE
    assert PLACE in unanswered.fault
    assert 0 < left <= swept.deleted
    assert swept.fault == ""
    assert sorted(s3.keys()) == sorted([foreign, *(key_of(digest) for digest in first.digests)])
    assert vault.sweep() == []

    counted.clear()
    with pytest.raises(OSError, match="s3://bucket/lepton"):
        vault.add(looked, "rows", place=PLACE, progress=pull_the_plug, **WORDS)
    s3.wire.cut(False)
    second = vault.add(looked, "rows", place=PLACE, **WORDS)
    assert vault.verify(first) == vault.verify(second) == []
    assert len(s3.keys()) == len(first.digests) + len(second.digests) + 1


@pytest.mark.usefixtures("no_retries")
def test_what_a_place_does_not_delete_now_is_deleted_later(tmp_path: Path, s3: S3) -> None:
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 10)), "rows", place=PLACE, **WORDS)
    s3.wire.cut(True)
    left = vault.remove(version)
    s3.wire.cut(False)
    assert PLACE in left.fault
    assert vault.records.names() == []
    assert len(s3.keys()) == 2
    (swept,) = vault.sweep()
    assert swept.fault == ""
    assert s3.keys() == []


@pytest.mark.tier("release")
def test_add_retries_until_a_refused_connection_is_accepted(tmp_path, s3):
    vault, source, port = make_vault(tmp_path), open_source(rows(tmp_path, 10)), free_port()
    relays = []
    late_start = Timer(0.7, lambda: relays.append(Wire(s3.wire.port, port)))
    place = f"{PLACE}?endpoint=http://127.0.0.1:{port}"
    try:
        version = vault.add(source, "rows", place=place, progress=lambda count: late_start.start(), **WORDS)
        assert vault.verify(version) == []
    finally:
        late_start.join()
        relays[0].close()


@pytest.fixture
def restricted(tmp_path, s3):
    """A version with two chunks, at a store that denies listing and therefore hides missing objects."""
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 10)), "rows", place=PLACE, **WORDS)
    s3.may_list, s3.hides_missing = False, True
    return vault, version, vault.storage(version.place)


@pytest.mark.parametrize(("lost", "may_list"), [([0], False), in_release([0, 1], False), in_release([1], True)])
def test_chunks_that_are_missing_behind_a_403_are_reported_and_repaired(s3, restricted, lost, may_list):
    vault, version, storage = restricted
    s3.may_list = may_list
    replica = [storage.get(digest, SEALED_BYTES_MAX) for digest in version.digests]
    for index in lost:
        storage.delete(version.digests[index])

    problems = vault.verify(version)
    assert [problem.chunk for problem in problems] == lost
    assert ("or access to just this object is denied" in problems[0].reason) != may_list
    assert storage.missing(version.digests, SEALED_BYTES_MAX) == lost
    for index in lost:
        assert storage.put_if_valid(version.digests[index], replica[index])

    assert vault.verify(version) == []
    s3.may_list = True
    assert sorted(s3.keys()) == sorted(map(key_of, version.digests))


@pytest.mark.parametrize("may_write", [True, in_release(False)])
def test_a_revoked_read_permission_is_not_reported_as_missing_chunks(s3, restricted, may_write):
    vault, version, storage = restricted
    assert storage.missing(version.digests, SEALED_BYTES_MAX) == []
    s3.may_read, s3.may_write = lambda key: False, may_write

    with pytest.raises(PermissionError, match="check the permissions"):
        vault.verify(version)
    with pytest.raises(PermissionError, match="check the permissions"):
        storage.missing(version.digests, SEALED_BYTES_MAX)


@pytest.mark.parametrize(
    ("may_list", "denial"),
    [
        (True, "Access Denied"),
        in_release(False, "not authorized to perform: s3:GetObject"),
        in_release(False, "kms:Decrypt is denied"),
    ],
)
def test_one_forbidden_object_is_a_permission_error_if_the_store_reveals_that(s3, restricted, may_list, denial):
    _, version, storage = restricted
    s3.may_read, s3.may_list, s3.denial, s3.writes = lambda key: key != key_of(version.digests[1]), may_list, denial, 0

    with pytest.raises(PermissionError, match=denial):
        storage.missing(version.digests, SEALED_BYTES_MAX)
    assert s3.writes == 0


@pytest.mark.tier("release")
def test_a_repair_fails_if_the_chunk_is_still_forbidden(s3, restricted):
    _, version, storage = restricted
    chunk = storage.get(version.digests[1], SEALED_BYTES_MAX)
    s3.may_read = lambda key: key != key_of(version.digests[1])

    assert storage.missing(version.digests, SEALED_BYTES_MAX) == [1]
    with pytest.raises(PermissionError, match="exists but may not be read"):
        storage.put_if_valid(version.digests[1], chunk)


@pytest.mark.tier("release")
def test_an_emptied_object_is_damaged(s3, restricted):
    vault, version, _ = restricted
    s3.client().put_object(Bucket="bucket", Key=key_of(version.digests[1]), Body=b"")

    assert [problem.chunk for problem in vault.verify(version)] == [1]


@pytest.mark.tier("release")
@pytest.mark.usefixtures("no_retries")
def test_a_version_keeps_its_endpoint_and_an_older_record_uses_the_configured_one(tmp_path, s3, monkeypatch):
    vault = make_vault(tmp_path)
    version = vault.add(open_source(rows(tmp_path, 10)), "rows", place=PLACE, **WORDS)
    older = replace(version, place=PLACE)
    assert vault.verify(older) == []
    elsewhere = f"http://127.0.0.1:{free_port()}"

    with monkeypatch.context() as daemon:
        daemon.setenv("AWS_ENDPOINT_URL", elsewhere)
        daemon.setitem(fsspec.config.conf, "s3", {"client_kwargs": {"endpoint_url": elsewhere}})
        assert vault.verify(vault.records.version("rows")) == []
        with pytest.raises(OSError, match=elsewhere):
            vault.verify(older)


@pytest.mark.parametrize("is_pinned", [True, in_release(False)])
def test_a_compatible_store_gets_no_checksum_trailer_over_https(s3, https_endpoint, is_pinned):
    if not is_pinned:
        fsspec.config.conf["s3"] = {"endpoint_url": https_endpoint}
    storage = ChunkStorage(f"{PLACE}?endpoint={https_endpoint}" if is_pinned else PLACE)
    chunk = os.urandom(100)
    digest = Digest(blake3(chunk).digest())

    assert storage.put_if_valid(digest, chunk)

    assert storage.get(digest, SEALED_BYTES_MAX) == chunk


@pytest.mark.tier("release")
def test_the_user_can_turn_checksums_back_on(s3, https_endpoint):
    fsspec.config.conf["s3"] = {"config_kwargs": {"request_checksum_calculation": "when_supported"}}
    chunk = os.urandom(100)

    with pytest.raises(OSError, match="trailers are not supported"):
        ChunkStorage(f"{PLACE}?endpoint={https_endpoint}").put_if_valid(Digest(blake3(chunk).digest()), chunk)


def test_amazon_keeps_its_checksums(s3):
    # Only inspects the client: it sends no request.
    config = S3Store(f"{PLACE}?endpoint=aws", 0)._connect()[0].s3.meta.config

    assert config.request_checksum_calculation == "when_supported"


def test_amazons_own_endpoint_is_stored_too(s3):
    # Only inspects the client: it sends no request.
    assert ChunkStorage(f"{PLACE}?endpoint=aws").pinned_url() == f"{PLACE}?endpoint=aws"


@pytest.mark.parametrize("encode", [dict, in_release(json.dumps)])
def test_the_users_client_configuration_is_merged_with_the_defaults(s3, encode):
    fsspec.config.conf["s3"] = {"config_kwargs": encode({"read_timeout": 77, "s3": {"addressing_style": "path"}})}

    config = S3Store(PLACE, 0)._connect()[0].s3.meta.config

    assert (config.read_timeout, config.s3["addressing_style"], config.connect_timeout) == (77, "path", 10)


def test_a_secret_that_the_server_echoes_is_removed(s3):
    s3.may_write, s3.denial = False, "bad signature for dummy-secret"

    with pytest.raises(PermissionError, match=r"bad signature for \*\*\*$"):
        ChunkStorage(PLACE).put(Digest(bytes(32)), b"chunk")


KILLED = """
import os, signal, sys
from pathlib import Path
from tests.unit.edge.vault.test_backends import WORDS, make_vault
from node.edge.vault import open_source
folder, counted = Path(sys.argv[1]), []
def killed(count):
    counted.append(count)
    if len(counted) == 12:
        os.kill(os.getpid(), signal.SIGKILL)
make_vault(folder).add(open_source(folder / "rows.npz"), "rows", place=str(folder / "else"), progress=killed, **WORDS)
"""


@pytest.mark.tier("release")
def test_what_a_killed_adding_left_elsewhere_is_found_by_its_list(tmp_path: Path) -> None:
    vault, place = make_vault(tmp_path), tmp_path / "else"
    first = vault.add(open_source(rows(tmp_path, 10)), "rows", place=str(place), **WORDS)
    looked = open_source(noise(tmp_path))
    killed = subprocess.run([sys.executable, "-c", KILLED, str(tmp_path)], check=False, cwd=Path(__file__).parents[4])
    left = len(chunks_in(place)) - len(first.digests)
    refused: list[str] = []

    def sweep_meanwhile(count: int) -> None:
        with pytest.raises(Busy):
            vault.sweep()
        refused.append("busy")

    (swept,) = vault.sweep()
    second = vault.add(looked, "rows", place=str(place), progress=sweep_meanwhile, **WORDS)

    assert killed.returncode == -signal.SIGKILL
    assert 0 < left <= swept.deleted
    assert refused
    assert vault.verify(first) == vault.verify(second) == []
    assert len(chunks_in(place)) == len(first.digests) + len(second.digests)


def chunks_in(folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file()]


def key_of(digest: bytes) -> str:
    return f"lepton/{digest.hex()[:2]}/{digest.hex()}"


def test_a_place_of_no_known_kind_is_refused_in_words() -> None:
    with pytest.raises(VaultError, match="nowhere://x is not a valid storage location"):
        ChunkStorage("nowhere://x")


@pytest.mark.parametrize("name", ["z" * 64, "é" * 64, "notes.txt"])
def test_keep_only_deletes_a_stray_file(tmp_path: Path, name: str) -> None:
    place, wanted = ChunkStorage(str(tmp_path)), Digest(bytes(32))
    place.put(wanted, b"wanted")
    place.put(Digest(b"\x01" * 32), b"unwanted")
    (tmp_path / name).write_bytes(b"stray")

    place.delete_all_except({wanted})

    assert [path.name for path in chunks_in(tmp_path)] == [wanted.hex()]
