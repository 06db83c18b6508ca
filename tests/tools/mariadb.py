"""A private MariaDB or MySQL server in a temporary folder, on loopback, with password authentication."""

import getpass
import os
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pymysql

MYSQL_VARIABLE = "LEPTON_TESTS_MYSQLD"
"""The path of MySQL's `mysqld`, to test it instead of MariaDB."""
NOT_INSTALLED = "MariaDB is not installed (on Debian: apt-get install mariadb-server-core mariadb-client-core)"
OWNER = "warehouse_owner"
START_TIMEOUT_S = 120
_PORT_TRIES = 5


@dataclass(frozen=True)
class Server:
    """One database of a running server. Its owner has every privilege, including FILE."""

    port: int
    password: str
    folder: Path
    database: str = "mysql"
    user: str = OWNER

    @property
    def url(self) -> str:
        return f"mysql+pymysql://{self.user}@127.0.0.1:{self.port}/{self.database}"

    @property
    def is_mariadb(self) -> bool:
        return not os.environ.get(MYSQL_VARIABLE)

    def execute(self, statements: str) -> list[tuple]:
        """Run SQL without strict mode, and return the rows of its last statement."""
        with (
            pymysql.connect(
                host="127.0.0.1",
                port=self.port,
                user=self.user,
                password=self.password,
                database=self.database,
                autocommit=True,
                sql_mode="ALLOW_INVALID_DATES",
                client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS,
            ) as connection,
            connection.cursor() as cursor,
        ):
            cursor.execute(statements)
            while cursor.nextset():
                pass
            return list(cursor.fetchall())

    def running_queries(self) -> list[int]:
        """The ids of the sessions that execute a prepared statement in this database."""
        return [row[0] for row in self.execute("SHOW PROCESSLIST") if row[3:5] == (self.database, "Execute")]

    def new_database(self) -> Server:
        name = f"clinic_{secrets.token_hex(4)}"
        self.execute(f"CREATE DATABASE {name} CHARACTER SET utf8mb4")
        return replace(self, database=name)

    def new_reader(self) -> Server:
        """An account that can only read this database."""
        name = f"reader_{secrets.token_hex(4)}"
        account = f"{name}@'127.0.0.1'"
        self.execute(f"CREATE USER {account} IDENTIFIED BY '{self.password}'; GRANT SELECT ON * TO {account}")
        return replace(self, user=name)


@contextmanager
def running_server() -> Iterator[Server]:
    """Start a server, and delete it afterwards."""
    mysqld = os.environ.get(MYSQL_VARIABLE)
    program = mysqld or shutil.which("mariadbd", path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"]))
    if program is None:
        raise RuntimeError(NOT_INSTALLED)
    with tempfile.TemporaryDirectory(prefix="lepton-mariadb-") as name:
        folder, password = Path(name), f"p@ss/{secrets.token_hex(8)} %:"
        common = ["--no-defaults", f"--user={getpass.getuser()}", f"--datadir={folder / 'data'}"]
        if mysqld:
            subprocess.run([mysqld, *common, "--initialize-insecure"], check=True, capture_output=True)
            common += ["--mysqlx=OFF", "--skip-log-bin"]
        else:
            common.append("--innodb-log-file-size=8M")
            subprocess.run(["mariadb-install-db", *common, "--skip-test-db"], check=True, capture_output=True)
        account = f"{OWNER}@'127.0.0.1'"
        (folder / "init.sql").write_text(
            f"CREATE USER {account} IDENTIFIED BY '{password}';\nGRANT ALL ON *.* TO {account} WITH GRANT OPTION;\n"
        )
        files = [f"--init-file={folder}/init.sql", f"--socket={folder}/socket", f"--secure-file-priv={folder}"]
        process, port = _start([program, *common, *files, "--bind-address=127.0.0.1", "--skip-name-resolve"], folder)
        try:
            yield Server(port, password, folder)
        finally:
            process.kill()
            process.wait()


def _start(command: list[str], folder: Path) -> tuple[subprocess.Popen, int]:
    # The server cannot listen on port 0, so another process may take the chosen port first.
    for _ in range(_PORT_TRIES):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        with (folder / "log").open("w") as log:
            process = subprocess.Popen([*command, f"--port={port}"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + START_TIMEOUT_S
        while process.poll() is None and time.monotonic() < deadline:
            if "ready for connections" in (folder / "log").read_text():
                return process, port
            time.sleep(0.05)
        process.kill()
        process.wait()
    raise RuntimeError(f"the server did not start: {(folder / 'log').read_text()}")
