"""Serves the members' dashboards, and signs a user of each role in."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from unittest.mock import patch

from jinja2 import Environment, FileSystemBytecodeCache

from node.app.folder.login import Login
from node.app.folder.users import Users
from node.app.operations.roles import ROLES
from node.web import pages, server
from node.web.permissions import User

LINK_S = 3_600


@dataclass(frozen=True, slots=True)
class Dashboard:
    app: object
    """The ASGI application."""
    login: Login
    users: dict[str, User]
    """By role. Each is named after its role."""
    links: dict[str, str]
    """The sign-in link of each role."""


@asynccontextmanager
async def dashboard_of(network, org):
    """A member's dashboard, which a browser can also reach at the address of its `login`."""
    member, built = network.cluster[org], asyncio.get_running_loop().create_future()
    build = server.application
    # The members share their compiled templates.
    environment = partial(Environment, bytecode_cache=FileSystemBytecodeCache(str(network.scratch)))

    def application(*arguments):
        with patch.object(pages, "Environment", environment):
            built.set_result(build(*arguments))
        return built.result()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        login = Login(f"http://127.0.0.1:{listener.getsockname()[1]}")
        settings = network.cluster.settings_of(member)
        with patch.object(server, "application", application):
            serving = asyncio.create_task(server.serve(listener, member.folder, login, member.up.backend, settings))
            await asyncio.wait([built, serving], return_when=asyncio.FIRST_COMPLETED)
        try:
            yield Dashboard(built.result(), login, *_users(network, member, login))
        finally:
            serving.cancel()
            with suppress(asyncio.CancelledError):
                await serving


def _users(network, member, login):
    users = Users(member.folder)
    for role in ROLES:
        users.add(role, [role])
    for kind, id_ in network.assignments:
        users.assign("analyst", kind, id_)
    links = {role: login.link(users.issue(role, "link", LINK_S)) for role in ROLES}
    return {role: User.of(users.get(role)) for role in ROLES}, links
