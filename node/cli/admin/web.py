"""`lepton web`: print, list and revoke login links for the dashboard."""

from typing import Annotated, Any

import typer

from node.app.folder.login import LINK_S, login_of
from node.app.folder.settings import Folder, read_settings
from node.app.folder.users import DAY_S, Account, Users
from node.app.text.timestamps import iso
from node.app.text.units import counted
from node.cli.basics import CommandError, Json, console, print_json, print_note, print_table, print_text, suggest
from node.cli.common import call_member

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
    expires after 10 minutes. A browser that opened a link stays signed in for 12 hours. Someone who was given roles
    with `lepton user` keeps them.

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
        _print_users(Users(folder), json=json)
        return
    users = Users(folder)
    account = users.get(revoke)
    # A user with more than a link keeps the rest.
    if account is not None and (_has_own_roles(account) or account.assigned):
        users.revoke(revoke, "link")
        print_note(
            f"{revoke} remains a user, with any API token. To end all access, run: {suggest('user remove')} {revoke}"
        )
    else:
        users.remove(revoke)
    if json:
        print_json({"revoked": revoke})
    else:
        print_text(f"Revoked the link and the sessions of {revoke}.")


def _print_link(folder: Folder, user: str | None, *, read_only: bool, days: int, json: bool) -> None:
    login, users = login_of(folder), Users(folder)
    valid_s = LINK_S if user is None else days * DAY_S
    token, is_replaced, account = None, False, None
    if user is not None:
        old = users.get(user)
        is_replaced = old is not None and "link" in old.credentials
        if old is None or not old.roles:
            users.add(user, ["viewer" if read_only else "admin"])
        elif (read_only or not _has_own_roles(old)) and old.roles != (role := ("viewer" if read_only else "admin",)):
            # The earlier link must never have the new rights.
            users.revoke(user, "link")
            users.set_roles(user, role)
        token, account = users.issue(user, "link", valid_s), users.get(user)
    link, read_only = login.link(token), account is not None and account.read_only
    if json:
        print_json({"link": link, "valid_s": valid_s, "user": user, "read_only": read_only})
    else:
        console.print(link, soft_wrap=True, markup=False, highlight=False)
    if account is None:
        return
    replaces = " It replaces their earlier link." if is_replaced else ""
    print_note(
        f"This link gives {user} {_access(account.roles)} access for {counted(days, 'day')}.{replaces} To revoke it, "
        f"run: {suggest('web')} --revoke {user}"
    )
    if read_settings(folder.root).web.listen is None:
        print_note("The port changes when the daemon restarts. To keep it, set listen under [web] in node.toml.")


def _has_own_roles(account: Account) -> bool:
    """Whether `lepton user` gave someone rights that a new link must not raise to full access."""
    return account.roles not in (("viewer",), ("admin",)) or "token" in account.credentials


def _access(roles: tuple[str, ...]) -> str:
    return "full" if "admin" in roles else "read-only" if roles == ("viewer",) else ", ".join(roles)


def _print_users(users: Users, *, json: bool) -> None:
    entries: list[dict[str, Any]] = [
        {
            "user": one.name,
            "read_only": one.read_only,
            "roles": one.roles,
            "expires": iso(link.expires_s * 1000),
            "expired": link.is_expired,
        }
        for one in users.all()
        if (link := one.credentials.get("link")) is not None
    ]
    if json:
        print_json(entries)
    elif entries:
        rows = [
            (one["user"], _access(one["roles"]), "expired" if one["expired"] else one["expires"]) for one in entries
        ]
        print_table("Dashboard users", ("user", "access", "valid until"), rows)
    else:
        print_text(f"The dashboard has no named users. To add one, run: {suggest('web')} --user NAME --read-only")
