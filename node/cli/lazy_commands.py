"""Command groups that import each command on first use, because importing all takes a second."""

import sys
from collections.abc import Callable, Iterable, Mapping
from copy import copy
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any, Final

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_group

from node.base.collector import permanent_imports
from node.base.extras import is_complete
from node.base.output_links import require_no_output_link
from node.cli.accepting import ask_for_acceptances
from node.cli.basics import INTEGER_MAX
from node.cli.verbose import accept_verbose

MARKUP: Final = "markdown"
"""The markup language of the help texts."""

HELP_OPTIONS: Final = ["-h", "--help"]

WORDS: Final = "lepton.words"
"""The key in the context's `meta` of the command's name and its arguments."""

_PANELS: dict[str, dict[str, tuple[str, str]]] = {
    "Get started": {
        "spawn": ("local.spawn", "Run a federated learning demo on this machine."),
        "simulate": ("jobs.simulate", "Debug and tune a job on this machine, without daemons."),
        "practice": ("local.practice", "Get example data, and practise on a network on this machine."),
        "init": ("admin.member", "Create a member's folder with new keys and settings."),
        "network": ("networks.network", "Found or join a network, and vote on its membership."),
        "run": ("admin.member", "Run this member's daemon until Ctrl-C or SIGTERM."),
        "login": ("remote.login", "Store a token for working with a member from this machine."),
        "logout": ("remote.login", "Delete a stored token from this machine."),
    },
    "Train and compute": {
        "job": ("jobs.group", "Propose, approve and monitor federated training jobs."),
        "model": ("models.model", "Run, evaluate, fine-tune and export trained models."),
        "program": ("compute.program", "Write, review and allow custom PyTorch and task programs."),
        "task": ("compute.task", "Run a program over many items on the members' machines."),
        "resource": ("compute.resource", "Offer compute and storage to other members, or lease theirs."),
    },
    "Statistics": {
        "study": ("studies.group", "Agree on a statistical analysis plan."),
        "stats": ("statistics.stats", "Run federated statistics: cohort tables, regressions and survival curves."),
    },
    "Share data": {
        "data": ("datasets.group", "Store data sets in an encrypted vault and control access."),
        "schema": ("datasets.schema", "Define and publish table schemas."),
        "agreement": ("consent.agreement", "Draft and sign data use agreements."),
        "linkage": (
            "consent.linkage",
            "Find the persons that you share with another member, without exchanging lists.",
        ),
        "contract": ("consent.contract", "Write rules that decide data access requests automatically."),
        "permit": ("consent.permit", "See who may use your data now, and stop or confirm it."),
        "approval": ("consent.approval", "Confirm or discard what waits for a second approver."),
        "privacy": ("consent.privacy", "Limit what training and statistics may reveal about your data."),
    },
    "Monitor": {
        "status": ("admin.status", "Show who is online, what is running, and what waits for you."),
        "doctor": ("admin.doctor", "Diagnose problems and suggest fixes."),
        "web": ("admin.web", "Print a login link for this member's web dashboard."),
    },
    "Audit": {
        "audit": ("ledger.audit", "Report what was done with data, by whom, when, and who approved it."),
        "prove": ("ledger.proof", "Create a Merkle proof of a transaction or a state value."),
        "verify": ("ledger.proof", "Verify a proof, an audit, a model card or a statistical result offline."),
    },
    "Administer": {
        "user": ("admin.user", "Manage the people who use this member's dashboard and API."),
        "card": ("admin.member", "Show this member's card: its public keys and addresses."),
        "keys": ("admin.keys", "Manage this member's keys, addresses and passphrase."),
        "backup": ("admin.archive", "Write an encrypted archive of this member."),
        "restore": ("admin.archive", "Recreate a member's folder from a backup archive."),
        "chain": ("ledger.chain", "Inspect, verify and back up this member's copy of the ledger."),
        "purge": ("consent.purge", "Delete everything that you hold of an ended job, study or task."),
        "halt-at": ("ledger.recovery", "Pause this member at a block height, for an upgrade."),
        "recover": ("ledger.recovery", "Resume voting after a lost vote log, a long pause or a second daemon."),
    },
}
"""The help panels. Each command has its module, which has either an `add_to` that registers it or the group `commands`,
and the first paragraph of its help, which is repeated here so that `lepton --help` imports no command."""

_PANEL_OF = {name: panel for panel, commands in _PANELS.items() for name in commands}

COMMANDS: Final = tuple(_PANEL_OF)
"""The names of the top-level commands."""


class _LazyGroup(TyperGroup):
    """A group that calls `load` with a command's name when it first needs that command."""

    def __init__(self, names: Iterable[str], load: Callable[[str], Any], **attributes: Any) -> None:
        super().__init__(**attributes)
        unloaded: dict[str, Any] = dict.fromkeys(names)
        self.commands = unloaded
        self._load = load

    def list_commands(self, ctx: Any) -> list[str]:
        return list(self.commands)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Import and return a command, or None if it does not exist."""
        if cmd_name in self.commands and self.commands[cmd_name] is None:
            self.commands[cmd_name] = self._load(cmd_name)
            accept_verbose(self.commands[cmd_name])
            ask_for_acceptances(self.commands[cmd_name])
            _tidy_help(self.commands[cmd_name])
            _import("repeated_options").reject_repeated_files(self.commands[cmd_name])
        return self.commands.get(cmd_name)


class RootGroup(_LazyGroup):
    """The top-level group. Only shell completion imports all of its commands."""

    def __init__(self, **attributes: Any) -> None:
        super().__init__(_PANEL_OF, _load_top_level, **attributes)

    def list_commands(self, ctx: Any) -> list[str]:
        """The help and shell completion offer only the commands that this installation has."""
        return [name for name in self.commands if is_complete() or _import("remote.commands").is_in_client(name)]

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Reject a link in an output folder in any argument, so that no command has to remember to."""
        for word in map(str, args):
            require_no_output_link(word.partition("=")[2] if word.startswith("--") else word)
        ctx.meta[WORDS] = tuple(args)
        if not is_complete() and args[0] in self.commands:
            _import("remote.commands").require_in_client(args, partial(self.get_command, ctx))
        return super().resolve_command(ctx, args)

    def format_help(self, ctx: Any, formatter: Any) -> None:
        # Not in `__init__`: Typer adds the completion options afterwards.
        _tidy_help(self)
        listing = copy(self)
        listing.commands = {
            name: TyperCommand(name, help=summary, rich_help_panel=panel)
            for panel, commands in _PANELS.items()
            for name, (_, summary) in commands.items()
        }
        with permanent_imports():  # Typer imports Rich's Markdown renderer here
            TyperGroup.format_help(listing, ctx, formatter)


def lazy_group(help: str, functions: Mapping[str, str]) -> typer.Typer:
    """Create a group from its commands' names and their functions, each as `module.function` in this package."""

    def load(name: str) -> Any:
        module, _, function = functions[name].rpartition(".")
        app = typer.Typer(rich_markup_mode=MARKUP)
        app.command(name)(getattr(_import(module), function))
        return get_group(app).commands[name]

    class Group(_LazyGroup):
        def __init__(self, **attributes: Any) -> None:
            super().__init__(functions, load, **attributes)

    return typer.Typer(cls=Group, no_args_is_help=True, help=help)


def _load_top_level(name: str) -> Any:
    panel = _PANEL_OF[name]
    module_name, _ = _PANELS[panel][name]
    module = _import(module_name)
    app = typer.Typer(rich_markup_mode=MARKUP)
    if hasattr(module, "add_to"):
        module.add_to(app)
    else:
        app.add_typer(module.commands, name=name)
    command: Any = get_group(app).commands[name]
    command.rich_help_panel = panel
    return command


def _import(module: str) -> ModuleType:
    name = f"node.cli.{module}"
    if name not in sys.modules:
        with permanent_imports():
            import_module(name)
    return sys.modules[name]


def _tidy_help(command: Any) -> None:
    """Remove noise from the help of a command and its loaded subcommands.

    Typer lists flags as if they took a `<bool>`, and prints the 64-bit limit of integers that have no real maximum.
    """
    for parameter in command.get_params(typer.Context(command, help_option_names=HELP_OPTIONS)):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
        elif getattr(parameter, "max", None) == INTEGER_MAX:
            # Only the help reads this attribute, so the limit still applies.
            parameter.max = None
    for subcommand in getattr(command, "commands", {}).values():
        if subcommand is not None:
            _tidy_help(subcommand)
