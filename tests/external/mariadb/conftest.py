"""The server of the tests that scripts/test --with mariadb runs."""

import pytest

from node.edge.databases import Database
from tests.tools.mariadb import running_server


@pytest.fixture(scope="session")
def private_server():
    with running_server() as server:
        yield server


@pytest.fixture
def server(private_server):
    """An empty database."""
    return private_server.new_database()


@pytest.fixture
def database(server, tmp_path):
    """The source, with an account that has every privilege."""
    return Database("warehouse", server.url, server.password, tmp_path)


@pytest.fixture
def reader(server, tmp_path):
    """The source, with an account that can only read."""
    return Database("warehouse", server.new_reader().url, server.password, tmp_path)


@pytest.fixture
def set_global(server):
    """Changes a default of the server for one test."""
    names = []

    def change(name, value):
        names.append(name)
        server.execute(f"SET GLOBAL {name} = {value}")

    yield change
    for name in names:
        server.execute(f"SET GLOBAL {name} = DEFAULT")
