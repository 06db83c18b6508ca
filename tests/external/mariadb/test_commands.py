"""`lepton data add` and `refresh` with a real daemon and MariaDB or MySQL server."""

import asyncio
import csv
import signal
import subprocess
import sys

import pytest

from node.app.practice.processes import ProcessCluster
from tests.external.mariadb.test_sessions import BUSY, THOUSAND, wait_for_queries


@pytest.fixture
def member(server, reader, tmp_path):
    cluster = ProcessCluster(tmp_path / "site", ("east",))
    try:
        cluster.found("databases")
        folder = cluster.folder("east")
        (folder / "password").touch(0o600)
        (folder / "password").write_text(server.password)
        with (folder / "node.toml").open("a") as settings:
            settings.write(f'\n[sources.warehouse]\nurl = "{reader.url}"\npassword_file = "password"\n')
        asyncio.run(cluster.start())
        yield folder
    finally:
        cluster.stop()


def start(member, *words):
    command = [sys.executable, "-m", "node.cli", "--dir", member, "data", *words]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def finish(process):
    output = process.communicate()[0]
    assert "Traceback" not in output
    return process.returncode, " ".join(output.split())


def start_adding(member, query):
    (member / "query.sql").write_text(query)
    description = ("--name", "visits", "--label", "Visits", "--purpose", "research", "--yes")
    return start(member, "add", "--source", "warehouse", "--query", member / "query.sql", *description)


def test_add_refresh_and_interrupt(server, member, tmp_path):
    server.execute(
        f"{THOUSAND}; CREATE TABLE visits (amount FLOAT, smoker BIT(1), day DATE, result VARCHAR(20));"
        "INSERT INTO visits VALUES (1234567, 1, '2024-01-02', '5.5'), (4.1, 0, 0, '6.5')"
    )

    added = finish(start_adding(member, "SELECT amount, smoker, day, result + 0 AS result FROM visits"))
    server.execute("INSERT INTO visits (result) VALUES ('haemolysed')")
    refreshed = finish(start(member, "refresh", "visits", "--yes"))
    busy = start_adding(member, BUSY)
    try:
        wait_for_queries(server, 1)
    finally:
        busy.send_signal(signal.SIGINT)
        interrupted = finish(busy)
    finish(start(member, "convert", "visits", "--out", tmp_path / "visits.csv"))

    assert (added[0], refreshed[0], interrupted[0]) == (0, 1, 130)
    assert "zero dates in column day" in added[1]
    assert "haemolysed" in refreshed[1]
    wait_for_queries(server, 0)
    rows = csv.DictReader((tmp_path / "visits.csv").read_text("utf-8-sig").splitlines())
    assert [(float(row["amount"]), row["smoker"].lower(), row["day"]) for row in rows] == [
        (1234567, "true", "2024-01-02"),
        (4.1, "false", ""),
    ]
