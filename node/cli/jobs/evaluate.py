"""`lepton job evaluate`."""

from contextlib import suppress
from typing import Annotated

import typer

from node.api import Outcome
from node.cli.basics import Accept, Json, MemberFolder, suggest, suggest_data
from node.cli.common import call_member, publish, suggest_to
from node.cli.jobs.protections import print_protections, suggest_job_data
from node.edge.rpc import OperatorError


def evaluate(
    context: typer.Context,
    model: Annotated[str, typer.Argument(help="A job's id for its result, JOB/ROUND, or a .safetensors file.")],
    participant: Annotated[
        list[str], typer.Option(help="A member that receives the model and scores it. May be repeated.")
    ],
    metric: Annotated[
        list[str] | None,
        typer.Option(
            help="A metric to report. May be repeated, up to 16 times. Default: the built-in metrics, and those that "
            "the model's job named."
        ),
    ] = None,
    purpose: Annotated[str, typer.Option(help="What the evaluation is for. Default: that of the model's job.")] = "",
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Propose to validate a finished model on other members' data, without training.

    The participants need not have trained the model. Each approves the job with `lepton job approve`, and sends only
    its scores. The result is each metric's mean, weighted by the participants' examples. With three or more
    participants, their own scores are masked. The ledger records no score.

    A table or program is scored on all labelled examples. A script is scored by its own `evaluate`.

    Example: lepton job evaluate 3f9a --participant east
    """
    publish(
        context.obj,
        lambda member: member.jobs.evaluate(
            model, participant, metrics=metric or (), purpose=purpose, accept=accept or ()
        ),
        json=json,
        done=lambda outcome: "" if json else _summary(context.obj, outcome),
        gives_id=True,
    )


def _summary(folder: MemberFolder, outcome: Outcome) -> str:
    id_ = outcome.id[:16]
    data = suggest_data()
    participants: list[str] = []
    # The proposal is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        job = call_member(folder, lambda member: member.jobs.get(outcome.id))
        print_protections(job["protections"])
        data = suggest_job_data(job)
        participants = job["participants"]
    return (
        f"Proposed job {id_}. The evaluation starts once every participant has approved it.\n"
        f"To approve it, a participant runs: {suggest_to(participants, 'job approve', folder)} {id_} {data}\n"
        f"To wait for the scores, run: {suggest('job watch')} {id_}"
    )
