"""`lepton web`: print a login link for the dashboard."""

import typer

from node.app.folder.login import LINK_S, login_of
from node.app.folder.settings import Folder
from node.cli.common import Json, call_member, console, print_json


def add_to(lepton: typer.Typer) -> None:
    """Add the command to the top level."""
    lepton.command()(web)


def web(context: typer.Context, json: Json = False) -> None:
    """Print a login link for this member's web dashboard.

    Keep the link private: anyone who has it can act as this member. It expires after 10 minutes, and a browser that
    opened it stays signed in for 12 hours.

    Example: lepton --dir north web
    """
    # Check that the daemon is running: after a crash, the published address is stale.
    call_member(context.obj, lambda client: client.status())
    link = login_of(Folder(context.obj.dir)).link()
    if json:
        print_json({"link": link, "valid_s": LINK_S})
    else:
        console.print(link, soft_wrap=True, markup=False, highlight=False)
