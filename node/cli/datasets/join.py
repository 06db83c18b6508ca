"""`lepton data join` and `lepton data rebuild`: make a data set from two, and keep it up to date."""

from typing import Annotated, Any

import typer

from node.api.data_results import Joined, derived_summary
from node.cli.basics import Accept, Json, Yes, print_json, print_text
from node.cli.common import call_member
from node.cli.jobs.draft_options import AcceptHeader, ReadAs
from node.cli.ordering import result_first


@result_first()
def join(
    context: typer.Context,
    left: Annotated[str, typer.Argument(help="A data set in your vault: NAME, or OWNER/NAME for a fetched one.")],
    right: Annotated[str, typer.Argument(help="The data set whose columns are added.")],
    on: Annotated[
        str, typer.Option(metavar="COLUMN", help="The column of ids. If its names differ, write LEFT_NAME=RIGHT_NAME.")
    ],
    name: Annotated[str, typer.Option(help="The name of the result. Repeating a join adds a new version.")],
    how: Annotated[
        str,
        typer.Option(
            help="inner, or left to also keep the first data set's rows without a match, with missing values."
        ),
    ] = "inner",
    first: Annotated[
        str | None,
        typer.Option(metavar="COLUMN", help="Keep only each id's row with the earliest date in this column."),
    ] = None,
    last: Annotated[str | None, typer.Option(metavar="COLUMN", help="Likewise, with the latest date.")] = None,
    label: Annotated[str | None, typer.Option(help="A short description. Default: that of the first data set.")] = None,
    purpose: Annotated[
        str | None, typer.Option(help="What it may be used for. Default: as the first data set.")
    ] = None,
    read_as: ReadAs = None,
    accept_header: AcceptHeader = False,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Make a data set from the rows of two that have the same id, such as persons and their visits.

    Rows without a match are counted, and by default left out. Ids may repeat in only one of the two. The result
    inherits your opt-outs from both, and the limits of a fetched one's grant. See docs/lineage.md#join-two-data-sets.

    Example: lepton data join persons visits --on id --name cohort --last visit_date
    """
    result = call_member(
        context.obj,
        lambda member: member.data.join(
            left,
            right,
            on=on,
            name=name,
            how=how,
            first=first,
            last=last,
            label=label,
            purpose=purpose,
            read_as=read_as or (),
            accept_header=accept_header,
            accept=accept or (),
        ),
        yes=yes,
        json=json,
    )
    if json:
        print_json(_as_json(result))
    else:
        print_text(derived_summary(name, result))


def rebuild(
    context: typer.Context,
    names: Annotated[
        list[str] | None, typer.Argument(help="The data sets to rebuild. Default: all that are out of date.")
    ] = None,
    relink: Annotated[
        bool,
        typer.Option(
            "--relink",
            help="Also repeat the linkages, and fetch other members' new versions. If it has to wait for more than a "
            "minute, it says for whom, and fails. Run it again to resume.",
        ),
    ] = False,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Repeat joins whose sources have a new version.

    A source that is an out-of-date join is rebuilt first. Each join keeps its options, label, purpose and replica
    holders. Its grants cover the new version too, and approved jobs and studies keep the version that they have. See
    docs/lineage.md#rebuild-a-join.

    Without --relink, it stops at a match or deduplication that is out of date.

    Example: lepton data rebuild cohort

    Example: lepton data rebuild --relink
    """
    results = call_member(
        context.obj,
        lambda member: member.data.rebuild(names or (), relink=relink, accept=accept or ()),
        yes=yes,
        json=json,
    )
    if json:
        print_json({name: _as_json(result) for name, result in results.items()})
        return
    for name, result in results.items():
        print_text(derived_summary(name, result))
    if not results:
        print_text("No join needs a rebuild.")


def _as_json(result: Joined) -> dict[str, Any]:
    return {
        "version": result.version,
        "rows": result.rows,
        "unmatched": result.unmatched,
        "changed": result.is_changed,
        "transaction": None if result.outcome is None else result.outcome.transaction.hex(),
    }
