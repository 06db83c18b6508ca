"""`lepton --remote URL status`, and the lists whose local commands must not import the client."""

from typing import Any

from node.api import Member
from node.api.remote import RemoteMember
from node.cli.basics import MemberFolder, print_json, suggest
from node.cli.common import call_member
from node.cli.findings import finding_rows
from node.cli.inbox import inbox_rows
from node.cli.status_summary import Row, print_status
from node.cli.verbose import is_verbose


def list_of(member: MemberFolder, topic: str) -> Any:
    """The `jobs` or the `studies`."""
    return call_member(member, lambda client: getattr(client, topic).list())


def show_status(member: MemberFolder, *, as_json: bool) -> None:
    """Print the member's status, the user, and what waits for the user's decision."""
    status = call_member(member, lambda client: client.status())
    if as_json:
        print_json(status)
        return
    user_rows, waiting = call_member(member, _user_and_waiting_rows)
    problems = finding_rows(status)
    if status["halted"]:
        problems.append(("halted", "this member's operator has paused it for an upgrade"))
    rows = [
        ("admission", status.get("admission") or status.get("download")),
        ("job", status["job"] and f"{status['job'][:16]}, training round {status['training_round']}"),
        *(("keep until", notice["what"]) for notice in status.get("purge_notices", ())),
        *user_rows,
    ]
    if is_verbose():
        rows += [
            ("server", f"{member.remote}, version {status['version']}"),
            ("height", f"{status['height']:,}"),
            ("protocol", f"version {status['protocol']}"),
            ("peers", ", ".join(peer["org"] for peer in status["peers"] if peer["connected"])),
        ]
    others = [(label, text) for label, text in rows if text]
    advice = f"This member's operator can find the cause with: {suggest('doctor')}"
    print_status(status, problems=problems, waiting=waiting, others=others, advice=advice)


async def _user_and_waiting_rows(client: Member) -> tuple[list[Row], list[Row] | None]:
    """The second is None if the user's roles decide nothing."""
    assert isinstance(client, RemoteMember)
    user = await client.whoami()
    rows = [
        ("user", f"{user['name']} ({', '.join(user['roles'])})"),
        ("assigned to", ", ".join(id_[:8] for id_ in user["studies"])),
    ]
    if not {"member.waiting", "data.choices"} <= set(user["methods"]):
        return rows, None
    rows.append(("data sets", ", ".join((await client.data_choices())["data_sets"])))
    waiting = await client.waiting()
    return rows, inbox_rows(waiting["inbox"])
