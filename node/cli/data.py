"""`lepton data`: the vault (add, list, show, verify, extract, remove)."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from node.api.data import DoesNotFit
from node.api.shapes import DataSet
from node.cli import access, table, transfer
from node.cli.common import (
    INTEGER_MAX,
    CommandError,
    Json,
    Yes,
    ask,
    console,
    print_json,
    print_table,
    report,
    say_more,
)
from node.cli.progress import byte_bar
from node.cli.table import print_fit
from node.cli.transfer import show_arrivals
from node.edge.vault import Strays

commands = typer.Typer(
    no_args_is_help=True,
    help="Keep data encrypted in the vault, and say on the ledger who may have which data set. All members see names, "
    "descriptions and organisations, for ever; of the rows they see a fingerprint that tells nothing.",
)

Name = Annotated[str, typer.Argument(help="The data set's name, without the owner.")]


@commands.command()
def add(
    context: typer.Context,
    path: Annotated[Path, typer.Argument(help="A CSV, Parquet, JSON lines or NPZ file, or a folder of images.")],
    name: Annotated[str, typer.Option(help="What the network calls it; a name of yours again makes a new version.")],
    label: Annotated[str, typer.Option(help="A few words for people.")],
    purpose: Annotated[str, typer.Option(help="What the data may be used for.")],
    place: Annotated[
        str | None,
        typer.Option(help="Where the encrypted chunks lie: a folder or a URL. Default: the member's folder."),
    ] = None,
    schema: Annotated[
        str | None,
        typer.Option(help="A registered schema, owner/name or owner/name/number; rows that do not fit stay out."),
    ] = None,
    replicas: Annotated[
        int, typer.Option(min=0, max=16, help="How many other members are asked to keep an encrypted copy.")
    ] = 0,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Encrypt data into the vault and put its fingerprint and description on the ledger. The file stays where it is.

    Every member sees for ever what is printed before you confirm, and who may have the data; never a row.

    Example: lepton --dir cleveland data add rows.csv --name patients --label "Patients" --purpose "heart research"
    """
    with byte_bar("reading", quiet=json) as bar:
        try:
            outcome = ask(
                context.obj,
                lambda member: member.data.add(
                    path,
                    name,
                    label=label,
                    purpose=purpose,
                    place=place,
                    schema=schema,
                    replicas=replicas,
                    progress=bar,
                ),
                yes=yes,
                json=json,
            )
        except DoesNotFit as error:
            if not json:
                print_fit(error.checked)
            raise
    report(outcome, as_json=json)


@commands.command()
def show(
    context: typer.Context,
    name: Name,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Which version (default: the newest).")
    ] = None,
    json: Json = False,
) -> None:
    """A data set in your vault, your own or one you fetched: its versions, its description, its files; of your own also
    who was asked to keep a copy, and what came of it.

    Example: lepton --dir cleveland data show patients
    """
    described = ask(context.obj, lambda member: member.data.show(name, version))
    if json:
        print_json(described)
        return
    columns, copies = described.pop("columns"), described.pop("copies")
    title = f"{name}, version {described['version']}"
    print_table(title, ["", ""], [(key, str(value)) for key, value in described.items()])
    print_table("columns", ["name", "type"], [(column["name"], column["type"]) for column in columns])
    if copies:
        print_table("copies", ["member", "state", "why"], [(c["holder"], c["state"], c["why"]) for c in copies])


@commands.command()
def verify(
    context: typer.Context,
    name: Annotated[str | None, typer.Argument(help="One data set (default: all).")] = None,
    json: Json = False,
) -> None:
    """Read and open every chunk in your vault, fetched data sets too; what is missing or changed is named, the rest is
    not touched. What an `add` to another place or a `remove` left when it broke off is deleted.

    Example: lepton --dir cleveland data verify patients
    """
    with byte_bar("verifying", quiet=json) as bar:
        found = ask(context.obj, lambda member: member.data.verify(name, progress=bar))
    if json:
        print_json(asdict(found))
    for strays in () if json else found.strays:
        _say_strays(strays)
    for problem in found.problems:
        typer.echo(problem.reason, err=True)
    if found.problems:
        chunks = sum(problem.chunk is not None for problem in found.problems)
        records = len(found.problems) - chunks
        parts = [f"{chunks} chunks"] * (chunks > 0) + [f"{records} records"] * (records > 0)
        raise CommandError(f"{' and '.join(parts)} of {found.versions} versions are damaged; the others are whole")
    if not json:
        console.print(f"{found.versions} versions are whole")


@commands.command()
def extract(
    context: typer.Context,
    name: Name,
    to: Annotated[Path, typer.Option(help="The folder to write into, in the clear.")],
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Which version (default: the newest).")
    ] = None,
    json: Json = False,
) -> None:
    """Write a data set of your vault back as it was added; one that you fetched only where that was for download.

    Example: lepton --dir cleveland data extract patients --to restored
    """
    with byte_bar("extracting", quiet=json) as bar:
        found = ask(context.obj, lambda member: member.data.extract(name, to, version=version, progress=bar))
    if json:
        print_json({"version": found.version, "files": [str(path) for path in found.files]})
    else:
        console.print(f"{len(found.files)} files of version {found.version} written to {to}")


@commands.command()
def remove(
    context: typer.Context,
    name: Name,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Which version (default: the newest).")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask.")] = False,
) -> None:
    """Delete a version, its key too, from your vault. What stands on the ledger stands there for ever, and copies at
    other members stay until you end them, each by `lepton data release`.

    Example: lepton --dir cleveland data remove patients --version 1
    """
    removed = ask(context.obj, lambda member: member.data.remove(name, version=version), yes=yes)
    console.print(f"version {removed.version} of {name} is deleted")
    if removed.strays.fault:
        console.print(
            f"its chunks cannot be deleted now, which lepton data verify does later: {removed.strays.fault}",
            soft_wrap=True,
        )
    if removed.is_damaged:
        console.print("If its chunks lay in another --place, they are still there.")
    for copy in removed.copies:
        end = f"lepton data release {name} --at {copy['holder']} --version {copy['version']}"
        console.print(f"{copy['holder']} still keeps its encrypted copy; end that with: {end}", soft_wrap=True)


@commands.command(name="list")
def list_data(context: typer.Context, json: Json = False) -> None:
    """Your data sets and the newest of the network, their grants and fetches, and which others' data sets are here.

    Example: lepton --dir cleveland data list --json
    """
    found = ask(context.obj, lambda member: member.data.list())
    if json:
        print_json(found)
        return
    print_table(
        "data sets",
        ["name", "version", "kind", "size", "purpose", "authorised", "handed over", "copies", "fingerprint"],
        [_listed(data) for data in found],
    )
    say_more(found, "lepton data request OWNER/NAME")
    access.show_grants(found)
    show_arrivals(ask(context.obj, lambda member: member.sharing.arrivals()))


def _listed(data: DataSet) -> tuple[object, ...]:
    description = data["description"] or {"kind": "", "plain_bytes": None, "purpose": ""}
    size = "" if description["plain_bytes"] is None else f"{description['plain_bytes']:,}"
    shown = (data["data"], data["version"], description["kind"], size, description["purpose"])
    held = [copy["holder"] for copy in data["history"][-1]["copies"] if copy["state"] == "held"]
    return (*shown, " ".join(data["authorized"]), len(data["shares"]), " ".join(held), data["commitment"][:16])


def _say_strays(strays: Strays) -> None:
    if strays.deleted:
        console.print(
            f"an add or a removal that broke off left up to {strays.deleted} chunks in {strays.place}: deleted",
            soft_wrap=True,
        )
    if strays.fault:
        console.print(
            f"an add or a removal that broke off left chunks that cannot be deleted now: {strays.fault}",
            soft_wrap=True,
        )


for part in (table, access, transfer):
    part.add_to(commands)
