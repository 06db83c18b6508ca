"""`lepton job logs`: show what a job's program printed on this member."""

from typing import Annotated

import typer

from node.base.messages import Message
from node.cli.basics import INTEGER_MAX, Json, print_json, print_note
from node.cli.common import call_member


def logs(
    context: typer.Context,
    job: Annotated[str, typer.Argument(help="The job id, or a prefix of it.")],
    tail: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Show only this many lines from the end.")
    ] = None,
    json: Json = False,
) -> None:
    """Show the output and tracebacks of a job's program.

    Each line has its time and round. The log stays on this member, and keeps the last 1 to 2 MiB.

    Example: lepton job logs 3f9a --tail 50
    """
    lines = call_member(context.obj, lambda member: member.jobs.logs(job))[-(tail or 0) :]
    if json:
        print_json({"lines": lines})
    elif lines:
        typer.echo("\n".join(lines))
    else:
        is_boosting = call_member(context.obj, lambda member: member.jobs.get(job)).get("boosting") is not None
        no_program = Message.of(
            "A tree job has no program that prints. For its progress, run: {lepton job watch} {id}", id=job[:16]
        )
        print_note(no_program if is_boosting else "The job's program has printed nothing on this member.")
