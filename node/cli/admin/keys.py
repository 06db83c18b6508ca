"""`lepton keys`: show and rotate a member's keys, and publish its new card (public keys and addresses)."""

import enum
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote
from typing import Annotated

import typer

from node.api import Outcome
from node.api.keys import AWAITS_BACKUP, CARD_NUMBER_MAX
from node.app.admin.key_rotation import NextCard
from node.app.daemon.joining.invites import code_of
from node.app.folder.certificate_term import TLS_DAYS
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder, Settings, read_settings
from node.app.text.units import counted
from node.base.messages import Message
from node.base.toml_text import setting
from node.cli.basics import CommandError, Json, print_json, print_note, print_table, print_text
from node.cli.common import (
    call_member,
    prompt_new_passphrase,
    prompt_old_passphrase,
    prompt_passphrase,
    publish,
    report,
)
from node.cli.networks.join import send_card
from node.edge.storage import change_passphrase, read_card, read_passphrase, readable_card

commands = typer.Typer(no_args_is_help=True, help="Manage this member's keys, addresses and passphrase.")

CardOut = Annotated[
    Path | None,
    typer.Option("--card-out", help="Don't publish the new card; write it to this file for another member to publish."),
]


class KeyKind(enum.Enum):
    """A member's four keys."""

    NODE = "node"
    TLS = "tls"
    DATA = "data"
    ORGANISATION = "organisation"


@commands.command()
def show(context: typer.Context, json: Json = False) -> None:
    """Show which keys are on the ledger and loaded in the daemon.

    Example: lepton keys show
    """
    keys = call_member(context.obj, lambda member: member.keys.show())
    if json:
        print_json(keys)
        return
    print_table(
        f"Keys of {read_settings(context.obj.dir).org}, card {keys['card']}",
        ["key", "public key", "state", "loaded"],
        [(row["key"], row["public"], row["state"], "yes" if row["held"] else "no") for row in keys["keys"]],
    )
    until = datetime.fromtimestamp(keys["tls_until_ms"] / 1_000, UTC)
    print_text(f"The TLS certificate expires on {until:%Y-%m-%d at %H:%M} UTC (block time).")
    for warning in keys["notes"]:
        print_text(f"Note: {warning}")


@commands.command()
def rotate(
    context: typer.Context,
    keys: Annotated[list[KeyKind], typer.Argument(help="The keys to rotate.")],
    tls_days: Annotated[
        int, typer.Option(min=1, max=3_650, help="A new TLS certificate's lifetime in days.")
    ] = TLS_DAYS,
    card_out: CardOut = None,
    now: Annotated[
        bool,
        typer.Option("--now", help="Don't wait for a backup, as after a theft. Discards stored keys of these kinds."),
    ] = False,
    json: Json = False,
) -> None:
    """Rotate keys without restarting the daemon.

    In a network of three members or fewer, losing the new keys would stop the ledger. There, this command only stores
    them: back up the member's folder, then run `lepton keys activate`.

    If the command is interrupted, run it again to finish. If several keys were revoked, rotate them together: a card
    that still contains a revoked key is rejected.

    Example: lepton keys rotate node tls --card-out renewed.json
    """
    kinds = [kind.value for kind in keys]
    renewed = call_member(
        context.obj, lambda member: member.keys.rotate(kinds, tls_days=tls_days, card_out=card_out, now=now), json=json
    )
    done = f"Rotated the {', '.join(kinds)} {'key' if len(kinds) == 1 else 'keys'} and published the new card."
    if isinstance(renewed, Outcome) and renewed.code == AWAITS_BACKUP:
        done = "Nothing was published. If a key was stolen, don't wait: repeat this command with --now."
    elif card_out is not None:
        print_note(f"Back up {context.obj.dir} before you send the card: earlier backups lack the new keys.")
    _print_new_card(renewed, card_out, as_json=json, done=done)


@commands.command()
def activate(context: typer.Context, json: Json = False) -> None:
    """Publish the keys that a rotation has stored.

    Back up the member's folder first. See docs/members.md#rotate-your-keys.

    Example: lepton keys activate
    """
    done = "Published the new card. Only backups that were made after the keys were stored can restore this member."
    publish(context.obj, lambda member: member.keys.activate(), json=json, done=done)


@commands.command()
def reset(
    context: typer.Context,
    after_card: Annotated[
        int,
        typer.Option(
            min=1,
            max=CARD_NUMBER_MAX,
            help="Your card's number on the ledger, from a member's `lepton network members`.",
        ),
    ],
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Replace all keys after a disk loss, keeping your name.

    Run it in a new folder, or in a restored one that lacks the current keys. The other members then vote for the new
    card.json. See docs/operations.md#replace-a-member-that-lost-its-keys.

    Example: lepton keys reset --after-card 1
    """
    card = call_member(context.obj, lambda member: member.keys.reset(after_card=after_card), yes=yes, json=json)
    file, code = Folder(context.obj.dir).card, code_of(card.body.organisation_key)
    if json:
        print_json({**readable_card(card), "file": str(file), "code": code})
        return
    print_text(f"Card {card.body.sequence} of {card.body.org} is in {file}. Back up the folder, and send the card.")
    print_text(f"Give the members your verification code, for example by phone: {code}")
    print_text(Message.of("They vote with: {lepton network replace elsewhere} card.json"))


@commands.command(name="passphrase")
def renew_passphrase(
    context: typer.Context,
    passphrase_file: Annotated[
        Path | None,
        typer.Option(help="Read the new passphrase from this file (mode 600) instead of prompting."),
    ] = None,
) -> None:
    """Change the passphrase of the key files.

    The old passphrase comes from the same source that the daemon uses, or from a prompt. If the command is interrupted,
    run it again to finish.

    The keys themselves do not change. If someone may have both the files and the old passphrase, also run `lepton keys
    rotate`.

    Example: lepton keys passphrase --passphrase-file new-passphrase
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
    print_text(f"Re-encrypted {counted(count, 'key file')} in {root} with the new passphrase.")
    print_text("A running daemon is not affected, but needs the new passphrase at its next start.")
    if not is_replaced:
        print_text(_passphrase_advice(root, settings, passphrase_file))
    print_text("Keep the old passphrase for existing backups of the key files.")


def _passphrase_advice(root: Path, settings: Settings, new_file: Path | None) -> str:
    """Explain how to make the new passphrase available to the daemon."""
    if settings.passphrase_file is not None:
        old_file = root / settings.passphrase_file
        how = (
            "write the new passphrase to it"
            if new_file is None
            else f"mv {quote(str(new_file))} {quote(str(old_file))}"
        )
        return f"Before restarting, update {old_file} (passphrase_file in node.toml): {how}"
    if new_file is not None:
        return f"To read it from the file, set {setting('passphrase_file', str(new_file.absolute()))} in node.toml"
    return "If the daemon reads it from a systemd credential, update that before restarting: systemd-creds encrypt"


@commands.command()
def address(
    context: typer.Context,
    addresses: Annotated[
        list[str], typer.Argument(help="Each host:port that peers can connect to, in order of preference.")
    ],
    card_out: CardOut = None,
    json: Json = False,
) -> None:
    """Publish new addresses for this member.

    Example: lepton keys address north.example:7400 203.0.113.7:7400
    """
    renewed = call_member(
        context.obj, lambda member: member.keys.change_addresses(addresses, card_out=card_out), json=json
    )
    _print_new_card(renewed, card_out, as_json=json, done=f"Peers now connect to {', '.join(addresses)}.")


@commands.command()
def take(context: typer.Context) -> None:
    """Load new key files into the running daemon.

    Example: lepton keys take
    """
    loaded = call_member(context.obj, lambda member: member.keys.take())
    print_text(f"Loaded {', '.join(loaded)}." if loaded else "The daemon has already loaded every key in this folder.")


@commands.command()
def present(
    context: typer.Context,
    card: Annotated[Path, typer.Argument(help="The member's new card file.")],
    to: Annotated[
        str | None, typer.Option(help="Send the card to a member at this host:port (its `join_listen` setting).")
    ] = None,
    member: Annotated[
        Path | None,
        typer.Option(
            help="The card file (public keys) of the member at --to, to verify its identity. Required with --to."
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Publish a new card on behalf of another member.

    A card lists a member's public keys and addresses. Use this when that member can no longer connect with its old
    keys.

    Example: lepton keys present east-card.json
    """
    if (to is None) != (member is None):
        raise CommandError("--to and --member must be used together: pass the recipient's address and its card file")
    if to is not None and member is not None:
        reply = send_card(context.obj.dir, read_card(card), to, member)
        if json:
            print_json({"answer": reply})
        else:
            print_text(reply)
        return
    publish(context.obj, lambda client: client.keys.present(card), json=json, done=f"Published the card in {card}.")


def _print_new_card(renewed: Outcome | NextCard, card_out: Path | None, *, as_json: bool, done: str) -> None:
    """Report a new card that was either published or written to `card_out` for another member to publish."""
    if isinstance(renewed, Outcome):
        report(renewed, as_json=as_json, done=done)
        return
    assert card_out is not None, "an unpublished card was written to a file"
    if as_json:
        sequence = renewed.card.body.sequence
        print_json({"card": sequence, "file": str(card_out), "needs_motion": renewed.has_new_organisation_key})
        return
    print_text(f"Wrote card {renewed.card.body.sequence} to {card_out}. Send it to another member.")
    if renewed.has_new_organisation_key:
        print_text(
            Message.of(
                "It has a new organisation key, so the members must vote: {lepton network replace elsewhere} {name}",
                name=card_out.name,
            )
        )
    else:
        print_text(
            Message.of("That member publishes it with: {lepton keys present elsewhere} {name}", name=card_out.name)
        )
    print_text(
        Message.of(
            "If you are suspended, the members must vote instead: {lepton network admit elsewhere} {name}",
            name=card_out.name,
        )
    )
    code = code_of(renewed.card.body.organisation_key)
    print_text(f"Before a vote, give the members your verification code, for example by phone: {code}")
