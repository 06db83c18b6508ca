"""`lepton data`: store data sets and control access to them."""

from collections.abc import Callable

import typer

from node.cli.datasets import access, catalog, data, join, removal, table, transfer

commands = typer.Typer(
    no_args_is_help=True,
    help="Store data sets in an encrypted vault and control access.\n\nThe ledger permanently "
    "records names, descriptions and who has access. Of the contents, it records only a fingerprint "
    "that reveals nothing about them.",
)

_PANELS: dict[str, tuple[Callable[..., None], ...]] = {
    "Prepare a file": (table.check, table.convert),
    "Store": (data.add, data.refresh, join.join, join.rebuild, data.extract),
    "Inspect": (data.list_data, data.show, catalog.catalog, access.requests),
    "Get another member's data": (access.request, access.cancel, transfer.fetch),
    "Share your data": (access.grant, access.refuse, access.revoke, access.authorize, access.unauthorize, access.share),
    "Exclude and delete": (data.exclude, data.resume, removal.erase, removal.remove),
    "Protect against loss": (data.verify, transfer.replicate, transfer.release, transfer.restore),
}
for _panel, _commands in _PANELS.items():
    for _command in _commands:
        _name = "list" if _command is data.list_data else None
        commands.command(_name, rich_help_panel=_panel)(_command)
