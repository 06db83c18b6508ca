"""`lepton resource offer | list | lease | renew | release | usage | top`: lend machines to others, and use theirs."""

from pathlib import Path
from typing import Annotated

import typer

from node.api.shapes import Amount, Offer
from node.app.common.units import counted, format_duration, format_mb
from node.app.folder.settings import read_settings
from node.cli.common import CommandError, Json, ask, console, print_json, print_table, publish
from node.cli.top import top

commands = typer.Typer(no_args_is_help=True, help="Lend machines to other members, and use theirs.")
commands.command()(top)

LeaseId = Annotated[str, typer.Argument(help="The lease's id, or its first digits.")]
Time = Annotated[str, typer.Option("--for", help="For how long, as 90min or 2h.")]

BAR_CHARACTERS = 30


@commands.command()
def offer(
    context: typer.Context,
    file: Annotated[Path | None, typer.Argument(help="What you lend, in TOML.")] = None,
    end: Annotated[
        bool, typer.Option("--end", help="Lend nothing any more; what is lent stays until it ends.")
    ] = False,
    json: Json = False,
) -> None:
    """Lend a part of your machines: to whoever leases it, and to all members' tasks while nobody does.

    All members see the offer, for ever. A new one replaces the one before.

    Example: lepton --dir cleveland resource offer offer.toml

    Example: lepton --dir cleveland resource offer --end
    """
    if (file is None) != end:
        raise CommandError("name the file with the offer, or say --end")
    publish(context.obj, lambda member: member.resources.offer(file), json=json)


@commands.command(name="list")
def list_offers(context: typer.Context, json: Json = False) -> None:
    """What members lend and how much of it is free, what is lent, and which applications wait and why.

    Example: lepton --dir cleveland resource list
    """
    found = ask(context.obj, lambda member: member.resources.get())
    if json:
        print_json(found)
        return
    own = read_settings(context.obj.dir).org
    rows = [
        (
            one["org"],
            _words(one["free"]),
            _words(one["most"]),
            ", ".join(one["orgs"]) or "all",
            "your own" if one["org"] == own else _availability(one),
        )
        for one in found["offers"]
    ]
    print_table("offers", ["member", "free now", "the most for one lease", "for", "can you lease it now"], rows)
    if found["leases"]:
        rows = [
            (one["id"][:12], one["holder"], one["provider"] or "", _words(one), one["until"]) for one in found["leases"]
        ]
        print_table("leases", ["lease", "holder", "provider", "what", "until"], rows)
    for one in found["waiting"]:
        whys = "; ".join(f"{org} {why or 'has room and will answer'}" for org, why in one["why_not"].items())
        console.print(f"{one['id'][:12]} waits for {_words(one)}: {whys or 'nobody lends anything'}", markup=False)


@commands.command()
def lease(
    context: typer.Context,
    length: Time,
    cpu: Annotated[int, typer.Option(min=0, max=100_000, help="Cores. Default: one for each GPU.")] = 0,
    gpu: Annotated[int, typer.Option(min=0, max=100_000, help="GPUs.")] = 0,
    memory: Annotated[str, typer.Option(help="As 16GB. Default: 1GB for each core.")] = "",
    storage: Annotated[str, typer.Option(help="For copies of your data sets, as 100GB.")] = "0MB",
    wait: Annotated[str, typer.Option(help="Wait for so long until somebody has room.")] = "",
    json: Json = False,
) -> None:
    """Lease a part of another member's machines. Your tasks use it by themselves.

    Example: lepton --dir cleveland resource lease --cpu 4 --memory 16GB --for 2h
    """
    found = ask(
        context.obj,
        lambda member: member.resources.lease(length, cpu=cpu, gpu=gpu, memory=memory, storage=storage, wait=wait),
        json=json,
    )
    if json:
        print_json(found)
        return
    console.print(
        f"{found['provider']} lends you {_words(found)} until {found['until']}: lease {found['id']}", soft_wrap=True
    )


@commands.command()
def renew(context: typer.Context, lease: LeaseId, length: Time, json: Json = False) -> None:
    """Keep a lease for so long from now.

    Example: lepton --dir cleveland resource renew 3f9a --for 2h
    """
    publish(context.obj, lambda member: member.resources.renew(lease, length), json=json)


@commands.command()
def release(
    context: typer.Context,
    lease: LeaseId,
    why: Annotated[str, typer.Option(help="The reason, for all members.")] = "",
    json: Json = False,
) -> None:
    """Give a lease back, or take back what you lent.

    Example: lepton --dir cleveland resource release 3f9a
    """
    publish(context.obj, lambda member: member.resources.release(lease, why), json=json)


@commands.command()
def usage(context: typer.Context, json: Json = False) -> None:
    """Who gave and used how much. Who gave more than it used is served first; what is long ago counts less.

    Example: lepton --dir cleveland resource usage
    """
    found = ask(context.obj, lambda member: member.resources.get())["accounts"]
    if json:
        print_json(found)
        return
    most = max((max(one["gave"], one["used"]) for one in found.values()), default=0) or 1
    rows = [
        (org if name == "gave" else "", name, format_duration(one[name]), "█" * -(-BAR_CHARACTERS * one[name] // most))
        for org, one in sorted(found.items(), key=lambda pair: -pair[1]["balance"])
        for name in ("gave", "used")
    ]
    print_table("time of one core; who is served first stands first", ["member", "", "", ""], rows)


def _availability(offer: Offer) -> str:
    if offer["why_not"]:
        return f"no: it {offer['why_not']}"
    return "stale: there is no link to it" if offer["stale"] else "yes"


def _words(amount: Amount) -> str:
    parts = [
        amount["cpu"] and counted(amount["cpu"], "core"),
        amount["memory_mb"] and f"{format_mb(amount['memory_mb'])} memory",
        amount["gpu"] and counted(amount["gpu"], "GPU"),
        amount["storage_mb"] and f"{format_mb(amount['storage_mb'])} storage",
    ]
    return ", ".join(part for part in parts if part) or "nothing"
