"""`lepton keys`: show and renew a member's keys, and publish its new card."""

import enum
import json
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote
from typing import Annotated

import typer

from node.api import Outcome
from node.app.admin.key_rotation import NextCard
from node.app.folder.creation import TLS_DAYS, member_passphrase
from node.app.folder.settings import Settings, read_settings
from node.cli.common import (
    CommandError,
    Json,
    ask,
    console,
    print_json,
    print_table,
    prompt_new_passphrase,
    prompt_old_passphrase,
    prompt_passphrase,
    publish,
    report,
)
from node.cli.join import hand_card
from node.edge.storage import change_passphrase, read_card, read_passphrase

commands = typer.Typer(
    no_args_is_help=True, help="Show and renew this member's keys, addresses and passphrase while the daemon runs."
)

CardOut = Annotated[
    Path | None,
    typer.Option("--card-out", help="Write the new card to this file for another member to publish; submit nothing."),
]


class KeyKind(enum.Enum):
    """The kinds of keys of a member."""

    NODE = "node"
    TLS = "tls"
    DATA = "data"
    ORGANISATION = "organisation"


@commands.command()
def show(context: typer.Context, json: Json = False) -> None:
    """Show this member's keys: which are on the ledger, and which the daemon has opened.

    Example: lepton --dir north keys show
    """
    found = ask(context.obj, lambda member: member.keys.show())
    if json:
        print_json(found)
        return
    print_table(
        f"keys of {read_settings(context.obj.dir).org}, card {found['card']}",
        ["key", "public half", "state", "held"],
        [(row["key"], row["public"], row["state"], "yes" if row["held"] else "no") for row in found["keys"]],
    )
    until = datetime.fromtimestamp(found["tls_until_ms"] / 1_000, UTC)
    console.print(f"The TLS certificate may be used until {until:%Y-%m-%d %H:%M} UTC, by block time.")
    for warning in found["notes"]:
        console.print(f"Note: {warning}")


@commands.command()
def rotate(
    context: typer.Context,
    keys: Annotated[list[KeyKind], typer.Argument(help="Which key to renew, or which ones together.")],
    tls_days: Annotated[
        int, typer.Option(min=1, max=3_650, help="How many days a new TLS certificate is valid.")
    ] = TLS_DAYS,
    card_out: CardOut = None,
    json: Json = False,
) -> None:
    """Renew keys while the daemon runs. If the command is interrupted, give it again to finish the renewal.

    If several keys were revoked, name them all: members refuse a card that still contains a revoked key.

    Example: lepton --dir north keys rotate node tls --card-out renewed.json
    """
    kinds = [kind.value for kind in keys]
    renewed = ask(
        context.obj, lambda member: member.keys.rotate(kinds, tls_days=tls_days, card_out=card_out), json=json
    )
    _tell(renewed, card_out, as_json=json)


@commands.command(name="passphrase")
def renew_passphrase(
    context: typer.Context,
    passphrase_file: Annotated[
        Path | None, typer.Option(help="A file with the new passphrase, readable by you alone. Default: ask.")
    ] = None,
) -> None:
    """Change the passphrase of this member's key files. If the command is interrupted, give it again to finish.

    The old passphrase is read from where the daemon reads it, or asked for. The keys themselves do not change: if
    somebody may have copied the files and learnt the old passphrase, renew the keys as well (lepton keys rotate).

    Example: lepton --dir north keys passphrase --passphrase-file new-passphrase
    """
    root: Path = context.obj.dir
    settings = read_settings(root)
    old = member_passphrase(root, settings, prompt_passphrase)
    new = prompt_new_passphrase() if passphrase_file is None else read_passphrase(passphrase_file, None)
    is_replaced = old == new
    if is_replaced:
        # The file that the daemon reads already contains the new passphrase.
        old = prompt_old_passphrase()
    count = change_passphrase(root, old, new)
    console.print(f"{count} key files in {root} were encrypted with the new passphrase, and can be opened with it.")
    console.print("A running daemon is not affected. At its next start it needs the new passphrase.")
    if not is_replaced:
        console.print(_where_the_old_one_stands(root, settings, passphrase_file), soft_wrap=True, markup=False)
    console.print("Copies of the key files, as in backups, still need the old passphrase: keep it for them.")


def _where_the_old_one_stands(root: Path, settings: Settings, new_file: Path | None) -> str:
    """What to do so that the daemon finds the new passphrase when it starts."""
    if settings.passphrase_file is not None:
        old_file = root / settings.passphrase_file
        how = "write the new one into it" if new_file is None else f"mv {quote(str(new_file))} {quote(str(old_file))}"
        return f"Before that, replace the old one in {old_file}, which node.toml names: {how}"
    if new_file is not None:
        return f"To read it from the file, set passphrase_file = {json.dumps(str(new_file.absolute()))} in node.toml"
    return "If the daemon gets it from a systemd credential, renew that before: systemd-creds encrypt"


@commands.command()
def address(
    context: typer.Context,
    addresses: Annotated[list[str], typer.Argument(help="host:port at which others reach this member, best first.")],
    card_out: CardOut = None,
    json: Json = False,
) -> None:
    """Publish new addresses at which other members reach this one.

    Example: lepton --dir north keys address north.example:7400 203.0.113.7:7400
    """
    renewed = ask(context.obj, lambda member: member.keys.change_addresses(addresses, card_out=card_out), json=json)
    _tell(renewed, card_out, as_json=json)


@commands.command()
def take(context: typer.Context) -> None:
    """Have the running daemon open new key files in the member's folder.

    Example: lepton --dir north keys take
    """
    taken = ask(context.obj, lambda member: member.keys.take())
    console.print(f"opened: {', '.join(taken)}" if taken else "the daemon has already opened every key of this folder")


@commands.command()
def present(
    context: typer.Context,
    card: Annotated[Path, typer.Argument(help="The newer card of an organisation of this network.")],
    to: Annotated[
        str | None, typer.Option(help="Send it to another member: host:port, as join_listen in its node.toml.")
    ] = None,
    member: Annotated[Path | None, typer.Option(help="That member's card file, to recognise it by.")] = None,
    json: Json = False,
) -> None:
    """Publish the newer card of an organisation that can no longer connect with its old keys.

    Example: lepton --dir north keys present east-card.json
    """
    if (to is None) != (member is None):
        raise CommandError("--to and --member go together: give a member's address and its card file")
    if to is not None and member is not None:
        answer = hand_card(read_card(card), to, member)
        if json:
            print_json({"answer": answer})
        else:
            console.print(answer, markup=False)
        return
    publish(context.obj, lambda found: found.keys.present(card), json=json)


def _tell(renewed: Outcome | NextCard, card_out: Path | None, *, as_json: bool) -> None:
    """Say what came of a new card: it was published, or is in a file for another member to publish."""
    if isinstance(renewed, Outcome):
        report(renewed, as_json=as_json)
        return
    assert card_out is not None, "only a card that was written to a file is not published"
    if as_json:
        sequence = renewed.card.body.sequence
        print_json({"card": sequence, "file": str(card_out), "needs_motion": renewed.has_new_organisation_key})
        return
    console.print(f"card {renewed.card.body.sequence} is in {card_out}; give it to another member of the network")
    if renewed.has_new_organisation_key:
        console.print(
            f"It has a new organisation key, so the members must vote: lepton network replace {card_out.name}"
        )
    else:
        console.print(f"That member publishes it with: lepton keys present {card_out.name}")
        console.print(f"If this organisation is suspended, the members vote: lepton network admit {card_out.name}")
