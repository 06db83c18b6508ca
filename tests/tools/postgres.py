"""A private PostgreSQL server in a temporary folder, on loopback, with password authentication."""

import json
import os
import pwd
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg

REQUIRED_VARIABLE = "LEPTON_TESTS_REQUIRE_POSTGRESQL"
NOT_INSTALLED = "PostgreSQL is not installed (on Debian: apt-get install postgresql)"
USER = "warehouse_owner"
START_TIMEOUT_S = 60
_PORT_TRIES = 5


@dataclass(frozen=True)
class Postgres:
    """One database of a running server. Its user is a superuser, so only the transaction keeps it from writing."""

    port: int
    password: str
    database: str = "postgres"

    @property
    def url(self) -> str:
        return f"postgresql://{USER}@127.0.0.1:{self.port}/{self.database}"

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(self.url, password=self.password, autocommit=True, connect_timeout=10)

    def execute(self, statements: str) -> list[tuple]:
        """Run SQL, and return the rows of its first statement."""
        with self.connect() as connection:
            cursor = connection.execute(statements)
            return cursor.fetchall() if cursor.description else []

    def new_database(self, options: str = "") -> Postgres:
        name = f"clinic_{secrets.token_hex(4)}"
        self.execute(f"CREATE DATABASE {name} {options}")
        return Postgres(self.port, self.password, name)

    def add_source(self, member: Path, name: str = "warehouse") -> None:
        """Add this database to a member's node.toml. The daemon needs no restart."""
        file = member / f"{name}.password"
        file.touch(0o600)
        file.write_text(f"{self.password}\n")
        with (member / "node.toml").open("a") as settings:
            settings.write(f'\n[sources.{name}]\nurl = {json.dumps(self.url)}\npassword_file = "{file.name}"\n')


def programs() -> Path | None:
    """The folder with the server's programs; None if there is none."""
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: float(path.parts[-3]))
    initdb = installed[-1] if installed else shutil.which("initdb")
    return None if initdb is None else Path(initdb).resolve().parent


@contextmanager
def running_postgres() -> Iterator[Postgres]:
    """Start a server, and delete it afterwards."""
    binaries = programs()
    if binaries is None:
        raise RuntimeError(NOT_INSTALLED)
    # Not in pytest's folder, which the server's user may not enter.
    with tempfile.TemporaryDirectory(prefix="lepton-postgres-") as name:
        folder, password = Path(name), f"p@ss/{secrets.token_hex(8)} %:"
        (folder / "password").write_text(password)
        account = _account(folder)
        initdb = [binaries / "initdb", "-D", "data", "-U", USER, "--pwfile=password", "--auth=scram-sha-256"]
        options = ["--encoding=UTF8", "--locale=C", "--no-sync"]
        subprocess.run([*initdb, *options], check=True, stdout=subprocess.DEVNULL, **account)
        process, server = _start(binaries, folder, password, account)
        try:
            yield server
        finally:
            _stop(process)


def _account(folder: Path) -> dict:
    """Options for `subprocess`. PostgreSQL refuses to run as root."""
    options = {"cwd": folder, "env": {"PATH": os.defpath, "LC_ALL": "C"}, "stdin": subprocess.DEVNULL}
    if os.geteuid() != 0:
        return options
    nobody = pwd.getpwnam("nobody")
    for path in (folder, folder / "password"):
        os.chown(path, nobody.pw_uid, nobody.pw_gid)
    return options | {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def _start(binaries: Path, folder: Path, password: str, account: dict) -> tuple[subprocess.Popen, Postgres]:
    # PostgreSQL cannot listen on port 0, so another process may take the chosen port first.
    for _ in range(_PORT_TRIES):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        settings = [f"port={port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off"]
        with (folder / "log").open("w") as log:
            command = [binaries / "postgres", "-D", "data", *(f"--{setting}" for setting in settings)]
            process = subprocess.Popen(command, stdout=log, stderr=log, **account)
        deadline = time.monotonic() + START_TIMEOUT_S
        while process.poll() is None and time.monotonic() < deadline:
            if "ready to accept connections" in (folder / "log").read_text():
                return process, Postgres(port, password)
            time.sleep(0.05)
        _stop(process)
    raise RuntimeError(f"PostgreSQL did not start: {(folder / 'log').read_text()}")


def _stop(process: subprocess.Popen) -> None:
    # An immediate shutdown, which also ends the server's other processes.
    process.send_signal(signal.SIGQUIT)
    process.wait(START_TIMEOUT_S)
