"""Imports each top-level command only when it is used, because importing all of them takes a second."""

from importlib import import_module
from typing import Any, Final

import typer
from typer.core import TyperGroup
from typer.main import get_group

MARKUP: Final = "markdown"
"""The markup language of the help texts."""

_ADDED_BY = {
    "spawn": "spawn",
    "init": "member",
    "card": "member",
    "run": "member",
    "status": "member",
    "doctor": "member",
    "web": "web",
    "recover": "recovery",
    "halt-at": "recovery",
    "network": None,
    "keys": None,
    "chain": None,
    "prove": "proof",
    "verify": "proof",
    "audit": "audit",
    "job": None,
    "data": None,
    "agreement": None,
    "schema": None,
    "contract": None,
    "model": None,
    "program": None,
    "task": None,
    "resource": None,
}
"""The module of each command, in the order of the help text. None: a group of commands, whose module has its name."""


class LazyGroup(TyperGroup):
    """The top-level command. Its help text and the completion of command names import all commands."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        unloaded: dict[str, Any] = dict.fromkeys(_ADDED_BY)
        self.commands = unloaded

    def list_commands(self, ctx: Any) -> list[str]:
        """The names of all commands."""
        return list(self.commands)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Import and return a command; None if there is no such command."""
        if cmd_name in self.commands and self.commands[cmd_name] is None:
            self.commands[cmd_name] = _load(cmd_name)
        return self.commands.get(cmd_name)


def _load(name: str) -> Any:
    part, module = typer.Typer(rich_markup_mode=MARKUP), _ADDED_BY[name]
    if module is None:
        part.add_typer(import_module(f"node.cli.{name}").commands, name=name)
    else:
        import_module(f"node.cli.{module}").add_to(part)
    return get_group(part).commands[name]
