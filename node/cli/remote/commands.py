"""Refuses the commands that `--remote` or the small client lacks. Imports no client."""

from collections.abc import Callable, Collection, Sequence
from typing import Any

from node.app.operations.table import remote_commands
from node.base.extras import require_complete


def needs_server(words: Sequence[str], subcommands: Collection[str], help_options: Collection[str]) -> str:
    """The name of the command in `words` if it cannot run remotely; empty if it can, or only prints its help.

    `subcommands` are all those of the first word.
    """
    name, *rest = (word for word in words if word != "--")
    is_nested = bool(rest) and rest[0] in subcommands
    if "--" not in words and len(arguments := rest[is_nested:]) == 1 and arguments[0] in help_options:
        return ""
    command = " ".join([name, *rest[:is_nested]])
    return "" if _works_remotely(command) else command


def is_in_client(name: str) -> bool:
    """Whether the small client has a top-level command."""
    return name in remote_commands(small_client=True)


def require_in_client(words: Sequence[str], load: Callable[[str], Any]) -> None:
    """Raise `NotInstalled` if `words` begin with a command that the small client lacks. `load` imports a command."""
    name, *rest = (word for word in words if word != "--")
    available = remote_commands(small_client=True)
    if name not in available:
        require_complete(f"`lepton {name}`")
        return
    lacking = set(getattr(load(name), "commands", ())) - set(available[name])
    if rest and rest[0] in lacking:
        listed = ", ".join(available[name])
        require_complete(f"`lepton {name} {rest[0]}`", f"Its `{name}` commands are: {listed}.")


def _works_remotely(command: str) -> bool:
    group, _, subcommand = command.partition(" ")
    available = remote_commands()
    return group in available and subcommand in ("", *available[group])
