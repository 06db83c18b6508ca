"""Chunks on an FTP server on loopback, and the handling of passwords in storage URLs."""

import socket
import socketserver
import traceback
from dataclasses import replace
from threading import Thread

import pytest

from node.edge.vault import ChunkStorage, VaultError, open_source, redact
from node.edge.vault.locations import check_credentials
from tests.unit.edge.vault.test_backends import WORDS, chunks_in, make_vault, rows


class Session(socketserver.StreamRequestHandler):
    """The part of RFC 959 that the client uses. Like vsftpd, it gives no reason when it refuses a file."""

    disable_nagle_algorithm = True

    def handle(self):
        self.reply("220 Ready")
        for line in self.rfile:
            verb, _, argument = line.decode().strip().partition(" ")
            try:
                self.reply(self.execute(verb, argument, self.server.root / argument.lstrip("/")))
            except OSError:
                self.reply("550 Failed to open file.")

    def reply(self, text):
        self.wfile.write(f"{text}\r\n".encode())

    def execute(self, verb, argument, path):
        match verb:
            case "USER":
                return "331 Password required"
            case "PASS":
                return "230 Welcome" if argument == self.server.password else f"530 Wrong password {argument}"
            case "PASV" if self.server.busy:
                self.server.busy -= 1
                return "421 Too many connections"
            case "PASV":
                self.listener = socket.create_server(("127.0.0.1", 0))
                return "227 Passive (127,0,0,1,{},{})".format(*divmod(self.listener.getsockname()[1], 256))
            case "MKD":
                path.mkdir()
            case "DELE":
                path.unlink()
            case "STOR" | "RETR" | "MLSD" | "LIST":
                with self.listener, self.listener.accept()[0] as connection, connection.makefile("rwb") as stream:
                    self.transfer(verb, path, stream)
        return "250 Done"

    def transfer(self, verb, path, stream):
        if verb in ("MLSD", "LIST"):
            content = "".join(f"type={'dir' if p.is_dir() else 'file'};size=0; {p.name}\r\n" for p in path.iterdir())
            self.reply("150 Listing")
            stream.write(content.encode())
        elif verb == "STOR":
            with path.open("wb") as file:
                self.reply("150 Receiving")
                file.write(stream.read())
        elif self.server.may_read:
            content = path.read_bytes()
            self.reply("150 Sending")
            stream.write(content)
        else:
            raise PermissionError


@pytest.fixture
def ftp(tmp_path):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Session) as server:
        server.daemon_threads = True
        server.root, server.password, server.busy, server.may_read = tmp_path / "ftp", "hunter2/@", 0, True
        server.root.mkdir()
        server.url = lambda login: f"ftp://{login}@127.0.0.1:{server.server_address[1]}/lepton/chunks"
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def add(folder, place, name="rows", count=10):
    return make_vault(folder).add(open_source(rows(folder, count)), name, place=place, **WORDS)


def test_a_data_set_on_ftp_is_added_verified_extracted_and_removed(tmp_path, ftp):
    ftp.busy = 2
    version, vault = add(tmp_path, ftp.url("ada:hunter2%2F%40"), count=200_000), make_vault(tmp_path)

    assert version.place == ftp.url("ada")
    assert not any(b"hunter2" in path.read_bytes() for path in chunks_in(tmp_path / "vault"))
    assert vault.extract(version, tmp_path / "out")[0].read_bytes() == (tmp_path / "rows.csv").read_bytes()
    next(ftp.root.rglob(version.digests[1].hex())).unlink()
    assert [problem.chunk for problem in vault.verify(version)] == [1]
    ftp.may_read = False
    with pytest.raises(PermissionError, match="check the permissions"):
        vault.verify(version)
    assert vault.remove(version).fault == ""
    assert chunks_in(ftp.root) == []


def test_a_wrong_password_is_neither_shown_nor_stored_and_a_new_one_applies_to_all_versions(tmp_path, ftp):
    version, vault = add(tmp_path, ftp.url("ada:hunter2%2F%40")), make_vault(tmp_path)
    mistyped = ftp.url("ada:hunter3")

    with pytest.raises(PermissionError, match="cannot log in") as refusal:
        add(tmp_path, mistyped, "other")
    assert "hunter" not in "".join(traceback.format_exception(refusal.value))
    assert vault.verify(version) == []

    ftp.password = "hunter3"
    add(tmp_path, mistyped, "other")
    assert vault.verify(version) == []


def test_a_new_password_also_applies_to_an_older_record_that_contains_the_previous_one(tmp_path, ftp):
    url, vault = ftp.url("ada:hunter2%2F%40"), make_vault(tmp_path)
    vault.records.keep(replace(add(tmp_path, url), place=url))
    ftp.password = "hunter3"

    add(tmp_path, ftp.url("ada:hunter3"), "other")

    assert vault.verify(vault.records.version("rows")) == []


def test_an_older_record_with_a_password_opens_without_showing_it(tmp_path, ftp):
    url, vault = ftp.url("ada:hunter2%2F%40"), make_vault(tmp_path)
    vault.records.keep(replace(add(tmp_path, url), place=url))
    (tmp_path / "vault" / "credentials").unlink()
    version = vault.records.version("rows")
    next(ftp.root.rglob(version.digests[1].hex())).write_bytes(b"changed")

    (problem,) = vault.verify(version)
    ftp.password = "changed"
    cleanup = vault.remove(version)

    assert "cannot log in" in cleanup.fault
    assert "hunter" not in f"{problem} {cleanup} {vault.sweep()}"


@pytest.mark.parametrize(
    "url",
    [
        "ftp://ada:hunter2/x@127.0.0.1/chunks",
        "ftp://ada:hunter2#x@127.0.0.1/chunks",
        "s3://ada:hunter2@bucket/chunks",
        "s3://bucket/chunks?endpoint=http://ada:hunter2@127.0.0.1",
        "s3://bucket/chunks?secret=hunter2",
        "nowhere://ada@example.org:hunter2@127.0.0.1/chunks",
        "nowhere://127.0.0.1/chunks?token=hunter2",
    ],
)
def test_an_invalid_url_is_refused_without_showing_its_credentials(url):
    def validate_without_connecting():
        check_credentials(url)
        ChunkStorage(url)

    with pytest.raises(VaultError) as refusal:
        validate_without_connecting()

    assert "hunter" not in "".join(traceback.format_exception(refusal.value)) + redact(url)
