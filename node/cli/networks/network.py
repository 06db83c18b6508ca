"""The `lepton network` group, and its commands that create, sign and install a genesis file."""

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import typer

from node.app.folder.creation import draft_network, install_network, keep_peers, sign_network
from node.app.folder.endpoints import endpoints_for
from node.app.folder.settings import Folder
from node.app.text.fault_tolerance import FAULT_TOLERANT_MEMBERS_MIN, FOURTH_MEMBER, no_tolerance
from node.app.text.units import counted
from node.app.text.versions import installed_cel_version
from node.base.messages import Message
from node.base.types import Parameters, chain_id, predecessor_of
from node.cli.basics import (
    INTEGER_MAX,
    CommandError,
    Json,
    print_json,
    print_note,
    print_table,
    print_text,
    sanitize,
    suggest,
)
from node.cli.common import call_member, prompt_passphrase
from node.cli.networks import join, membership, refound
from node.cli.networks.newcomer import (
    Address,
    JoinListen,
    Listen,
    Newcomer,
    Org,
    PassphraseFile,
    Run,
    ask,
    ask_for_address,
)
from node.edge.storage import GenesisDraft, read_genesis_draft, readable_card
from node.edge.storage.genesis import readable_predecessor

commands = typer.Typer(no_args_is_help=True, help="Found or join a network, and vote on its membership.")

GenesisFile = Annotated[Path, typer.Argument(help="The network's genesis file.")]


def found(
    context: typer.Context,
    name: Annotated[str | None, typer.Option(help="The network's name.")] = None,
    cards: Annotated[
        list[Path] | None,
        typer.Argument(help="For a joint founding, the card files of all founders, including your own."),
    ] = None,
    out: Annotated[Path | None, typer.Option(help="For a joint founding, the genesis file to write.")] = None,
    round_timeout_ms: Annotated[
        int,
        typer.Option(min=50, max=INTEGER_MAX, help="How long to wait for a block before changing the proposer."),
    ] = Parameters().round_timeout_ms,
    heartbeat_ms: Annotated[
        int, typer.Option(min=1_000, max=INTEGER_MAX, help="The interval between empty blocks when idle.")
    ] = Parameters().heartbeat_ms,
    run: Run = False,
    org: Org = None,
    address: Address = None,
    listen: Listen = None,
    join_listen: JoinListen = None,
    passphrase_file: PassphraseFile = None,
) -> None:
    """Found a new network.

    If the folder has no member yet, this creates one, and asks for what the options leave out. By default you are the
    network's only member, and you add others with `lepton network invite`. To found it jointly, list every founder's
    card. That writes a genesis file for all of them to sign and install.

    Example: lepton network found --name trio --org north --address north.example --run

    Example: lepton network found --name duo north.json east.json --out duo.json
    """
    parameters = Parameters(
        round_timeout_ms=round_timeout_ms, heartbeat_ms=heartbeat_ms, cel_version=installed_cel_version()
    )
    name = ask("The network's name", "--name") if name is None else name
    newcomer = Newcomer(context.obj.dir, org, join_listen, passphrase_file)
    if cards:
        if run or any((org, address, listen, join_listen, passphrase_file)):
            raise CommandError(
                Message.of(
                    "for a joint founding, each founder first creates its member and card with {lepton init elsewhere}"
                )
            )
        _found_jointly(context, name, cards, out, parameters)
        return
    if out is not None:
        raise CommandError("--out is only for a joint founding: list the card files of all founders, or omit it")
    if Folder(newcomer.root).genesis.exists():
        # Before any option changes the member.
        raise CommandError(
            Message.of(
                "{root} already belongs to a network; use another folder for another network. To start its daemon, "
                "run: {lepton run}",
                root=newcomer.root,
            )
        )
    newcomer.ask_for_name()
    if not (newcomer.exists or address or listen):
        address = ask_for_address("for a rehearsal on this machine")
    newcomer.prepare(endpoints_for(address or (), listen, outbound_only=False))
    chain = call_member(
        context.obj, lambda member: member.network.found(name, parameters=parameters), passphrase=newcomer.passphrase
    )
    print_text(f"Founded network {name}, chain {chain.hex()}.")
    if run:
        print_text(f"To invite others, run in another terminal: {suggest('network invite')}")
    else:
        print_text(f"Start the daemon: {suggest('run')}")
        print_text(f"Then invite others: {suggest('network invite')}")
    _warn_if_fragile(1)
    if run:
        newcomer.run_daemon()


def _found_jointly(
    context: typer.Context, name: str, cards: list[Path], out: Path | None, parameters: Parameters
) -> None:
    if out is None:
        raise CommandError("a joint founding needs --out FILE, the genesis file for the founders to sign")
    draft_network(name, cards, out, parameters)
    try:
        signed = sign_network(context.obj.dir, out, prompt_passphrase)
    except BaseException:
        # Otherwise a retry with the right passphrase would refuse to overwrite the file.
        out.unlink()
        raise
    _print_signatures(signed, out)
    _warn_if_fragile(len(cards))


def sign(context: typer.Context, genesis: GenesisFile) -> None:
    """Sign a genesis file as a founder.

    Review it first with `lepton network show FILE`.

    Example: lepton network sign trio.json
    """
    _print_signatures(sign_network(context.obj.dir, genesis, prompt_passphrase), genesis)


def install(
    context: typer.Context,
    genesis: GenesisFile,
    peer: Annotated[
        list[Path] | None, typer.Option(help="The current card of a member whose address has changed. Repeatable.")
    ] = None,
) -> None:
    """Install a signed genesis file in this member's folder.

    Each founder does this once all have signed. So does an organisation that joins later without an invite.

    Example: lepton network install trio.json --peer east-2.json
    """
    root: Path = context.obj.dir
    keep_peers(root, peer or [])
    if peer and Folder(root).genesis.exists():
        print_text(f"Stored {counted(len(peer), 'peer card')} in {root}. Restart the daemon to apply the change.")
        return
    installed, chain, founder = install_network(root, genesis)
    # The name comes from an untrusted file.
    name = sanitize(installed.body.name, keep_newlines=False)
    print_text(f"Installed network {name}, chain {chain.hex()} ({counted(len(installed.body.cards), 'founder')}).")
    if not founder:
        print_text("This organisation is not a founder, so its daemon will wait until the members admit it.")
    if not Folder(root).votes.exists():
        print_text(
            "This folder has no vote log. To avoid conflicting votes, the daemon will not vote until the chain has "
            "passed every height at which these keys may have voted.",
        )
    print_text(f"Start the daemon: {suggest('run')}")


def show(genesis: GenesisFile, json: Json = False) -> None:
    """Show a genesis file and who has signed it.

    Example: lepton network show trio.json
    """
    draft = read_genesis_draft(genesis)
    chain = chain_id(draft.body).hex()
    members = [{**readable_card(card), "signed": card.body.org in draft.signatures} for card in draft.body.cards]
    parameters, predecessor = dataclasses.asdict(draft.body.parameters), predecessor_of(draft.body)
    if json:
        summary = {"name": draft.body.name, "chain": chain, "time_ms": draft.body.time_ms}
        continues = {} if predecessor is None else {"continues": readable_predecessor(predecessor)}
        print_json({**summary, **continues, "parameters": parameters, "members": members})
        return
    rows = [
        (m["org"], m["organisation_key"], ", ".join(m["addresses"]), "yes" if m["signed"] else "no") for m in members
    ]
    print_table(f"{draft.body.name}, chain {chain}", ["founder", "organisation key", "addresses", "signed"], rows)
    if predecessor is not None:
        print_text(f"Refounded from chain {predecessor.chain.hex()}, after its block {predecessor.height}.")
    # Flag non-default values, because the file's author could choose harmful ones. For example, if motions expired
    # immediately, no member could ever be removed.
    defaults = dataclasses.asdict(Parameters())
    parameter_rows = [
        (name, value, "" if value == defaults[name] else f"default: {defaults[name]}")
        for name, value in parameters.items()
    ]
    print_table("Parameters (permanent)", ["parameter", "value", ""], parameter_rows)


def _warn_if_fragile(members: int) -> None:
    if members < FAULT_TOLERANT_MEMBERS_MIN:
        print_note(f"Warning: {no_tolerance(members)}. To prevent that, {FOURTH_MEMBER}")


def _print_signatures(draft: GenesisDraft, path: Path) -> None:
    if draft.missing:
        print_text(f"Signed {path}. Waiting for: {', '.join(draft.missing)}.")
        print_text(
            Message.of("Pass the file on. The next founder runs: {lepton network sign elsewhere} {path}", path=path)
        )
    else:
        print_text(f"Signed {path}. All founders have signed.")
        print_text(Message.of("Each founder now runs: {lepton network install elsewhere} {path}", path=path))


_PANELS: dict[str, tuple[Callable[..., None], ...]] = {
    "Found or join": (found, join.invite, join.join, join.discover),
    "Inspect": (membership.members, join.applicants, membership.motions),
    "Change the membership": (
        membership.admit,
        membership.support,
        membership.withdraw,
        membership.suspend,
        membership.remove,
        membership.leave,
    ),
    "Tell the others": (membership.contact,),
    "Lost or stolen keys": (membership.revoke, membership.replace),
    "Recover from a lost quorum": (refound.refound,),
    "Upgrade": (membership.upgrade, membership.adopt),
    "Set up without an invite": (show, sign, install, membership.apply),
}
for _panel, _commands in _PANELS.items():
    for _command in _commands:
        commands.command(rich_help_panel=_panel)(_command)
