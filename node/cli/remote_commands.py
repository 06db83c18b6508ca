"""Which commands work with `--remote`, and how the commands in messages are written then. Imports no client."""

import re
import shlex
from collections.abc import Collection, Sequence
from typing import Final

from node.analytics.spec.kinds import KINDS

_DECISIONS: Final = ("propose", "approve", "refuse", "withdraw", "list", "show")
REMOTE_COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("login", "logout", "status", "verify", "audit", "simulate"), ()),
    "study": ("new", "amend", *_DECISIONS),
    "stats": (*KINDS, "show", "cancel", "approve", "refuse"),
    "job": ("new", "check", "continue", "start", "stop", "leave", "watch", "compare", *_DECISIONS),
    "model": ("list", "show", "download", "export", "predict", "evaluate", "features", "card"),
    "approval": ("list", "confirm", "discard"),
    "permit": ("list", "show", "stop", "confirm"),
    "program": ("new", "check", "show", "allow"),
}
"""The commands, each with its subcommands. A command that is not listed needs the server."""

_HINT: Final = re.compile(r"(?<![\w./-])lepton (status\b|(study|stats|job|model|program|approval|permit) (\w+))")
_FILE_APPROVAL: Final = re.compile(r"(lepton (?:study|job) approve \w+) --data FILE")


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
    """Rewrite the commands that a message suggests. `option` is the address to add to them, if any."""

    def with_option(hint: re.Match[str]) -> str:
        if hint[2] and hint[3] not in REMOTE_COMMANDS[hint[2]]:
            return hint[0]
        return f"lepton --remote {shlex.quote(option)} {hint[1]}"

    message = _FILE_APPROVAL.sub(r"\1 --dataset NAME", message)
    return _HINT.sub(with_option, message) if option else message
