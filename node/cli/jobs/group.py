"""`lepton job`: propose, approve and monitor federated training jobs."""

from typing import Annotated

import typer

from node.cli.lazy_commands import lazy_group

commands = lazy_group(
    "Propose, approve and monitor federated training jobs.",
    {
        "new": "jobs.draft.new",
        "check": "jobs.check.check",
        "logs": "jobs.logs.logs",
        "outputs": "jobs.outputs.outputs",
        "propose": "jobs.actions.propose",
        "propose-again": "jobs.actions.propose_again",
        "continue": "jobs.actions.continue_job",
        "evaluate": "jobs.evaluate.evaluate",
        "approve": "jobs.actions.approve",
        "refuse": "jobs.actions.refuse",
        "withdraw": "jobs.actions.withdraw",
        "start": "jobs.actions.start",
        "stop": "jobs.actions.stop",
        "abandon": "jobs.actions.abandon",
        "leave": "jobs.actions.leave",
        "list": "jobs.listing.list_jobs",
        "show": "jobs.show.show",
        "compare": "jobs.show.compare",
        "watch": "jobs.watch.watch",
    },
)

JobId = Annotated[str, typer.Argument(help="The job id, or a prefix of it.")]
