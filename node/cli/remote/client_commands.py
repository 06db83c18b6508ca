"""Which commands the small client has. They are checked before their modules are imported."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from node.base.extras import require_complete
from node.cli.remote.commands import REMOTE_COMMANDS

CLIENT_COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    **{name: REMOTE_COMMANDS[name] for name in ("login", "logout", "status", "audit", "purge")},
    **{name: REMOTE_COMMANDS[name] for name in ("data", "study", "approval", "permit")},
    "stats": (*REMOTE_COMMANDS["stats"], "answer-call"),
    "job": tuple(name for name in REMOTE_COMMANDS["job"] if name not in ("new", "check", "propose")),
    "model": ("list", "show", "download", "card"),
    "program": ("show", "allow"),
}
"""The commands, each with its subcommands: the remote ones that neither run a model nor verify signatures."""


def require_in_client(words: Sequence[str], load: Callable[[str], Any]) -> None:
    """Raise `NotInstalled` if `words` begin with a command that the small client lacks. `load` imports a command."""
    name, *rest = (word for word in words if word != "--")
    if name not in CLIENT_COMMANDS:
        require_complete(f"`lepton {name}`")
        return
    lacking = set(getattr(load(name), "commands", ())) - set(CLIENT_COMMANDS[name])
    if rest and rest[0] in lacking:
        listed = ", ".join(CLIENT_COMMANDS[name])
        require_complete(f"`lepton {name} {rest[0]}`", f"Its `{name}` commands are: {listed}.")
