"""Direct calls to the daemon, for commands that must start without importing `node.api` and the ledger."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from importlib import import_module
from types import ModuleType
from typing import Any

from node.app.folder.settings import read_settings
from node.cli.basics import MemberFolder, print_text
from node.edge.rpc import LISTED_MAX, OperatorClient


def call_daemon[T](member: MemberFolder, call: Callable[[OperatorClient], Awaitable[T]]) -> T:
    """Run a call on a connection to the daemon. Raises `SettingsError` if the folder is not a member's."""
    read_settings(member.dir)

    async def connect_and_call() -> T:
        async with OperatorClient(member.dir) as client:
            return await call(client)

    return asyncio.run(connect_and_call())


def remote_status() -> ModuleType:
    """The remote versions of these commands. Like the commands themselves, they are imported by name when needed."""
    return import_module("node.cli.remote.status")


def print_truncation_hint(entries: Sequence[Any], command: str) -> None:
    """Print a hint below a list that may be truncated. `command` shows an older entry."""
    if len(entries) >= LISTED_MAX:
        print_text(f"Showing the newest {LISTED_MAX} only. To see an older entry, run: {command}")
