"""The table of operations, and what each interface reads from it."""

from collections.abc import Mapping
from typing import Final

from node.app.operations import compute, consent, data, member, sharing, statistics, training
from node.app.operations.row import Operation

_ROWS: Final = (*member.ROWS, *data.ROWS, *sharing.ROWS, *statistics.ROWS, *consent.ROWS, *training.ROWS, *compute.ROWS)
OPERATIONS: Final[Mapping[str, Operation]] = {row.name: row for row in _ROWS}
assert len(OPERATIONS) == len(_ROWS), "an operation has one row"


def http_methods() -> list[str]:
    """The operations of the HTTP API."""
    return [row.name for row in _ROWS if row.http is not None]


def form_actions() -> list[str]:
    """The operations for which the dashboard accepts a form."""
    return [row.name for row in _ROWS if row.has_form or row.form is not None]


def remote_commands(*, small_client: bool = False) -> dict[str, list[str]]:
    """The commands that work with `--remote`, or those of them that the small client has, each with its subcommands."""
    groups: dict[str, list[str]] = {}
    for row in _ROWS:
        if small_client and row.needs_complete:
            continue
        for command in row.commands:
            name, *subcommand = command.split()
            groups.setdefault(name, []).extend(subcommand)
    return groups
