"""`lepton user`: add people, and manage their roles, links, tokens and assignments."""

from dataclasses import asdict
from typing import Annotated

import typer

from node.api.users import DAYS, DAYS_MAX, Issued, Validity
from node.app.folder.users import DAY_S
from node.app.operations.roles import ROLES
from node.app.text.units import counted
from node.cli.basics import Json, console, print_json, print_note, print_table, print_text, sanitize, suggest
from node.cli.common import call_member
from node.cli.ordering import result_first

commands = typer.Typer(
    no_args_is_help=True,
    help="Manage the people who use this member's dashboard and API.\n\nAn auditor reads the ledger and the audit "
    "trail. An analyst proposes studies, jobs and tasks, and gets their results. An approver approves, refuses and "
    "withdraws. An admin may do everything, and a viewer has read-only access. Changes take effect at once.",
)

Name = Annotated[str, typer.Argument(help="The user's name, such as alice or an e-mail address.")]
Days = Annotated[int, typer.Option(min=1, max=DAYS_MAX, help="How long the link or token is valid.")]
NewLink = Annotated[bool, typer.Option("--link", help="Print a sign-in link for the dashboard.")]
NewToken = Annotated[bool, typer.Option("--token", help="Print a token for `lepton login` and the API.")]
Studies = Annotated[
    list[str] | None, typer.Option("--study", metavar="ID", help="An analyst's study, in all versions. Repeatable.")
]
Jobs = Annotated[list[str] | None, typer.Option("--job", metavar="ID", help="An analyst's job. Repeatable.")]
Tasks = Annotated[list[str] | None, typer.Option("--task", metavar="ID", help="An analyst's task. Repeatable.")]
_ROLES_HELP = f"Any of: {', '.join(ROLES)}."


@commands.command()
def add(
    context: typer.Context,
    name: Name,
    role: Annotated[list[str], typer.Option(help=f"{_ROLES_HELP} Repeatable.")],
    link: NewLink = False,
    token: NewToken = False,
    days: Days = DAYS,
    study: Studies = None,
    job: Jobs = None,
    json: Json = False,
) -> None:
    """Add a user, and print their sign-in link or their token, once.

    Without --token, it prints a link. For both, add --link too.

    Example: lepton user add analyst1 --role analyst --token
    """
    with result_first():
        issued = call_member(
            context.obj,
            lambda member: member.users.add(
                name, role, link=link, token=token, days=days, studies=study or (), jobs=job or ()
            ),
        )
        if not json and (issued.link or issued.token):
            # On standard error, because scripts read the secret from standard output.
            typer.echo(sanitize(f"Added {issued.user} as {' and '.join(role)}."), err=True)
        _print_secrets(issued, json=json)


@commands.command("list")
def list_users(context: typer.Context, json: Json = False) -> None:
    """List the users, with their roles and assignments.

    Example: lepton user list
    """
    users = call_member(context.obj, lambda member: member.users.list())
    if json:
        print_json(users)
    elif users:
        rows = [
            (
                one["user"],
                f"alias of {one['alias_of']}" if one["alias_of"] else ", ".join(one["roles"]),
                _until(one["link"]),
                _until(one["token"]),
                " ".join(id_[:8] for id_ in one["assigned"]),
            )
            for one in users
        ]
        print_table("Users", ("user", "roles", "link until", "token until", "studies and jobs"), rows)
    else:
        print_text(f"This member has no users. To add one, run: {suggest('user add')} NAME --role ROLE")


@commands.command()
def roles(
    context: typer.Context,
    name: Name,
    roles: Annotated[list[str], typer.Argument(help=_ROLES_HELP)],
    json: Json = False,
) -> None:
    """Replace a user's roles. Their link and token continue with the new ones.

    Example: lepton user roles alice approver auditor
    """
    call_member(context.obj, lambda member: member.users.set_roles(name, roles))
    _print_change(context, name, f"The roles of {name} are now: {', '.join(roles)}.", json=json)


@commands.command()
def assign(
    context: typer.Context, name: Name, study: Studies = None, job: Jobs = None, task: Tasks = None, json: Json = False
) -> None:
    """Let an analyst query a study and get its results, or get a job's models or a task's results.

    Analysts are assigned automatically to what they propose.

    Example: lepton user assign analyst1 --study 3f9a
    """
    call_member(
        context.obj, lambda member: member.users.assign(name, studies=study or (), jobs=job or (), tasks=task or ())
    )
    _print_change(
        context, name, f"Assigned {name} to {', '.join((study or []) + (job or []) + (task or []))}.", json=json
    )


@commands.command()
def unassign(
    context: typer.Context, name: Name, study: Studies = None, job: Jobs = None, task: Tasks = None, json: Json = False
) -> None:
    """End an analyst's assignment to a study, a job or a task.

    Example: lepton user unassign analyst1 --study 3f9a
    """
    call_member(
        context.obj, lambda member: member.users.unassign(name, studies=study or (), jobs=job or (), tasks=task or ())
    )
    _print_change(
        context, name, f"Unassigned {name} from {', '.join((study or []) + (job or []) + (task or []))}.", json=json
    )


@commands.command()
def renew(
    context: typer.Context,
    name: Name,
    link: NewLink = False,
    token: NewToken = False,
    days: Days = DAYS,
    json: Json = False,
) -> None:
    """Print a new link or token for a user. Their earlier one stops working.

    Example: lepton user renew analyst1 --token
    """
    issued = call_member(context.obj, lambda member: member.users.renew(name, link=link, token=token, days=days))
    _print_secrets(issued, json=json)


@commands.command()
def revoke(
    context: typer.Context,
    name: Name,
    link: Annotated[bool, typer.Option("--link", help="Only the link and its sessions.")] = False,
    token: Annotated[bool, typer.Option("--token", help="Only the token.")] = False,
    json: Json = False,
) -> None:
    """End a user's link and token. They keep their roles and assignments.

    Example: lepton user revoke analyst1 --token
    """
    kinds = call_member(context.obj, lambda member: member.users.revoke(name, link=link, token=token))
    text = f"Revoked the {' and the '.join(kinds)} of {name}." if kinds else f"{name} had nothing to revoke."
    _print_change(context, name, text, json=json)


@commands.command()
def alias(
    context: typer.Context,
    sso_name: Annotated[str, typer.Argument(help="The name that the dashboard shows after single sign-on.")],
    name: Name,
    json: Json = False,
) -> None:
    """Let someone who uses single sign-on act under a user's name and assignments.

    Their roles in the dashboard still come from their groups. To undo it, remove the first name.

    Example: lepton user alias sso:00u1a2 alice
    """
    call_member(context.obj, lambda member: member.users.alias(sso_name, name))
    _print_change(context, sso_name, f"{sso_name} now signs in as {name}.", json=json)


@commands.command()
def remove(context: typer.Context, name: Name, json: Json = False) -> None:
    """Delete a user, with their link, token and assignments.

    Example: lepton user remove analyst1
    """
    call_member(context.obj, lambda member: member.users.remove(name))
    if json:
        print_json({"removed": name})
    else:
        print_text(f"Removed {name}. Their link and token no longer work.")


def _print_secrets(issued: Issued, *, json: bool) -> None:
    secrets = {kind: secret for kind, secret in (("link", issued.link), ("token", issued.token)) if secret}
    if json:
        print_json(asdict(issued))
    elif not secrets:
        print_text(f"Added {issued.user}.")
    else:
        for secret in secrets.values():
            console.print(secret, soft_wrap=True, markup=False, highlight=False, emoji=False)
        print_note(
            f"Give this {' and this '.join(secrets)} only to {issued.user}. Valid for "
            f"{counted(issued.valid_s // DAY_S, 'day')}, and not shown again."
            + (" On their computer, they run: lepton login URL" if issued.token else "")
        )


def _print_change(context: typer.Context, name: str, text: str, *, json: bool) -> None:
    if json:
        users = call_member(context.obj, lambda member: member.users.list())
        print_json(next((one for one in users if one["user"] == name), None))
    else:
        print_text(text)


def _until(validity: Validity | None) -> str:
    return "" if validity is None else "expired" if validity["expired"] else validity["expires"][:10]
