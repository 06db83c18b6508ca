"""The operations on tasks, offers and leases."""

from typing import Annotated, Final

from pydantic import Field

from node.app.operations.arguments import UPLOADS_MAX, Accept, Id, Number, Text, Texts, Upload
from node.app.operations.roles import ADMIN, ANALYST, APPROVER, EVERYONE, Rule
from node.app.operations.row import Form, Method, Operation, Read

_TASK = {"task": Id}
_LEASE = {"lease": Id}

ROWS: Final = (
    Operation(
        "tasks.list",
        EVERYONE,
        "ledger",
        Read("All members' most recent tasks, newest first.", "list[Task]"),
        commands=("task list",),
    ),
    Operation("tasks.get", EVERYONE, "ledger", Read("A task's progress.", "Task", _TASK), commands=("task show",)),
    Operation(
        "tasks.run",
        ANALYST,
        "ledger",
        Method(
            "Start a task. If it needs an approver, the call fails; repeat it after the approval.",
            "Outcome",
            {"text": Annotated[str, Field(description="The text of a task file, in TOML.")]},
            {
                "source": Annotated[str, Field(description="The text of its program, unless that is built in.")],
                "files": Annotated[
                    list[Upload], Field(max_length=UPLOADS_MAX, description="Its `files`, named as they were uploaded.")
                ],
            },
        ),
        commands=("task run",),
    ),
    Operation(
        "tasks.result",
        Rule(assigned="task"),
        "results",
        Read("A task's result, or null while it runs.", "TaskResultOrNone", _TASK),
        commands=("task watch",),
    ),
    Operation(
        "tasks.logs",
        Rule(assigned="task"),
        "results",
        Read(
            "The output of an item's attempts. Only admins get that of an item on this member's data.",
            "list[ItemLog]",
            _TASK,
            {"item": Number | None},
        ),
        commands=("task logs",),
    ),
    Operation(
        "tasks.retry",
        Rule(assigned="task"),
        "ledger",
        Method(
            "Start a task that runs the failed and missing items of an ended one, and combines the results of both.",
            "Outcome",
            _TASK,
            dict.fromkeys(("run_at_most", "item_run_at_most"), Text | None),
        ),
        has_form=True,
        commands=("task retry",),
    ),
    Operation(
        "tasks.download",
        Rule(assigned="task"),
        "results",
        Read("An ended task's result and output files, as a ZIP archive.", bytes, _TASK),
        commands=("task download",),
    ),
    Operation(
        "tasks.stop",
        Rule(("approver",), assigned="task"),
        "ledger",
        Method("Stop a task, and keep its results so far. All members see why.", "Outcome", _TASK, {"why": Text}),
        has_form=True,
        commands=("task stop",),
    ),
    Operation(
        "tasks.submissions",
        APPROVER,
        "records",
        Read("The tasks of remote users that wait for an approver.", "list[Submission]"),
    ),
    Operation(
        "tasks.approve",
        APPROVER,
        "records",
        Method(
            "Allow a waiting task's program, and one run on this member's data.",
            "Outcome",
            {"submission": Id},
            {"accept": Accept},
        ),
        has_form=True,
        commands=("task approve",),
    ),
    Operation(
        "tasks.refuse",
        APPROVER,
        "records",
        Method("Remove a waiting task.", "Outcome", {"submission": Id}),
        has_form=True,
    ),
    Operation("tasks.review", ADMIN, "values", form=Form({**_TASK, "release": bool}, {"comment": Text})),
    Operation("programs.allow_task", ADMIN, "ledger", form=Form({**_TASK, "digest": Id})),
    Operation(
        "resources.get",
        EVERYONE,
        "ledger",
        Read("Offers, leases and accounts. `measure` adds the load of your leases.", "Lending", {}, {"measure": bool}),
        commands=("resource list", "resource usage"),
    ),
    Operation(
        "resources.offer",
        ADMIN,
        "ledger",
        Method(
            "Replace this member's offer.",
            "Outcome",
            {"text": Annotated[Text | None, Field(description="The text of an offer file, or null to withdraw.")]},
            {"bandwidth": Text, "accept": Accept},
        ),
        commands=("resource offer",),
    ),
    Operation(
        "resources.offer_machine",
        ADMIN,
        "ledger",
        form=Form(
            {"cpu": Number},
            {
                "gpu": Number,
                **dict.fromkeys(("orgs", "per_lease", "per_member"), Texts),
                **dict.fromkeys(("memory", "storage", "bandwidth", "hours", "longest"), Text),
            },
        ),
    ),
    Operation("resources.withdraw", ADMIN, "ledger", form=Form()),
    Operation(
        "resources.lease",
        ADMIN,
        "ledger",
        Method(
            "Lease capacity from another member.",
            "Lease",
            {"length": Text},
            {"cpu": Number, "gpu": Number, **dict.fromkeys(("memory", "storage", "bandwidth", "wait"), Text)},
        ),
        has_form=True,
        commands=("resource lease",),
    ),
    Operation(
        "resources.renew",
        ADMIN,
        "ledger",
        Method("Extend a lease to end `length` from now.", "Outcome", {**_LEASE, "length": Text}),
        commands=("resource renew",),
    ),
    Operation(
        "resources.release",
        ADMIN,
        "ledger",
        Method("End a lease, or withdraw a request for one. All members see why.", "Outcome", _LEASE, {"why": Text}),
        has_form=True,
        commands=("resource release",),
    ),
)
