"""Which commands work with `--remote`, and how the commands in messages are written then. Imports no client."""

import shlex
from collections.abc import Collection, Sequence
from typing import Final

from node.analytics.spec.kinds import KINDS
from node.base.messages import Message, render

_DECISIONS: Final = ("propose", "approve", "refuse", "withdraw", "list", "show")
REMOTE_COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("login", "logout", "status", "verify", "audit", "simulate", "purge"), ()),
    "data": ("catalog",),
    "study": ("new", "amend", "refresh", "rerun", "allow-without-me", *_DECISIONS),
    "stats": (*KINDS, "show", "cancel", "approve", "refuse"),
    "job": ("new", "check", "continue", "evaluate", "start", "stop", "leave", "watch", "compare", *_DECISIONS),
    "model": ("list", "show", "download", "export", "predict", "evaluate", "features", "card"),
    "linkage": ("propose", "approve", "refuse", "stop", "list", "show"),
    "approval": ("list", "confirm", "discard"),
    "permit": ("list", "show", "stop", "confirm"),
    "program": ("new", "check", "show", "allow"),
}
"""The commands, each with its subcommands. A command that is not listed needs the server."""
SUGGESTED_COMMANDS: Final = (
    Message.command("status"),
    *(Message.command(f"{group} {name}") for group, names in REMOTE_COMMANDS.items() for name in names),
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
    if name in REMOTE_COMMANDS and (not is_nested or rest[0] in REMOTE_COMMANDS[name]):
        return ""
    return " ".join([name, *rest[:is_nested]])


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
    return group in REMOTE_COMMANDS and subcommand in ("", *REMOTE_COMMANDS[group])
