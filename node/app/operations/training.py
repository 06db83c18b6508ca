"""The operations on jobs, their programs and their models."""

from pathlib import Path
from typing import Annotated, Any, Final

from pydantic import Field, InstanceOf

from node.app.operations.arguments import (
    APPROVAL_DATA,
    APPROVAL_FILE,
    UPLOADS_MAX,
    Accept,
    FormFile,
    Id,
    ModelName,
    Number,
    Text,
    Texts,
    Upload,
)
from node.app.operations.roles import ADMIN, ANALYST, APPROVER, EVERYONE, Needs, Rule
from node.app.operations.row import Form, Method, Operation, Read, on_client

_JOB = {"job": Id}
_ACCEPT = {"accept": Annotated[Accept, Needs("jobs.approve")]}
_HINTS = dict.fromkeys(("read_as", "missing", "real"), Texts)
_OWN_ROWS = {
    "upload": InstanceOf[Path],
    "stored": Annotated[Text, Needs("models.score")],
    **_HINTS,
}
"""The fields that choose the rows of a draft or a prediction. Both show rows, so stored data is only for admins."""
_DRAFT = {
    **dict.fromkeys(("event", "model", "name", "purpose"), Text),
    **dict.fromkeys(("participants", "without", "read_as", "missing", "real"), Texts),
    **dict.fromkeys(("accept_header", "discard_edits"), bool),
    "epsilon": Annotated[float, Field(ge=0.01, le=1000)],
    "text": str,
    **_ACCEPT,
}
"""The optional fields of a new job's review, which each of its buttons submits."""

ROWS: Final = (
    Operation(
        "jobs.list",
        EVERYONE,
        "ledger",
        Read("The most recent jobs, newest first.", "list[JobSummary]"),
        commands=("job list",),
    ),
    Operation(
        "jobs.get",
        EVERYONE,
        "ledger",
        Read("A job with its recipe and metrics.", "Job", _JOB),
        commands=("job watch", "job compare", "job show"),
    ),
    Operation(
        "jobs.propose",
        ANALYST,
        "ledger",
        Method(
            "Propose a job, permanently and to all members. The server does not run its program.",
            "Outcome",
            {"job": Annotated[dict[str, Any], Field(description="The job file. A program has `source`, not `file`.")]},
            {"start": Upload | None, "files": Annotated[list[Upload], Field(max_length=UPLOADS_MAX)], **_ACCEPT},
        ),
        form=Form({"file": FormFile}, _ACCEPT),
        commands=("job propose",),
        needs_complete=True,
    ),
    Operation(
        "jobs.new",
        ANALYST,
        "ledger",
        form=Form(optional={**_OWN_ROWS, **_DRAFT, "draft": Text, "label": Text}),
    ),
    Operation(
        "jobs.propose_draft",
        ANALYST,
        "ledger",
        form=Form({"draft": Text, "label": Text}, _DRAFT),
    ),
    Operation(
        "jobs.propose_again",
        Rule(assigned="job"),
        "ledger",
        Method("Propose a refused or withdrawn job again.", "Outcome", _JOB, {"without": Texts, **_ACCEPT}),
        has_form=True,
        commands=("job propose-again",),
    ),
    Operation(
        "jobs.continue_from",
        Rule(assigned="job"),
        "results",
        Method(
            "Propose a job that resumes from a finished job's model.",
            "Outcome",
            _JOB,
            {
                "rounds": Number | None,
                "participants": Annotated[Texts, Needs("jobs.share_model")],
                "without": Texts,
                "settings": Annotated[
                    dict[str, Any] | Texts, Field(description="New values for fields of the job file, by dotted name.")
                ],
                "arguments": Annotated[Texts, Field(description="Options for the script. Its other arguments stay.")],
                "resume_schedule": bool,
                **_ACCEPT,
            },
        ),
        has_form=True,
        commands=("job continue",),
    ),
    Operation(
        "jobs.evaluate",
        ADMIN,
        "results",
        Method(
            "Propose a job that scores a finished model at these members, who receive it.",
            "Outcome",
            {"model": ModelName, "participants": Texts},
            {"metrics": Texts, "purpose": Text, **_ACCEPT},
        ),
        has_form=True,
        commands=("job evaluate",),
    ),
    Operation(
        "jobs.changes",
        Rule(("approver",), assigned="job"),
        "ledger",
        Read("How a continued job differs from the one that this member approved.", "JobChanges", _JOB),
    ),
    Operation(
        "jobs.approve",
        APPROVER,
        "values",
        Method(
            "Approve a job. With `ask`, the reply is first a question with its review.",
            "Outcome",
            _JOB,
            {
                **APPROVAL_DATA,
                "accept_range": Texts,
                "unit": Text,
                "environment": Text,
                "site_arguments": Texts,
                "ask": bool,
            },
        ),
        form=Form(optional=APPROVAL_FILE, extends_http=True),
        is_two_person=True,
        commands=("job approve",),
    ),
    Operation(
        "jobs.refuse",
        APPROVER,
        "ledger",
        Method("Refuse a job. All members see why.", "Outcome", {**_JOB, "why": Text}),
        has_form=True,
        commands=("job refuse",),
    ),
    Operation(
        "jobs.withdraw",
        Rule(("approver",), assigned="job"),
        "ledger",
        Method("Withdraw a proposal that still waits for approvals.", "Outcome", _JOB),
        has_form=True,
        commands=("job withdraw",),
    ),
    Operation(
        "jobs.start",
        Rule(assigned="job"),
        "ledger",
        Method("Start a job without the members that have not approved it.", "Outcome", _JOB),
        has_form=True,
        commands=("job start",),
    ),
    Operation(
        "jobs.stop",
        Rule(("approver",), assigned="job"),
        "ledger",
        Method("Stop a job. Its result is the best model so far.", "Outcome", _JOB),
        has_form=True,
        commands=("job stop",),
    ),
    Operation(
        "jobs.abandon",
        Rule(("approver",), assigned="job"),
        "ledger",
        Method("Give up the trees of a job that is stopping. It then has no model.", "Outcome", _JOB),
        has_form=True,
        commands=("job abandon",),
    ),
    Operation(
        "jobs.leave",
        APPROVER,
        "records",
        Method("Stop training on this member's data.", "Outcome", _JOB, {"why": Text, "with_derived": bool}),
        has_form=True,
        commands=("job leave",),
    ),
    Operation("jobs.metrics", Rule(("viewer", "auditor", "approver"), assigned="job"), "metrics"),
    Operation("jobs.logs", ADMIN, "values"),
    # Proposing a job file that the server itself builds and runs.
    Operation("jobs.build", ADMIN, "values"),
    # Choosing the members that receive a model.
    Operation("jobs.share_model", ADMIN, "results"),
    on_client("jobs.simulate", "simulate", needs_complete=True),
    on_client("jobs.draft", "job new", needs_complete=True),
    on_client("jobs.try_out", "job check", needs_complete=True),
    Operation(
        "programs.get",
        Rule(("approver",), assigned="job"),
        "ledger",
        Read("The source of a job's program.", "Program", _JOB),
        commands=("program show",),
    ),
    Operation(
        "programs.allow",
        APPROVER,
        "ledger",
        Method("Let any job run this job's program here.", "Program", _JOB),
        form=Form({"which": Id}),
        commands=("program allow",),
    ),
    on_client("programs.new", "program new", needs_complete=True),
    on_client("programs.try_out", "program check", needs_complete=True),
    Operation(
        "models.list",
        EVERYONE,
        "ledger",
        Read("A job's recent models, oldest first, or else each job's result.", "list[ModelVersion]", {}, _JOB),
        commands=("model list",),
    ),
    Operation(
        "models.download",
        Rule(assigned="model"),
        "results",
        Read("A model's file.", bytes, {"model": ModelName}),
        commands=("model download",),
    ),
    Operation("models.restore", Rule(assigned="model"), "results", form=Form({"model": ModelName})),
    on_client("models.show", "model show"),
    on_client("models.export", "model export", needs_complete=True),
    on_client("models.predict", needs_complete=True),
    Operation(
        "models.predict_here",
        Rule(assigned="model"),
        "results",
        form=Form({"model": ModelName}, {**_OWN_ROWS, "accept": Accept, "keep": Texts, "threshold": Text}),
    ),
    Operation(
        "models.score",
        ADMIN,
        "rows",
        Read(
            "A model's predictions for a data set in the vault, as the text `csv`, with the `notes` about them.",
            dict[str, Any],
            {"model": ModelName, "data_set": Text},
            {"keep": Texts, "threshold": Text, **_HINTS, "accept": Accept},
        ),
        commands=("model predict",),
    ),
    on_client("models.evaluate", "model evaluate", needs_complete=True),
    on_client("models.compare", "model compare", needs_complete=True),
    on_client("models.features", "model features", needs_complete=True),
    Operation(
        "model_cards.create",
        Rule(("viewer", "auditor", "approver"), assigned="job"),
        "metrics",
        Read("The verifiable card of a job's result, in HTML.", bytes, _JOB, {"accept": Accept}),
        commands=("model card",),
    ),
)
