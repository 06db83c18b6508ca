"""`lepton model`: run, inspect, export and manage trained models."""

from pathlib import Path

import typer

from node.api import Member
from node.api.shapes import ModelVersion
from node.base.messages import Message
from node.cli.basics import Json, console, print_json, print_note
from node.cli.common import call_member
from node.cli.models.card import card
from node.cli.models.comparison import compare
from node.cli.models.details import show
from node.cli.models.evaluation import evaluate, finetune
from node.cli.models.exports import download, export, features
from node.cli.models.listing import list_models
from node.cli.models.options import VersionArgument
from node.cli.models.prediction import predict

commands = typer.Typer(no_args_is_help=True, help="Run, evaluate, fine-tune and export trained models.")

commands.command()(predict)
commands.command()(evaluate)
commands.command()(compare)
commands.command()(finetune)
commands.command()(card)
commands.command(name="list")(list_models)
commands.command()(show)
commands.command()(download)
commands.command()(export)
commands.command()(features)


@commands.command()
def restore(context: typer.Context, version: VersionArgument, json: Json = False) -> None:
    """Download a missing or damaged model from the job's other participants.

    Example: lepton model restore 3f9a/7
    """
    path = str(call_member(context.obj, lambda member: member.models.restore(version)))
    if json:
        print_json({"path": path})
        return
    console.print(f"The model is in {path}", soft_wrap=True, markup=False)


@commands.command()
def remove(context: typer.Context, version: VersionArgument, json: Json = False) -> None:
    """Delete your copy of one round's model.

    The audit trail records that, and `lepton model restore` undoes it. To delete all of a job's files, use
    `lepton purge`. Other participants keep their copies, and the ledger keeps its record of the model.

    Example: lepton model remove 3f9a/7
    """
    job = version.partition("/")[0]

    async def remove_and_list(member: Member) -> tuple[Path, list[ModelVersion]]:
        return await member.models.remove(version), await member.models.list(job)

    path, versions = call_member(context.obj, remove_and_list)
    remaining = [each["training_round"] for each in versions if each["path"] is not None]
    if json:
        print_json({"path": str(path), "remaining_rounds": remaining})
        return
    console.print(f"Deleted {path}", soft_wrap=True, markup=False)
    kept = "The other rounds' models, and the job's other files," if remaining else "The job's other files"
    print_note(Message.of("{kept} remain. To delete them too, run: {lepton purge} {job}", kept=kept, job=job))
