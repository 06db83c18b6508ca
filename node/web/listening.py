"""The dashboard's listening socket. To save memory, the web server is imported on the first connection."""

import asyncio
import socket
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from ipaddress import ip_address

import structlog

from node.app.folder.login import Login, publish
from node.app.folder.oidc_settings import MISSING_EXTRA
from node.app.folder.settings import Folder, Settings
from node.edge.rpc import OperatorBackend
from node.engine.capability import Capability
from node.web.staging import remove_abandoned

log = structlog.get_logger()

ANY_PORT = "127.0.0.1:0"


class Dashboard(Capability):
    """Serves a member's dashboard. If that fails, the daemon logs a warning and runs without it."""

    is_watched = False
    """Its threads serve users' requests, which may wait long for a database."""

    def __init__(self, folder: Folder, settings: Settings, backend: OperatorBackend) -> None:
        self._folder = folder
        self._settings = settings
        self._backend = backend

    async def run(self) -> None:
        """Serve until cancelled."""
        self._folder.web.unlink(missing_ok=True)
        # Without a usable temporary directory there is nothing to clean up.
        with suppress(OSError):
            await asyncio.to_thread(remove_abandoned)
        if not self._settings.web.enabled:
            return
        if self._settings.oidc is not None and find_spec("authlib") is None:
            log.error("single sign-on is unavailable", why=MISSING_EXTRA)
        listen = self._settings.web.listen or ANY_PORT
        try:
            with _listener(listen) as listener:
                login = Login(_address(listener, listen), url=self._settings.web.url)
                publish(self._folder, login)
                await _wait_for_connection(listener)
                # The import takes about 0.3 s, which must not block consensus.
                server = await asyncio.to_thread(import_module, "node.web.server")
                await server.serve(listener, self._folder, login, self._backend, self._settings)
        except OSError as error:
            log.warning("dashboard unavailable until the daemon restarts", listen=listen, why=str(error))
        finally:
            self._folder.web.unlink(missing_ok=True)


async def _wait_for_connection(listener: socket.socket) -> None:
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(listener, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(listener)


def _listener(listen: str) -> socket.socket:
    host, _, port = listen.rpartition(":")
    family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
    return socket.create_server((host.strip("[]"), int(port)), family=family)


def _address(listener: socket.socket, listen: str) -> str:
    """The dashboard's URL for a browser on this machine."""
    host, port = listen.rpartition(":")[0], listener.getsockname()[1]
    try:
        is_wildcard = ip_address(host.strip("[]")).is_unspecified
    except ValueError:
        is_wildcard = False
    return f"http://{'127.0.0.1' if is_wildcard else host}:{port}"
