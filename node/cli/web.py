"""`lepton web`: print, list and revoke login links for the dashboard."""

from typing import Annotated

import typer

from node.app.folder.login import LINK_S, login_of
from node.app.folder.settings import Folder, read_settings
from node.app.folder.web_users import DAY_S, WebUsers
from node.cli.basics import CommandError, Json, console, print_json, print_note, print_table, print_text
from node.cli.common import call_member
from node.common.timestamps import iso
from node.common.units import counted

DAYS = 7


def add_to(lepton: typer.Typer) -> None:
    """Add the command to the top level."""
    lepton.command()(web)


def web(
    context: typer.Context,
    user: Annotated[
        str | None, typer.Option(metavar="NAME", help="Create this person's link. It replaces their earlier one.")
    ] = None,
    read_only: Annotated[
        bool, typer.Option("--read-only", help="With --user: allow no actions and no model downloads.")
    ] = False,
    days: Annotated[
        int | None, typer.Option(min=1, max=365, help=f"With --user: how long the link is valid. Default: {DAYS}.")
    ] = None,
    list_users: Annotated[bool, typer.Option("--list", help="List the named users.")] = False,
    revoke: Annotated[str | None, typer.Option(metavar="NAME", help="End this user's link and sessions.")] = None,
    json: Json = False,
) -> None:
    """Print a login link for this member's web dashboard.

    Keep the link private: unless it is read-only, anyone who has it can act as this member. A link without --user
    expires after 10 minutes. A browser that opened a link stays signed in for 12 hours.

    Example: lepton --dir north web --user alice --read-only
    """
    if (user is not None) + list_users + (revoke is not None) > 1:
        raise CommandError("use only one of --user, --list and --revoke")
    if user is None and (read_only or days is not None):
        raise CommandError("--read-only and --days apply to a named link; add --user NAME")
    folder = Folder(context.obj.dir)
    if not list_users and revoke is None:
        # Check that the daemon is running: after a crash, the published address is stale.
        call_member(context.obj, lambda client: client.status())
        _print_link(folder, user, read_only=read_only, days=days or DAYS, json=json)
        return
    # Reject a folder that is not a member's, which would seem to have no users.
    read_settings(folder.root)
    if revoke is None:
        _print_users(WebUsers(folder), json=json)
        return
    WebUsers(folder).revoke(revoke)
    if json:
        print_json({"revoked": revoke})
    else:
        print_text(f"Revoked the link and the sessions of {revoke}.")


def _print_link(folder: Folder, user: str | None, *, read_only: bool, days: int, json: bool) -> None:
    login, users = login_of(folder), WebUsers(folder)
    valid_s = LINK_S if user is None else days * DAY_S
    is_replaced = user is not None and users.get(user) is not None
    link = login.link(None if user is None else users.issue(user, read_only=read_only, valid_s=valid_s))
    if json:
        print_json({"link": link, "valid_s": valid_s, "user": user, "read_only": read_only})
    else:
        console.print(link, soft_wrap=True, markup=False, highlight=False)
    if user is None:
        return
    replaces = " It replaces their earlier link." if is_replaced else ""
    print_note(
        f"This link gives {user} {'read-only' if read_only else 'full'} access for {counted(days, 'day')}.{replaces} "
        f"To revoke it, run: lepton web --revoke {user}"
    )
    if read_settings(folder.root).web.listen is None:
        print_note("The port changes when the daemon restarts. To keep it, set listen under [web] in node.toml.")


def _print_users(users: WebUsers, *, json: bool) -> None:
    entries = [
        {"user": one.name, "read_only": one.read_only, "expires": iso(one.expires_s * 1000), "expired": one.is_expired}
        for one in users.all()
    ]
    if json:
        print_json(entries)
    elif entries:
        rows = [
            (one["user"], "read-only" if one["read_only"] else "full", "expired" if one["expired"] else one["expires"])
            for one in entries
        ]
        print_table("Dashboard users", ("user", "access", "valid until"), rows)
    else:
        print_text("The dashboard has no named users. To add one, run: lepton web --user NAME --read-only")
