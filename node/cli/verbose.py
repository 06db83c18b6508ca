"""`--verbose`, which every command accepts before or after its name. `lepton --help` describes it."""

from contextvars import ContextVar
from functools import cache
from typing import Annotated, Any

import typer
from typer.main import get_command

_verbose: ContextVar[bool] = ContextVar("verbose", default=False)


def is_verbose() -> bool:
    """Whether the command also shows details, such as block heights and hashes. They never change JSON."""
    return _verbose.get()


def set_verbose(is_given: bool) -> None:
    """Start a command line with or without the option."""
    _verbose.set(is_given)


def accept_verbose(command: Any) -> None:
    """Add the option to a command, or to a group's loaded commands."""
    if hasattr(command, "commands"):
        for subcommand in filter(None, command.commands.values()):
            accept_verbose(subcommand)
        return
    command.params.append(_option())


@cache
def _option() -> Any:
    """Typer's only public way to build an option is from a function's signature."""

    def declare(verbose: Annotated[bool, typer.Option("--verbose", hidden=True, callback=_turn_on)] = False) -> None:
        pass

    app = typer.Typer(add_completion=False)
    app.command()(declare)
    (option,) = get_command(app).params
    option.expose_value = False  # The commands' functions have no such parameter.
    return option


def _turn_on(is_given: bool) -> None:
    if is_given:
        set_verbose(True)
