"""Commands under `lepton network` that show and change who belongs to the network, by votes of the members."""

import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.network import Vote
from node.api.shapes import Membership, Motion
from node.app.folder.settings import Folder
from node.cli.common import INTEGER_MAX, CommandError, Json, ask, console, print_json, print_table, publish, report
from node.cli.join import hand_over
from node.edge.storage import read_card, readable_card
from node.ledger import protocol

PASSED = "the motion has passed; it comes into force within two blocks"

CardFile = Annotated[Path, typer.Argument(help="The organisation's card file.")]
Organisation = Annotated[str, typer.Argument(help="The organisation's name.")]
MotionId = Annotated[
    str, typer.Argument(help="The motion's id, or its first digits; to list them: lepton network motions.")
]


def add_to(network: typer.Typer) -> None:
    """Add the commands to `lepton network`."""
    for command in (
        apply,
        admit,
        suspend,
        remove,
        revoke,
        replace,
        adopt,
        upgrade,
        support,
        withdraw,
        leave,
        members,
        motions,
    ):
        network.command()(command)


def apply(
    context: typer.Context,
    out: Annotated[Path | None, typer.Option(help="Copy the card to this file.")] = None,
    to: Annotated[
        str | None, typer.Option(help="Send the card to a member: host:port, as join_listen in its node.toml.")
    ] = None,
    member: Annotated[Path | None, typer.Option(help="That member's card file, to recognise it by.")] = None,
    json: Json = False,
) -> None:
    """Ask to join a network: show or send your card, which its members must admit, and say what to do next.

    Example: lepton --dir south network apply --out south.json
    """
    if (to is None) != (member is None):
        raise CommandError("--to and --member go together: give a member's address and its card file")
    root: Path = context.obj.dir
    file = Folder(root).card
    shown = readable_card(read_card(file))
    if out is not None:
        if out.exists():
            raise CommandError(f"{out} exists already; name another file with --out")
        shutil.copyfile(file, out)
        file = out
    answer = None if to is None or member is None else hand_over(root, to, member)
    if json:
        print_json({**shown, "file": str(file), "answer": answer})
        return
    if answer is not None:
        console.print(answer, markup=False)
    print_table(f"card of {shown['org']}", ["field", "value"], list(shown.items()))
    console.print(
        f"1. Give {file} to a member of the network. Tell it the organisation key in another way, to compare."
    )
    console.print(f"2. Its operator runs: lepton network admit {file.name}   Then enough other members must agree.")
    console.print(f"3. Get the network's genesis file and run: lepton --dir {root} network install GENESIS")
    console.print(f"4. Run: lepton --dir {root} run   The daemon joins by itself once you are admitted.")


def admit(context: typer.Context, card: CardFile, json: Json = False) -> None:
    """Vote to admit the organisation of a card. First compare its organisation key, for example by phone.

    Example: lepton --dir north network admit south.json
    """
    _vote(context, lambda member: member.network.admit(card), as_json=json)


def suspend(context: typer.Context, org: Organisation, json: Json = False) -> None:
    """Vote to suspend a member: it can neither vote nor connect until it is admitted again.

    Example: lepton --dir north network suspend south
    """
    _vote(context, lambda member: member.network.suspend(org), as_json=json)


def remove(context: typer.Context, org: Organisation, json: Json = False) -> None:
    """Vote to remove an organisation from the network.

    Example: lepton --dir north network remove south
    """
    _vote(context, lambda member: member.network.remove(org), as_json=json)


def revoke(
    context: typer.Context,
    org: Organisation,
    key: Annotated[
        str, typer.Argument(help="The stolen key as the card shows it; for a TLS key its certificate_sha256.")
    ],
    json: Json = False,
) -> None:
    """Vote to revoke a stolen key for ever. If it is a node key, its owner is suspended until its new card is admitted.

    Example: lepton --dir north network revoke south 8a6f01c2d3e4f5061728394a5b6c7d8e9fa0b1c2d3e4f5061728394a5b6c7d8e
    """
    _vote(context, lambda member: member.network.revoke(org, key), as_json=json)


def replace(context: typer.Context, card: CardFile, json: Json = False) -> None:
    """Vote for the new card of a member that lost its organisation key, or from which the key was stolen.

    Example: lepton --dir north network replace south-2.json
    """
    _vote(context, lambda member: member.network.replace(card), as_json=json)


def adopt(
    context: typer.Context,
    cel_version: Annotated[str, typer.Argument(help="The version of the package cel-expr-python.")],
    from_height: Annotated[int, typer.Option(min=1, max=INTEGER_MAX, help="The first height that uses the version.")],
    json: Json = False,
) -> None:
    """Vote to evaluate contracts with another version of CEL, their expression language, from a height on.

    A member votes on blocks only while it has the version of the current height. So install the new version when the
    height is reached, not before, and restart the daemon.

    Example: lepton --dir north network adopt 0.1.4 --from-height 250000
    """
    passed = (
        f"the motion has passed: from height {from_height} on, contracts are evaluated with CEL {cel_version}. At that "
        f"height each operator stops the daemon, installs cel-expr-python {cel_version} and starts the daemon again; "
        "until then the member does not vote"
    )
    _vote(
        context,
        lambda member: member.network.adopt(cel_version, from_height=from_height),
        as_json=json,
        passed=passed,
    )


def upgrade(context: typer.Context, json: Json = False) -> None:
    """Vote to upgrade the ledger to the latest protocol version that this Lepton supports.

    The new contract rules apply once more than two thirds of the members have voted. An upgrade cannot be undone.

    Example: lepton --dir north network upgrade
    """
    passed = f"The motion has passed: the network now uses protocol version {protocol.LATEST}."
    _vote(context, lambda member: member.network.upgrade(), as_json=json, passed=passed)


def support(context: typer.Context, motion: MotionId, json: Json = False) -> None:
    """Vote for a motion of another member. Read it first: `lepton network motions --json`.

    Example: lepton --dir east network support 4f0c
    """
    _vote(context, lambda member: member.network.support(motion), as_json=json)


def withdraw(context: typer.Context, motion: MotionId, json: Json = False) -> None:
    """Withdraw this member's vote for a motion that has not passed yet.

    Example: lepton --dir east network withdraw 4f0c
    """
    publish(context.obj, lambda member: member.network.withdraw(motion), json=json)


def leave(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask.")] = False,
    json: Json = False,
) -> None:
    """Leave the network. To come back, this organisation must be admitted by its members again.

    Example: lepton --dir south network leave --yes
    """
    publish(context.obj, lambda member: member.network.leave(), yes=yes, json=json)


def members(context: typer.Context, json: Json = False) -> None:
    """List the network's members and their keys, open motions, changes that come into force soon, and proven faults.

    Example: lepton --dir north network members
    """
    found = ask(context.obj, lambda member: member.network.members())
    if json:
        print_json(found)
        return
    rows = [
        (m["org"], m["state"], m["since"], m["node_key"][:16], m["tls_until"] + (" OVER" if m["tls_over"] else ""))
        for m in found["members"]
    ]
    title = f"members at height {found['height']}, quorum {found['quorum']}"
    print_table(title, ["organisation", "state", "since height", "node key", "TLS term"], rows)
    _print_motions(found)
    if found["waiting"]:
        changes = [(w["org"], w["change"], w["accepted"]) for w in found["waiting"]]
        print_table("accepted, not in force yet", ["organisation", "change", "accepted at height"], changes)
    if found["faults"]:
        faults = [
            (f["org"], f"two {f['signed_twice']}s", f"{f['height']} / {f['round']}", f["reporter"], f["time"])
            for f in found["faults"]
        ]
        columns = ["organisation", "signed", "height / round", "shown by", "when"]
        print_table("members that signed two different messages", columns, faults)


def motions(context: typer.Context, json: Json = False) -> None:
    """List the open motions, who supports them, and how many votes they need.

    Example: lepton --dir north network motions
    """
    found = ask(context.obj, lambda member: member.network.members())
    if json:
        print_json(found["motions"])
    elif found["motions"]:
        _print_motions(found)
    else:
        console.print("no motion is open")


def _print_motions(found: Membership) -> None:
    rows = [
        (
            m["id"][:12],
            _what(m),
            f"{m['counted']} of {m['needed']}",
            ", ".join(m["supporters"]),
            m["until"] + (" RUN OUT" if m["run_out"] else ""),
        )
        for m in found["motions"]
    ]
    if rows:
        print_table("open motions", ["motion", "what", "votes", "supporters", "until"], rows)


def _what(motion: Motion) -> str:
    """A motion in a few words, with the key: anybody can make a card with another organisation's name."""
    about = motion["about"]
    if "protocol" in about:
        return f"upgrade to protocol version {about['protocol']}"
    key = about["card"]["organisation_key"] if "card" in about else about.get("key")
    return f"{motion['kind']} {motion['org'] or about['cel_version']}" + ("" if key is None else f", key {key[:16]}")


def _vote(
    context: typer.Context, vote: Callable[[Member], Awaitable[Vote]], *, as_json: bool, passed: str = PASSED
) -> None:
    """Vote for a motion, and say what came of it."""
    found = ask(context.obj, vote, json=as_json)
    report(found.outcome, as_json=as_json)
    if as_json:
        return
    if found.motion is None:
        console.print(passed, soft_wrap=True)
    else:
        counted, needed, id_ = found.motion["counted"], found.motion["needed"], found.motion["id"]
        console.print(f"{counted} of {needed} votes; to agree, others run: lepton network support {id_[:12]}")
