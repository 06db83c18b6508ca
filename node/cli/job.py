"""`lepton job`: propose, approve and monitor federated training jobs."""

from typing import Annotated

import typer

from node.cli.lazy_commands import lazy_group

commands = lazy_group(
    "Propose, approve and monitor federated training jobs.",
    {
        "new": "jobdraft.new",
        "check": "jobfile.check",
        "logs": "joblogs.logs",
        "outputs": "joboutputs.outputs",
        "propose": "jobactions.propose",
        "continue": "jobactions.continue_job",
        "evaluate": "jobevaluate.evaluate",
        "approve": "jobactions.approve",
        "refuse": "jobactions.refuse",
        "withdraw": "jobactions.withdraw",
        "start": "jobactions.start",
        "stop": "jobactions.stop",
        "leave": "jobactions.leave",
        "list": "joblist.list_jobs",
        "show": "jobshow.show",
        "compare": "jobshow.compare",
        "watch": "jobwatch.watch",
    },
)

JobId = Annotated[str, typer.Argument(help="The job id, or a prefix of it.")]
