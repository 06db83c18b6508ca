"""The commands of `lepton data` that manage the data sets in a member's vault."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api import Member, Outcome
from node.api.data import DoesNotFit
from node.api.data_results import Excluded, exclusion_summary
from node.api.shapes import DataSet, ListedDataSet
from node.app.consent.datasets.intermediates import intermediates
from node.app.folder.settings import Folder, read_settings
from node.app.folder.vaults import stored_versions
from node.app.text.grant_text import authorized_members
from node.app.text.units import counted
from node.base.messages import Message
from node.cli.basics import (
    INTEGER_MAX,
    Accept,
    CommandError,
    Json,
    Yes,
    adapt,
    console,
    print_json,
    print_note,
    print_table,
    print_text,
    suggest,
)
from node.cli.common import call_member, report
from node.cli.daemon import print_truncation_hint
from node.cli.datasets import access
from node.cli.datasets.lineage import print_lineage
from node.cli.datasets.table import print_validation
from node.cli.datasets.transfer import show_downloads
from node.cli.jobs.draft_options import AcceptHeader, ReadAs
from node.cli.ordering import result_first
from node.cli.progress import byte_bar, row_bar
from node.edge.vault import OrphanCleanup

Name = Annotated[str, typer.Argument(help="The name of the data set, without its owner.")]
StoredName = Annotated[str, typer.Argument(help="The name of the data set, or OWNER/NAME if you have fetched it.")]


@result_first()
def add(
    context: typer.Context,
    name: Annotated[str, typer.Option(help="The data set name. Reusing one of your names adds a new version.")],
    label: Annotated[str, typer.Option(help="A short description of the data set.")],
    purpose: Annotated[str, typer.Option(help="What the data may be used for.")],
    path: Annotated[
        str | None,
        typer.Argument(
            help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata, SAS or NPZ file, "
            "or a folder of images or Parquet parts. It may be a URL, such as s3://bucket/rows.csv."
        ),
    ] = None,
    source: Annotated[
        str | None, typer.Option(help="Instead of a file, the name of a database in the sources of node.toml.")
    ] = None,
    query: Annotated[Path | None, typer.Option(help="A file with the SELECT statement to run on --source.")] = None,
    place: Annotated[
        str | None,
        typer.Option(help="The folder or URL in which to store the encrypted chunks. Default: the member folder."),
    ] = None,
    schema: Annotated[
        str | None,
        typer.Option(
            help="A registered schema (OWNER/NAME or OWNER/NAME/VERSION). The data is added only if it is valid. "
            "Default: that of the latest version."
        ),
    ] = None,
    replicas: Annotated[
        int, typer.Option(min=0, max=16, help="Number of other members to ask to store an encrypted replica.")
    ] = 0,
    read_as: ReadAs = None,
    accept_header: AcceptHeader = False,
    accept: Accept = None,
    revert: Annotated[
        bool, typer.Option("--revert", help="Add the file even if a version before the latest has the same content.")
    ] = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Encrypt data into the vault and register it on the ledger.

    Before you confirm, the command prints what will be recorded permanently for all members to see. They will also see
    who has access, but no rows. The original file is left in place. Of a workbook, only one table is stored,
    which --read-as can choose.

    With --source and --query, the data is a snapshot of a read-only SQL query. The query stays private. See
    docs/databases.md.

    Example: lepton data add rows.csv --name patients --label "Patients" --purpose "heart research"
    """
    is_query = path is None and source is not None and query is not None
    if not is_query and (path is None or source is not None or query is not None):
        raise typer.BadParameter("give either a file or folder, or both --source and --query")
    if is_query and read_as:
        raise typer.BadParameter("--read-as applies only to files")
    with _printing_misfits(json), (row_bar if is_query else byte_bar)("reading", quiet=json) as bar:

        async def add_data(member: Member) -> Outcome:
            options: dict[str, Any] = {
                "place": place,
                "schema": schema,
                "replicas": replicas,
                "progress": bar,
                "accept_header": accept_header,
                "accept": accept or (),
            }
            if path is not None:
                return await member.data.add(
                    path, name, label=label, purpose=purpose, read_as=read_as or (), revert=revert, **options
                )
            assert source is not None
            assert query is not None
            return await member.data.add_query(source, query, name, label=label, purpose=purpose, **options)

        outcome = call_member(context.obj, add_data, yes=yes, json=json)
    done = (
        f"Added {name} to your vault and registered it on the ledger.\n"
        f"To use it, approve a job, study or linkage with: --dataset {name}"
    )
    report(outcome, as_json=json, done=done)


def refresh(
    context: typer.Context,
    name: Name,
    accept_header: AcceptHeader = False,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Add a new version of a data set by running its database query again.

    The version keeps the label, purpose, schema, storage location and replica holders. If the result has not changed,
    nothing is added. Approved jobs and studies keep the version that they have. See docs/databases.md.

    Example: lepton data refresh patients
    """
    with _printing_misfits(json), row_bar("reading", quiet=json) as bar:
        result = call_member(
            context.obj,
            lambda member: member.data.refresh(name, accept_header=accept_header, accept=accept or (), progress=bar),
            yes=yes,
            json=json,
        )
    rows = counted(result.rows, "row")
    if json:
        print_json(
            {
                "version": result.version,
                "rows": result.rows,
                "changed": result.outcome is not None,
                "column_changes": list(result.column_changes),
                "transaction": None if result.outcome is None else result.outcome.transaction.hex(),
            }
        )
    elif result.outcome is None:
        print_text(f"Nothing has changed since version {result.version} of {name} ({rows}), so no version was added.")
    else:
        report(result.outcome, as_json=False, done=f"Added version {result.version} of {name} ({rows}).")


def exclude(
    context: typer.Context,
    name: Name,
    column: Annotated[str, typer.Option(help="The column that identifies persons.")],
    ids: Annotated[Path, typer.Option(help="A file with one id on each line, or a table that has the column.")],
    also: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Another data set in which these ids are the same persons. May be repeated."),
    ] = None,
    read_as: ReadAs = None,
    yes: Annotated[bool, typer.Option("--yes", help="Exclude them without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Exclude persons who have opted out from a data set.

    Replaces each version that has them by one without their rows, and keeps them out of later versions. That covers
    copies, derived data sets, and the other sources of joins on that column. Jobs on a replaced version end, and
    studies pause until an approver runs `lepton study approve`. This cannot be undone. It doesn't recall trained models
    or published results. See docs/opt-out.md.

    Your other data sets that have these ids are paused, until you cover them with --also or run `lepton data resume`.

    Example: lepton data exclude patients --column patient_id --ids opt-outs.txt
    """
    result = call_member(
        context.obj,
        lambda member: member.data.exclude(name, column=column, ids=ids, read_as=read_as or (), also=also or ()),
        yes=yes,
        json=json,
    )
    if json:
        print_json(_exclusion_json(result))
        return
    for data_set, own in ((name, result), *result.also.items()):
        _print_exclusion(data_set, own)


def _exclusion_json(result: Excluded) -> dict[str, Any]:
    facts = {key: value for key, value in asdict(result).items() if key != "outcome"}
    facts["also"] = {name: _exclusion_json(own) for name, own in result.also.items()}
    return {**facts, "transaction": None if result.outcome is None else result.outcome.transaction.hex()}


def _print_exclusion(name: str, result: Excluded) -> None:
    print_text(exclusion_summary(name, result))
    if result.stopped:
        uses = ", ".join(result.stopped)
        print_text(
            Message.of(
                "Paused or stopped at this member: {uses}. To see what waits for you: {lepton status}", uses=uses
            )
        )


def resume(
    context: typer.Context,
    name: Name,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="A version that an opt-out has paused. Default: all.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Resume it without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Confirm that a paused data set or version has nobody who has opted out.

    An opt-out pauses your other data sets that have its ids. Resume those in which the ids are other persons.

    It also pauses a version that it cannot search. Resuming replaces it by a copy, without the persons that Lepton can
    find in it.

    After a restore, a data set pauses if the ledger or the audit trail shows a change that the vault lacks. If anyone
    has opted out since the backup, repeat `lepton data exclude` instead. See docs/opt-out.md.

    Example: lepton data resume patients
    """
    call_member(context.obj, lambda member: member.data.resume(name, version=version), yes=yes, json=json)
    if json:
        print_json({"resumed": name})
    else:
        print_text(f"Resumed {name}.")


@contextmanager
def _printing_misfits(json: bool) -> Iterator[None]:
    try:
        yield
    except DoesNotFit as error:
        if not json:
            print_validation(error.checked)
        raise


def show(
    context: typer.Context,
    name: StoredName,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The data set version. Default: the latest.")
    ] = None,
    json: Json = False,
) -> None:
    """Show the versions, description, sources, descendants and uses of a data set.

    Works for any data set in your vault, including fetched ones. For your own, also shows the state of each replica.

    Example: lepton data show patients
    """
    details = call_member(context.obj, lambda member: member.data.show(name, version))
    if json:
        print_json(details)
        return
    columns, replicas = details.pop("columns"), details.pop("copies")
    lineage = details.pop("lineage")
    title = f"{name}, version {details['version']}"
    print_table(title, ["", ""], [(key, str(value)) for key, value in details.items() if value is not None])
    print_table("columns", ["name", "type"], [(column["name"], column["type"]) for column in columns])
    if replicas:
        print_table("replicas", ["member", "state", "reason"], [(c["holder"], c["state"], c["why"]) for c in replicas])
    print_lineage(lineage)


def verify(
    context: typer.Context,
    name: Annotated[str | None, typer.Argument(help="The data set to check. Default: all.")] = None,
    json: Json = False,
) -> None:
    """Check the vault for missing or corrupted data.

    Decrypts every chunk, including those of fetched data sets, and reports the damaged ones, and registered data sets
    that the vault has lost. Without a name, it also verifies the replicas that you hold, and the vault's other files.
    Deletes chunks left behind by an interrupted `add --place` or `remove`. Nothing else is changed.

    Example: lepton data verify patients
    """
    with byte_bar("verifying", quiet=json) as bar:
        result = call_member(context.obj, lambda member: member.data.verify(name, progress=bar))
    if json:
        print_json(asdict(result))
    for orphans in () if json else result.strays:
        _print_orphans(orphans)
    for problem in result.problems:
        typer.echo(adapt(problem.reason), err=True)
    if result.problems:
        # Only fetched data sets are named OWNER/NAME.
        own = {(one.name, one.version) for one in result.problems if one.chunk is not None and "/" not in one.name}
        for damaged, version in sorted(own):
            print_note(f"If it has replicas, run: {suggest('data restore')} {damaged} --version {version}")
        chunks = sum(problem.chunk is not None for problem in result.problems)
        records = len(result.problems) - chunks
        parts = [counted(count, noun) for count, noun in ((chunks, "chunk"), (records, "record")) if count]
        raise CommandError(f"checked {counted(result.versions, 'version')} and found damage in {' and '.join(parts)}")
    if not json:
        console.print(f"Checked {counted(result.versions, 'version')}: no damage found.")


def extract(
    context: typer.Context,
    name: StoredName,
    to: Annotated[Path, typer.Option(help="The folder to write the unencrypted files to.")],
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The data set version. Default: the latest.")
    ] = None,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Decrypt a data set and write out its original files.

    A fetched data set can be extracted only if it was fetched under a grant to download it, and only until that
    grant ends.

    Example: lepton data extract patients --to restored
    """
    with byte_bar("extracting", quiet=json) as bar:
        result = call_member(
            context.obj,
            lambda member: member.data.extract(name, to, version=version, accept=accept or (), progress=bar),
        )
    if json:
        print_json({"version": result.version, "files": [str(path) for path in result.files]})
    else:
        console.print(f"Extracted {counted(len(result.files), 'file')} of version {result.version} to {to}")


def list_data(context: typer.Context, json: Json = False) -> None:
    """List data sets, with their grants and downloads.

    Shows your own data sets, the newest in the network, and those that you have fetched. Matches, fetched copies and
    joins that were only steps towards another join are named under that result. --json lists them like the others.

    Example: lepton data list --json
    """
    data_sets = call_member(context.obj, lambda member: member.data.list())
    if json:
        print_json(data_sets)
        return
    print_table(
        "data sets",
        ["name", "version", "kind", "bytes", "purpose", "authorised", "manual shares", "replicas", "fingerprint"],
        [_data_set_row(data) for data in data_sets if not data["intermediate_of"]],
    )
    print_truncation_hint(data_sets, f"{suggest('data request')} OWNER/NAME")
    if context.obj.remote:
        _print_results(_listed_intermediates(data_sets))
    else:
        _print_vault_differences(context.obj.dir, data_sets)
    access.show_grants(data_sets)
    show_downloads(call_member(context.obj, lambda member: member.sharing.arrivals()))


def _listed_intermediates(data_sets: Sequence[ListedDataSet]) -> dict[str, list[str]]:
    """A server lists only the registered ones."""
    results: dict[str, list[str]] = {}
    for data in data_sets:
        for result in data["intermediate_of"]:
            results.setdefault(result, []).append(data["data"])
    return results


def _print_results(results: Mapping[str, Sequence[str]]) -> None:
    if results:
        print_table("results", ["name", "made through"], [(name, ", ".join(steps)) for name, steps in results.items()])


def _print_vault_differences(root: Path, listed: Sequence[DataSet]) -> None:
    """The table is from the ledger, which lacks imported files and never forgets a data set."""
    org = read_settings(root).org_id
    results = intermediates(Folder(root), org)
    _print_results(results)
    folded = {step for steps in results.values() for step in steps}
    stored = {
        name: numbers for name, numbers in stored_versions(Folder(root), org).items() if f"{org}/{name}" not in folded
    }
    own = (data for data in listed if data["data"].startswith(f"{org}/") and data["data"] not in folded)
    latest = {data["data"].removeprefix(f"{org}/"): data["version"] for data in own}
    if names := sorted(name for name in stored.keys() - latest if f"{org}/{name}" not in results):
        print_text(f"Only in your vault, such as the copies that an approval made: {', '.join(names)}")
    if names := sorted(latest.keys() - stored):
        print_text(f"No longer in your vault: {', '.join(names)}")
    for name, numbers in stored.items():
        if numbers != [latest.get(name, numbers[0])]:
            print_text(f"Versions of {name} in your vault: {', '.join(map(str, numbers))}")


def _data_set_row(data: ListedDataSet) -> tuple[object, ...]:
    description = data["description"] or {"kind": "", "plain_bytes": None, "purpose": ""}
    size = "" if description["plain_bytes"] is None else f"{description['plain_bytes']:,}"
    shown = (data["data"], data["version"], description["kind"], size, description["purpose"])
    holders = [replica["holder"] for replica in data["history"][-1]["copies"] if replica["state"] == "held"]
    authorized = " ".join(authorized_members(data))
    return (*shown, authorized, len(data["shares"]), " ".join(holders), data["commitment"][:16])


def _print_orphans(orphans: OrphanCleanup) -> None:
    if orphans.deleted:
        console.print(
            f"Deleted up to {counted(orphans.deleted, 'chunk')} left in {orphans.place} "
            "by an interrupted add or remove.",
            soft_wrap=True,
        )
    if orphans.fault:
        console.print(
            f"Could not delete the chunks left by an interrupted add or remove: {orphans.fault}",
            soft_wrap=True,
        )
