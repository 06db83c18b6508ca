"""`lepton resource`: offer and lease compute and storage."""

from pathlib import Path
from typing import Annotated

import typer

from node.api.shapes import Amount, Lease, Offer
from node.app.text.units import format_amount, format_duration, format_mb
from node.cli.basics import Accept, CommandError, Json, console, print_json, print_table, suggest
from node.cli.common import call_member, publish
from node.cli.compute.top import top

commands = typer.Typer(no_args_is_help=True, help="Offer compute and storage to other members, or lease theirs.")
commands.command()(top)

LeaseId = Annotated[str, typer.Argument(help="The lease id, or a prefix of it.")]
Duration = Annotated[str, typer.Option("--for", help="The duration, such as 90min or 2h.")]

BAR_CHARACTERS = 30


@commands.command()
def offer(
    context: typer.Context,
    file: Annotated[
        Path | None, typer.Argument(help="The offer file (TOML). See docs/reference/offer-file.md.")
    ] = None,
    end: Annotated[
        bool, typer.Option("--end", help="Withdraw your offer. Active leases run until they expire.")
    ] = False,
    bandwidth: Annotated[
        str, typer.Option(help="The limit for other members' inputs, results and replicas, such as 100Mbit.")
    ] = "",
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Offer compute and storage to other members.

    Members can lease the offered capacity. While it is not leased, it runs any member's tasks. The offer replaces your
    previous one and is recorded permanently on the ledger.

    Example: lepton resource offer offer.toml

    Example: lepton resource offer --end
    """
    if (file is None) != end:
        raise CommandError("specify either an offer file or --end")
    if end and bandwidth:
        raise CommandError("--bandwidth cannot be used with --end")
    done = (
        "Withdrew your offer. Active leases run until they expire."
        if end
        else f"Published your offer. To see all offers, run: {suggest('resource list')}"
    )
    publish(
        context.obj,
        lambda member: member.resources.offer(file, bandwidth=bandwidth, accept=accept or ()),
        json=json,
        done=done,
    )


@commands.command(name="list")
def list_offers(context: typer.Context, json: Json = False) -> None:
    """List offers, active leases and pending lease requests.

    For each lease that you hold, it shows the CPU and memory in use, as the provider reports them.

    Example: lepton resource list
    """
    resources = call_member(context.obj, lambda member: member.resources.get(measure=True))
    if json:
        print_json(resources)
        return
    own_org = call_member(context.obj, lambda member: member.status())["org"]
    rows = [
        (
            entry["org"],
            _format_amount(entry["free"], entry["bandwidth_mbit_s"]["free"]),
            _format_amount(entry["most"], entry["bandwidth_mbit_s"]["most"]),
            ", ".join(entry["orgs"]) or "all",
            "your offer" if entry["org"] == own_org else _availability(entry),
        )
        for entry in resources["offers"]
    ]
    print_table("offers", ["member", "free", "maximum per lease", "open to", "available to you"], rows)
    for limited in resources["offers"]:
        if (per_member := limited.get("per_member")) is not None:
            limit = _format_amount(per_member, 0)
            console.print(f"{limited['org']} leases at most {limit} to one member.", markup=False)
    if resources["leases"]:
        leases = [
            (
                entry["id"][:12],
                entry["holder"],
                entry["provider"] or "",
                _format_lease(entry),
                _format_load(entry) if entry["holder"] == own_org else "",
                entry["until"],
            )
            for entry in resources["leases"]
        ]
        print_table("leases", ["lease", "holder", "provider", "resources", "in use", "expires"], leases)
    for entry in resources["waiting"]:
        reasons = "; ".join(
            f"{org} {why or 'has capacity and has not responded yet'}" for org, why in entry["why_not"].items()
        )
        console.print(
            f"Request {entry['id'][:12]} is waiting for {_format_lease(entry)}: {reasons or 'there are no offers'}",
            markup=False,
        )


@commands.command()
def lease(
    context: typer.Context,
    length: Duration,
    cpu: Annotated[int, typer.Option(min=0, max=100_000, help="Number of CPU cores. Default: one per GPU.")] = 0,
    gpu: Annotated[int, typer.Option(min=0, max=100_000, help="Number of GPUs.")] = 0,
    memory: Annotated[str, typer.Option(help="Memory, such as 16GB. Default: 1GB per core.")] = "",
    storage: Annotated[str, typer.Option(help="Storage for replicas of your data sets, such as 100GB.")] = "0MB",
    bandwidth: Annotated[
        str, typer.Option(help="Bandwidth to reserve, such as 100Mbit. Default: share what no lease reserves.")
    ] = "",
    wait: Annotated[str, typer.Option(help="How long to wait for free capacity, such as 10min.")] = "",
    json: Json = False,
) -> None:
    """Lease compute or storage from another member.

    Your tasks use the lease automatically.

    Example: lepton resource lease --cpu 4 --memory 16GB --for 2h
    """
    granted = call_member(
        context.obj,
        lambda member: member.resources.lease(
            length, cpu=cpu, gpu=gpu, memory=memory, storage=storage, bandwidth=bandwidth, wait=wait
        ),
        json=json,
    )
    if json:
        print_json(granted)
        return
    console.print(
        f"Leased {_format_lease(granted)} from {granted['provider']} until {granted['until']}: lease {granted['id']}",
        soft_wrap=True,
    )


@commands.command()
def renew(context: typer.Context, lease: LeaseId, length: Duration, json: Json = False) -> None:
    """Renew a lease for the given duration, counted from now.

    Example: lepton resource renew 3f9a --for 2h
    """
    publish(
        context.obj,
        lambda member: member.resources.renew(lease, length),
        json=json,
        done=f"Renewed lease {lease[:12]} for {length}.",
    )


@commands.command()
def release(
    context: typer.Context,
    lease: LeaseId,
    why: Annotated[
        str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")
    ] = "",
    json: Json = False,
) -> None:
    """End a lease, as its holder or its provider, or withdraw a waiting request.

    Example: lepton resource release 3f9a
    """
    waiting = call_member(context.obj, lambda member: member.resources.get(), json=json)["waiting"]
    is_waiting = any(entry["id"].startswith(lease.lower()) for entry in waiting)
    done = f"Withdrew request {lease[:12]}." if is_waiting else f"Ended lease {lease[:12]}."
    publish(context.obj, lambda member: member.resources.release(lease, why), json=json, done=done)


@commands.command()
def usage(context: typer.Context, json: Json = False) -> None:
    """Show estimates of how much compute each member has provided and used.

    Members that provided more than they used are scheduled first. Older usage counts less.

    Example: lepton resource usage
    """
    accounts = call_member(context.obj, lambda member: member.resources.get())["accounts"]
    if json:
        print_json(accounts)
        return
    largest = max((max(account["gave"], account["used"]) for account in accounts.values()), default=0) or 1
    rows = [
        (
            org if label == "provided" else "",
            label,
            format_duration(core_ms),
            "█" * -(-BAR_CHARACTERS * core_ms // largest),
        )
        for org, account in sorted(accounts.items(), key=lambda pair: -pair[1]["balance"])
        for label, core_ms in (("provided", account["gave"]), ("used", account["used"]))
    ]
    print_table("estimated core time, sorted by scheduling priority", ["member", "", "core time", ""], rows)


def _availability(offer: Offer) -> str:
    if offer["why_not"]:
        return f"no: it {offer['why_not']}"
    return "stale: not connected" if offer["stale"] else "yes"


def _format_lease(lease: Lease) -> str:
    return _format_amount(lease, lease["bandwidth_mbit_s"])


def _format_load(lease: Lease) -> str:
    if not lease["cpu"]:
        return ""
    if (load := lease["in_use"]) is None:
        return "no answer"
    return f"{load['cores']:.1f} cores, {format_mb(load['memory_mb'])} memory"


def _format_amount(amount: Amount, mbit_s: int) -> str:
    return format_amount(amount["cpu"], amount["memory_mb"], amount["gpu"], amount["storage_mb"], mbit_s)
