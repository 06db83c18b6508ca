"""The methods of the HTTP API, for the server, its OpenAPI document and the client. See docs/http-api.md.

`POST /api/v1/TOPIC/METHOD` takes the keyword arguments of `member.TOPIC.METHOD` as a JSON object. Only the arguments
listed here exist, or for a query those of the listed types, and none of them is a path on the server.
"""

import inspect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Any, Final, Literal

from pydantic import Field

from node.analytics.spec.families.catalog import FamilyName
from node.analytics.spec.kinds import KINDS, QueryKind
from node.analytics.spec.regression import MetaMethod, Ties
from node.analytics.spec.survival import ConfType
from node.api.http import shapes
from node.api.queries import Queries

PREFIX: Final = "/api/v1"
WAIT_S_MAX: Final = 40.0
"""The largest `wait_s` that is accepted."""
REPLY_S: Final = 9.0
"""After this time, a call replies with status 202 and the method to poll. Some proxies allow only 15 seconds."""
QUERY_WAIT_S: Final = REPLY_S - 1
"""The longest wait for a query's result, so that the reply names the query."""
KEY_HEADER: Final = "Idempotency-Key"
BODY_BYTES_MAX: Final = 8 << 20
UPLOADS_MAX: Final = 65
"""A job's initial parameters and its extra files."""

Id = Annotated[str, Field(pattern="^[0-9a-fA-F]{1,64}$", description="An id, or a unique prefix of one.")]
StudyId = Annotated[
    str, Field(pattern="^[0-9a-fA-F]{0,64}$", description="An id or a unique prefix. Default: your only study.")
]
ModelName = Annotated[
    str, Field(pattern="^[0-9a-fA-F]{1,64}(/[0-9]{1,9})?$", description="JOB for a job's result, or JOB/ROUND.")
]
Upload = Annotated[str, Field(max_length=64, description="The result of `POST /uploads/NAME`.")]
Text = Annotated[str, Field(max_length=10_000)]
Texts = Annotated[list[Text], Field(max_length=10_000)]
Number = Annotated[int, Field(ge=0, lt=1 << 63)]
Level = Text | int
StudyText = Annotated[str, Field(description="The text of a study file, in TOML.")]
WaitS = Annotated[float, Field(ge=0, le=WAIT_S_MAX, description="Seconds to wait for the result, up to 8.")]
Spend = Annotated[str, Field(max_length=100, description="In a private study, a share of its budget, such as `30%`.")]
ResultFormat = Literal["html", "xlsx", "csv", "svg", "txt", "json"]


@dataclass(frozen=True, slots=True)
class Method:
    """A method's arguments with their types. An omitted argument has the Python client's default."""

    summary: str
    result: Any
    """The type of `result` in the reply, or `bytes` if the reply is a file."""
    required: Mapping[str, Any] = field(default_factory=dict)
    optional: Mapping[str, Any] = field(default_factory=dict)


_QUERY_TYPES: Final[Mapping[object, Any]] = {
    bool: bool,
    int: Number,
    float: float,
    str: Text,
    str | None: Text | None,
    Sequence[str]: Texts | Text,
    Sequence[float]: list[float] | float,
}
"""The Python types that a query's arguments may have, each with its type in JSON. `Path` must never be one."""
_QUERY_ARGUMENTS: Final[Mapping[str, Any]] = {
    "study": StudyId,
    "model": Id,
    "spend": Spend | None,
    "family": FamilyName,
    "ties": Ties,
    "meta_method": MetaMethod,
    "conf_type": ConfType,
    "ref": dict[Text, Level] | None,
    "event_level": Level | None,
    "censor_level": Level | None,
}
"""The arguments of queries whose type in JSON does not follow from their type in Python."""


def _query(kind: QueryKind) -> Method:
    """A query takes the arguments of its Python method."""
    required: dict[str, Any] = {}
    optional: dict[str, Any] = {}
    _self, *parameters = inspect.signature(getattr(Queries, kind.name)).parameters.values()
    for parameter in parameters:
        json_type = _QUERY_ARGUMENTS.get(parameter.name) or _QUERY_TYPES.get(parameter.annotation)
        assert json_type is not None, f"add `{parameter.name}` of stats.{kind.name} to _QUERY_ARGUMENTS"
        arguments = required if parameter.default is parameter.empty else optional
        arguments[parameter.name] = json_type
    return Method(kind.summary, shapes.StatsResult, required, optional | {"wait_s": WaitS})


_JOB, _STUDY, _QUERY = {"job": Id}, {"study": Id}, {"query": Id}
_DATA = {
    "data": Annotated[Text, Field(description="One of the `files` of `data.choices`.")],
    "data_set": Annotated[Text, Field(description="One of the `data_sets` of `data.choices`.")],
    "basis": Text,
    "comment": Text,
    **dict.fromkeys(("read_as", "missing", "real"), Texts),
}
_STUDY_DATA = {
    **_DATA,
    **dict.fromkeys(("omit", "drop_incomplete", "drop_undeclared", "include"), Texts),
    "trim_cohorts": bool | None,
    "accept_exact": bool,
    "follow": bool,
}
_AMENDMENTS = {
    "study": StudyId,
    "text": StudyText,
    **dict.fromkeys(("without", "where", "complete", "levels", "numeric", "missing"), Texts),
    **dict.fromkeys(("cuts", "time_grids", "exposures", "derive", "dates", "ranges"), Texts),
    "cohort": Text | None,
    "k": Number | None,
    "disclosure": Text | None,
    "epsilon": float | None,
}
_LINKAGE = {"linkage": Id}
_LINKAGE_CHOICES = {"columns": Texts, "name": Text, "ids_max": Number | None, "read_as": Texts, "comment": Text}
_TRAIL_FILTERS = dict.fromkeys(("data", "person", "org", "since", "until"), Text)

METHODS: Final[Mapping[str, Method]] = {
    "member.status": Method("The state of the member and its connections.", shapes.Status),
    "member.whoami": Method("Your name, roles and assignments.", shapes.Identity),
    "member.waiting": Method(
        "The studies, queries, jobs and linkages that wait for this member's decision.", shapes.Waiting
    ),
    "member.purge": Method(
        "Permanently delete this member's files of an ended job or study. Fails if running work needs them.",
        shapes.Purge,
        {"subject": Id},
        {"dry_run": bool},
    ),
    "data.choices": Method("The data with which you can approve a study or a job.", shapes.DataChoices),
    "data.catalog": Method("The variables of all members' tables.", shapes.Catalog, {}, {"word": Text}),
    "calls.wait": Method("Wait for a slow call. The reply is that call's.", Any, {"call": Text}),
    "studies.list": Method("The most recent studies, newest first.", list[shapes.StudySummary]),
    "studies.get": Method("A study with its plan and recent queries.", shapes.Study, {}, {"study": StudyId}),
    "studies.file": Method("A study's file, to edit for an amendment.", str, {}, {"study": StudyId}),
    "studies.propose": Method("Propose a study, permanently and to all members.", shapes.Outcome, {"text": StudyText}),
    "studies.amend": Method("Propose a new version of a study.", shapes.Outcome, {}, _AMENDMENTS),
    "studies.refresh": Method(
        "Move a study to the owners' latest data. The notes name the owners that must approve that.",
        shapes.Outcome,
        {},
        {"study": StudyId, "timeout_s": Annotated[float, Field(ge=0, description="How long to wait for the owners.")]},
    ),
    "studies.review": Method("Check data against a study's plan.", shapes.StudyReview, _STUDY, _STUDY_DATA),
    "studies.approve": Method("Approve a study.", shapes.Outcome, _STUDY, {**_STUDY_DATA, "allow_without_me": bool}),
    "studies.refuse": Method("Refuse a study. All members see why.", shapes.Outcome, {**_STUDY, "why": Text}),
    "studies.withdraw": Method("End a study.", shapes.Outcome, _STUDY, {"why": Text, "allow_without_me": bool}),
    "studies.allow_without": Method("Permanently allow queries without this data owner.", shapes.Outcome, _STUDY),
    **{f"stats.{name}": _query(kind) for name, kind in KINDS.items()},
    "stats.list": Method("A study's recent queries.", list[shapes.QuerySummary], {}, {"study": StudyId}),
    "stats.get": Method("The state of a query.", shapes.QuerySummary, _QUERY),
    "stats.result": Method(
        "The result of an earlier query.", shapes.StatsResult, _QUERY, {"at": list[float], "wait_s": WaitS}
    ),
    "stats.repetitions": Method(
        "The previous version's successful queries, to repeat.",
        shapes.Repetitions,
        optional={"study": StudyId, "previous": Id},
    ),
    "stats.repeat": Method(
        "Ask an earlier query again. A private one pays again.",
        shapes.StatsResult,
        _QUERY,
        {"study": StudyId, "wait_s": WaitS},
    ),
    "stats.download": Method("A result as a file. HTML is verifiable.", bytes, {**_QUERY, "format": ResultFormat}),
    "stats.cancel": Method("End a query. It still counts against the quota.", shapes.Outcome, _QUERY),
    "stats.approve": Method("Approve a query of a kind that needs it.", shapes.Outcome, _QUERY, {"comment": Text}),
    "stats.refuse": Method("Refuse a query. All members see why.", shapes.Outcome, {**_QUERY, "why": Text}),
    "linkages.list": Method("The most recent linkages, newest first.", list[shapes.LinkageSummary]),
    "linkages.get": Method("A linkage, with what this member has approved and learned.", shapes.Linkage, _LINKAGE),
    "linkages.propose": Method(
        "Propose a linkage, permanently and to all members, and approve it.",
        shapes.Outcome,
        {"data_set": _DATA["data_set"], "id_columns": Texts | Text, "partner": Text, "purpose": Text},
        {**_LINKAGE_CHOICES, "description": Text},
    ),
    "linkages.approve": Method(
        "Approve a linkage. A first approval needs `data_set` and `ids_max`.",
        shapes.Outcome,
        _LINKAGE,
        {**_LINKAGE_CHOICES, "data_set": _DATA["data_set"], "id_columns": Texts | Text},
    ),
    "linkages.refuse": Method("Refuse a linkage. All members see why.", shapes.Outcome, _LINKAGE, {"why": Text}),
    "linkages.stop": Method("Stop a linkage. All members see why.", shapes.Outcome, _LINKAGE, {"why": Text}),
    "approvals.list": Method(
        "What waits for a second approver, with the first one's choices.", list[shapes.WaitingApproval]
    ),
    "approvals.confirm": Method(
        "Approve exactly what the first approver did.", shapes.Outcome, {"approval": Id}, {"comment": Text}
    ),
    "approvals.discard": Method("Drop a first approval.", shapes.WaitingApproval, {"approval": Id}),
    "permits.list": Method("Who may use this member's data now.", list[shapes.PermitSummary], {}, {"all": bool}),
    "permits.show": Method("A permit with its terms, history and releases.", shapes.PermitDetails, {"permit": Id}),
    "permits.stop": Method(
        "End or reject a permit. All members see why.", shapes.Outcome, {"permit": Id}, {"why": Text}
    ),
    "permits.confirm": Method(
        "Accept new keys, or consent that only the ledger shows.", shapes.Outcome, {"permit": Id}, {"comment": Text}
    ),
    "jobs.list": Method("The most recent jobs, newest first.", list[shapes.JobSummary]),
    "jobs.get": Method("A job with its recipe and metrics.", shapes.Job, _JOB),
    "jobs.propose": Method(
        "Propose a job, permanently and to all members. The server does not run its program.",
        shapes.Outcome,
        {"job": Annotated[dict[str, Any], Field(description="The job file. A program has `source`, not `file`.")]},
        {"start": Upload | None, "files": Annotated[list[Upload], Field(max_length=UPLOADS_MAX)]},
    ),
    "jobs.continue_from": Method(
        "Propose a job that resumes from a finished job's model.",
        shapes.Outcome,
        _JOB,
        {"rounds": Number | None, "participants": Texts, "without": Texts},
    ),
    "jobs.evaluate": Method(
        "Propose a job that scores a finished model at these members, who receive it.",
        shapes.Outcome,
        {"model": ModelName, "participants": Texts},
        {"metrics": Texts, "purpose": Text},
    ),
    "jobs.approve": Method(
        "Approve a job. With `ask`, the reply is first a question with its review.",
        shapes.Outcome,
        _JOB,
        {**_DATA, "accept_range": Texts, "unit": Text, "environment": Text, "ask": bool},
    ),
    "jobs.refuse": Method("Refuse a job. All members see why.", shapes.Outcome, {**_JOB, "why": Text}),
    "jobs.withdraw": Method("Withdraw a proposal that still waits for approvals.", shapes.Outcome, _JOB),
    "jobs.start": Method("Start a job without the members that have not approved it.", shapes.Outcome, _JOB),
    "jobs.stop": Method("Stop a job. Its result is the best model so far.", shapes.Outcome, _JOB),
    "jobs.leave": Method("Stop training on this member's data.", shapes.Outcome, _JOB, {"why": Text}),
    "privacy.charge_summary": Method("What approving a job would charge to a budget.", str, _JOB, {"data_set": Text}),
    "programs.get": Method("The source of a job's program.", shapes.Program, _JOB),
    "programs.allow": Method("Let any job run this job's program here.", shapes.Program, _JOB),
    "models.list": Method("The models of a job's recent rounds, oldest first.", list[shapes.ModelVersion], _JOB),
    "models.download": Method("A model's file.", bytes, {"model": ModelName}),
    "audit.trail": Method("The audit trail.", shapes.AuditReport, {}, {**_TRAIL_FILTERS, "last": Number}),
    "audit.export": Method("The audit trail as CSV.", bytes, {}, _TRAIL_FILTERS),
    "model_cards.create": Method("The verifiable card of a job's result, in HTML.", bytes, _JOB),
}

READS: Final = frozenset(
    (
        *("member.status", "member.whoami", "member.waiting", "data.choices", "data.catalog", "calls.wait"),
        *("studies.list", "studies.get", "studies.file", "studies.review", "stats.list", "stats.get", "stats.result"),
        *("stats.repetitions", "stats.download", "approvals.list", "permits.list", "permits.show", "jobs.list"),
        *("jobs.get", "privacy.charge_summary", "programs.get", "models.list", "models.download", "audit.trail"),
        *("audit.export", "model_cards.create"),
    )
)
"""The methods that are safe to repeat. Those that return a file must be among them."""


def path_of(method: str) -> str:
    """The path of a method such as `stats.glm`, below the dashboard's address."""
    return f"{PREFIX}/{method.replace('.', '/')}"
