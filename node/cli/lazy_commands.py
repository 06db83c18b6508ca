"""The top-level command group. It imports each command on first use, because importing all takes a second."""

from functools import partial
from importlib import import_module
from typing import Any, Final

import typer
from typer.core import TyperGroup
from typer.main import get_group

from node.base.output_links import require_no_output_link
from node.cli.common import INTEGER_MAX

MARKUP: Final = "markdown"
"""The markup language of the help texts."""

HELP_OPTIONS: Final = ["-h", "--help"]

_PANELS: dict[str, dict[str, str | None]] = {
    "Get started": {"spawn": "spawn", "init": "member", "network": None, "run": "member"},
    "Train and compute": {"job": None, "model": None, "program": None, "task": None, "resource": None},
    "Statistics": {"study": None, "stats": None},
    "Share data": {"data": None, "schema": None, "agreement": None, "contract": None, "privacy": None},
    "Monitor": {"status": "status", "doctor": "status", "web": "web"},
    "Audit": {"audit": "audit", "prove": "proof", "verify": "proof"},
    "Administer": {"card": "member", "keys": None, "chain": None, "halt-at": "recovery", "recover": "recovery"},
}
"""The help panels, with the module whose `add_to` registers each command. None: a group with a module of its name."""

_PANEL_OF = {name: panel for panel, commands in _PANELS.items() for name in commands}


class LazyGroup(TyperGroup):
    """A group that imports commands on demand. Only its help and shell completion need all of them."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        unloaded: dict[str, Any] = dict.fromkeys(_PANEL_OF)
        self.commands = unloaded

    def list_commands(self, ctx: Any) -> list[str]:
        return list(self.commands)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Import and return a command, or None if it does not exist."""
        if cmd_name in self.commands and self.commands[cmd_name] is None:
            self.commands[cmd_name] = _load(cmd_name)
        return self.commands.get(cmd_name)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Reject a link in an output folder in any argument, so that no command has to remember to."""
        for word in map(str, args):
            require_no_output_link(word.partition("=")[2] if word.startswith("--") else word)
        return super().resolve_command(ctx, args)

    def format_help(self, ctx: Any, formatter: Any) -> None:
        # Not in `__init__`: Typer adds the completion options afterwards.
        _tidy_help(self)
        super().format_help(ctx, formatter)


def _load(name: str) -> Any:
    panel = _PANEL_OF[name]
    app, module = typer.Typer(rich_markup_mode=MARKUP), _PANELS[panel][name]
    if module is None:
        app.add_typer(import_module(f"node.cli.{name}").commands, name=name)
    else:
        import_module(f"node.cli.{module}").add_to(app)
    command: Any = get_group(app).commands[name]
    command.rich_help_panel = panel
    _tidy_help(command)
    return command


def _tidy_help(command: Any) -> None:
    """Remove noise from the help of a command and its loaded subcommands.

    Typer lists flags as if they took a `<bool>`, and prints the 64-bit limit of integers that have no real maximum.
    """
    for parameter in command.get_params(typer.Context(command, help_option_names=HELP_OPTIONS)):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
        elif getattr(parameter, "max", None) == INTEGER_MAX:
            # Typer has no public way to change this text.
            parameter._get_number_range_help_str = partial("x>={}".format, parameter.min)
    for subcommand in getattr(command, "commands", {}).values():
        if subcommand is not None:
            _tidy_help(subcommand)
