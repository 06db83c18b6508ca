"""`lepton network found`, `sign`, `install` and `show`: found a network and install its genesis file."""

import dataclasses
from pathlib import Path
from typing import Annotated

import typer

from node.app.common.versions import installed_cel_version
from node.app.folder.creation import draft_network, install_network, keep_peers, sign_network
from node.app.folder.settings import Folder
from node.base.types import Parameters, chain_id
from node.cli import join, membership
from node.cli.common import (
    INTEGER_MAX,
    CommandError,
    Json,
    ask,
    console,
    legible,
    print_json,
    print_table,
    prompt_passphrase,
)
from node.edge.storage import GenesisDraft, read_genesis_draft, readable_card

commands = typer.Typer(no_args_is_help=True, help="Found or join a network, and vote on who belongs to it.")
membership.add_to(commands)
join.add_to(commands)

GenesisFile = Annotated[Path, typer.Argument(help="The genesis file that goes from founder to founder.")]


@commands.command()
def found(
    context: typer.Context,
    name: Annotated[str, typer.Option(help="The network's name.")],
    cards: Annotated[
        list[Path] | None,
        typer.Argument(help="The card files of all founders, including your own. Default: found it alone."),
    ] = None,
    out: Annotated[Path | None, typer.Option(help="With several founders, the genesis file to write.")] = None,
    round_timeout_ms: Annotated[
        int,
        typer.Option(min=50, max=INTEGER_MAX, help="How long to wait for a block before the next member proposes one."),
    ] = Parameters().round_timeout_ms,
    heartbeat_ms: Annotated[
        int, typer.Option(min=1_000, max=INTEGER_MAX, help="How often an idle network makes an empty block.")
    ] = Parameters().heartbeat_ms,
) -> None:
    """Found a network: alone, and then invite others, or together, with a genesis file that all founders sign.

    Example: lepton --dir north network found --name trio

    Example: lepton --dir north network found --name trio north/card.json east.json west.json --out trio.json
    """
    parameters = Parameters(
        round_timeout_ms=round_timeout_ms, heartbeat_ms=heartbeat_ms, cel_version=installed_cel_version()
    )
    if not cards:
        if out is not None:
            raise CommandError("--out is for several founders: name the card files of all of them")
        chain = ask(context.obj, lambda member: member.network.found(name, parameters=parameters))
        console.print(f"network {name}, chain {chain.hex()}: this organisation is its only member", soft_wrap=True)
        console.print(f"Start the daemon: lepton --dir {context.obj.dir} run   Then: lepton network invite")
        return
    if out is None:
        raise CommandError("name the genesis file that goes from founder to founder: --out FILE")
    draft_network(name, cards, out, parameters)
    try:
        signed = sign_network(context.obj.dir, out, prompt_passphrase)
    except BaseException:
        # Otherwise the same command, repeated with the right passphrase, would refuse to overwrite the file.
        out.unlink()
        raise
    _report(signed, out)


@commands.command()
def sign(context: typer.Context, genesis: GenesisFile) -> None:
    """Sign a genesis file as a founder. Read it first: `lepton network show FILE`.

    Example: lepton --dir east network sign trio.json
    """
    _report(sign_network(context.obj.dir, genesis, prompt_passphrase), genesis)


@commands.command()
def install(
    context: typer.Context,
    genesis: GenesisFile,
    peer: Annotated[
        list[Path] | None, typer.Option(help="A newer card of a member whose address changed; may be repeated.")
    ] = None,
) -> None:
    """Copy the genesis file that all founders signed into this member's folder, as a founder or to join later.

    Example: lepton --dir north network install trio.json --peer east-2.json
    """
    root: Path = context.obj.dir
    keep_peers(root, peer or [])
    if peer and Folder(root).genesis.exists():
        console.print(f"{len(peer)} cards were stored; the daemon of {root} uses them after its next start")
        return
    installed, chain, founder = install_network(root, genesis)
    # Strangers may have chosen the name, hence `legible`.
    name = legible(installed.body.name, lines=False)
    console.print(f"network {name}, chain {chain.hex()}, {len(installed.body.cards)} founders", markup=False)
    if not founder:
        console.print("This organisation is not a founder: its daemon waits until the members admit its card.")
    if not Folder(root).votes.exists():
        console.print(
            "This folder has no vote log, so these keys may have signed votes that nobody remembers. The daemon will "
            "not vote until the chain is past every height at which they may have voted.",
            soft_wrap=True,
        )
    console.print(f"Start the daemon: lepton --dir {context.obj.dir} run")


@commands.command()
def show(genesis: GenesisFile, json: Json = False) -> None:
    """Show the contents of a genesis file and who has signed it.

    Example: lepton network show trio.json
    """
    draft = read_genesis_draft(genesis)
    chain = chain_id(draft.body).hex()
    members = [{**readable_card(card), "signed": card.body.org in draft.signatures} for card in draft.body.cards]
    parameters = dataclasses.asdict(draft.body.parameters)
    if json:
        shown = {"name": draft.body.name, "chain": chain, "time_ms": draft.body.time_ms}
        print_json({**shown, "parameters": parameters, "members": members})
        return
    rows = [
        (m["org"], m["organisation_key"], ", ".join(m["addresses"]), "yes" if m["signed"] else "no") for m in members
    ]
    print_table(f"{draft.body.name}, chain {chain}", ["founder", "organisation key", "addresses", "signed"], rows)
    # Mark unusual values: whoever drafted the file chose them, and some harm. If motions lasted only a moment, for
    # example, no member could ever be removed.
    usual = dataclasses.asdict(Parameters())
    marked = [
        (name, value, "" if value == usual[name] else f"usual: {usual[name]}") for name, value in parameters.items()
    ]
    print_table("parameters, which can never change", ["parameter", "value", ""], marked)


def _report(draft: GenesisDraft, path: Path) -> None:
    if draft.missing:
        console.print(f"signed; signatures still missing: {', '.join(draft.missing)}. Pass {path} on to them.")
    else:
        console.print(f"signed by all {len(draft.signatures)} founders. Each runs: lepton network install {path}")
