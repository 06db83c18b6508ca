"""Refuses the commands that `--remote` or the small client lacks, and adapts those in messages. Imports no client."""

import shlex
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

from node.app.operations.table import remote_commands
from node.base.extras import require_complete
from node.base.messages import Message, render

SUGGESTED_COMMANDS: Final = (
    Message.command("status"),
    *(Message.command(f"{group} {name}") for group, names in remote_commands().items() for name in names),
)
"""The commands that need the address when a message suggests them."""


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


def for_remote_user(message: str, option: str) -> str:
    """Show the commands that a `Message` suggests as a remote user types them. `option` is their address, if any."""

    def show(part: Message) -> str | None:
        if part.kind == "option" and part.name == "data":
            return "--dataset NAME"  # The user's files are not on the server.
        if part.kind == "command" and option and _works_remotely(part.name):
            return f"lepton --remote {shlex.quote(option)} {part.name}"
        return None

    return render(message, show)


def address_note(shown: str, option: str) -> str:
    """How to run a command in plain text, such as a receipt or a report; empty if `shown` has none.

    Such a text may quote users, so it is never rewritten.
    """
    unwrapped = " ".join(shown.split())
    if option and any(command in unwrapped for command in SUGGESTED_COMMANDS):
        return f"To run a command that is suggested above, start it with: lepton --remote {shlex.quote(option)}"
    return ""


def _works_remotely(command: str) -> bool:
    group, _, subcommand = command.partition(" ")
    available = remote_commands()
    return group in available and subcommand in ("", *available[group])
