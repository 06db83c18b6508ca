"""The JSON documents of the HTTP API.

Those from `node.api.shapes` list the fields that may leave the server, so a new field stays there until it is added.
"""

from dataclasses import dataclass
from typing import Annotated, Any, NotRequired, TypedDict, get_args, get_origin, get_type_hints, is_typeddict

from pydantic import PlainSerializer

from node.analytics.reports import report as reports
from node.analytics.reports.render.panels import Panels
from node.analytics.reports.render.survival import SurvivalFigure
from node.api import approvals, audit, permit_shapes, repetitions, shapes
from node.edge.rpc import compute_shapes, contract_shapes, data_shapes, linkage_shapes

_JOB_SUMMARY = (
    "id name purpose state reason proposer rounds boosting minimum queued_behind deadline_ms weight_cap participants "
    "approved rows weights training_round phase cohort awaited upgrade_helps shortfall missing failing false_sums "
    "contributors absent left_out used model model_round model_path patience start_with aggregation privacy_cost "
    "privacy_unit about keep_until server_optimizer stopped_here pooled_metrics evaluation rotates measures "
    "lacks_quorum offline is_stopping needs_program"
)
_STUDY_SUMMARY = (
    "id name purpose state reason proposer proposed_ms owners analysts sites awaited paused kinds quota used "
    "blocked expires_ms amends superseded_by about keep_until privacy is_refresh deferred following"
)
FIELDS: dict[type, str] = {
    shapes.Status: "org network chain height head_digest head_time_ms protocol version peers halted job training_round "
    "purge_notices findings problems standing",
    shapes.Peer: "org connected height",
    shapes.StudySummary: _STUDY_SUMMARY,
    shapes.Study: f"{_STUDY_SUMMARY} plan queries notes allow_without comparisons omitted changes_only_data",
    shapes.QuerySummary: "id study analyst proposed_ms query state reason rule advice awaited sites masked round "
    "digest decision cost refunded stopped_here",
    shapes.JobSummary: _JOB_SUMMARY,
    shapes.Job: f"{_JOB_SUMMARY} notes unused_rounds figures parent stopped_because recipe privacy protections",
    shapes.ModelVersion: "job training_round model is_result created_ms parent metric score together pooled_scores "
    "members here contributors path",
}
LOCAL_FIELDS: dict[str, tuple[str, Any]] = {
    **dict.fromkeys(("model_path", "path"), ("server.files", None)),
    "findings": ("server.files", []),
    "here": ("data.notes", None),
    **dict.fromkeys(("training_loss", "validation_loss", "pooled_scores", "mean_scores"), ("jobs.metrics", None)),
    "score": ("jobs.metrics", None),
    "notes": ("data.notes", []),
}
"""The fields that hold paths or describe this member's own rows: the permission to see each, and what others get."""


def document(name: str, fields: dict[str, Any]) -> Any:
    """The type of a JSON object with these fields."""
    return TypedDict(name, fields)  # type: ignore[operator]


def _field(shape: type, name: str, hint: Any) -> Any:
    """The context of the serialization is the user's `may`."""
    if name not in LOCAL_FIELDS or shape is audit.AuditReport:
        return _public(hint)
    action, blank = LOCAL_FIELDS[name]
    hint = _public(hint)
    return Annotated[hint, PlainSerializer(lambda value, info: value if info.context(action) else blank, hint)]


def _public(shape: Any) -> Any:
    """The type with only the listed fields."""
    if is_typeddict(shape):
        hints = get_type_hints(shape)
        names = FIELDS[shape].split() if shape in FIELDS else hints
        fields = {name: _field(shape, name, hints[name]) for name in names}
        optional = {name: NotRequired[hint] for name, hint in fields.items() if name in shape.__optional_keys__}
        public = document(shape.__name__, fields | optional)
        public.__doc__ = shape.__doc__
        return _PUBLIC.setdefault(shape, public)
    arguments = get_args(shape)
    if get_origin(shape) in (list, dict):
        return get_origin(shape)[tuple(map(_public, arguments))]
    return _public(arguments[0]) | None if arguments[1:] == (type(None),) else shape


_PUBLIC: dict[type, Any] = {}
Status, JobSummary, Job = _public(shapes.Status), _public(shapes.JobSummary), _public(shapes.Job)
StudySummary, Study = _public(shapes.StudySummary), _public(shapes.Study)
StudyReview, QuerySummary = _public(shapes.StudyReview), _public(shapes.QuerySummary)
WaitingApproval = _public(approvals.WaitingApproval)
PermitSummary = _public(permit_shapes.PermitSummary)
PermitDetails = _public(permit_shapes.PermitDetails)
LinkageSummary, Linkage = _public(linkage_shapes.LinkageSummary), _public(linkage_shapes.Linkage)
InboxEntry = _public(shapes.InboxEntry)
JobChanges = _public(shapes.JobChanges)
Purge = _public(shapes.Purge)
Catalog = _public(shapes.Catalog)
Agreement = _public(shapes.Agreement)
Request = _public(shapes.Request)
GrantReview = _public(data_shapes.GrantReview)
ContractCheck = _public(contract_shapes.ContractCheck)
Task, TaskResult = _public(compute_shapes.Task), _public(compute_shapes.TaskResult)
TaskResultOrNone = TaskResult | None
ItemLog, Submission = _public(compute_shapes.ItemLog), _public(compute_shapes.Submission)
Lending, Lease = _public(compute_shapes.Lending), _public(compute_shapes.Lease)
Arrival = _public(shapes.Arrival)
ListedDataSet = _public(shapes.ListedDataSet)
Repetitions = _public(repetitions.Repetitions)
ModelVersion, AuditReport = _public(shapes.ModelVersion), _public(audit.AuditReport)


class Identity(TypedDict):
    """The user that a token belongs to."""

    name: str
    org: str
    roles: list[str]
    studies: list[str]
    """The ids of the studies and jobs that it is assigned to."""
    methods: list[str]
    """The methods that its roles permit."""


class Waiting(TypedDict):
    """What waits for this member's decision."""

    studies: list[StudySummary]  # type: ignore[valid-type]
    queries: list[QuerySummary]  # type: ignore[valid-type]
    jobs: list[JobSummary]  # type: ignore[valid-type]
    linkages: NotRequired[list[LinkageSummary]]  # type: ignore[valid-type]
    inbox: list[InboxEntry]  # type: ignore[valid-type]
    """Everything that the user's roles can decide, of any kind."""


class DataChoices(TypedDict):
    """The values of `data_set` and `data` in an approval."""

    data_sets: list[str]
    files: list[str]


class Program(TypedDict):
    """A job's custom program."""

    digest: str
    source: str
    allowed: bool


class Outcome(TypedDict):
    """A transaction. Its id is also that of the study or job that it proposed.

    The `code` of an approval that waits for a second person is `second-approver`, and that of a withdrawal that is in
    force here but not yet on the ledger is `pending`.
    """

    id: str
    final: bool
    height: int
    accepted: bool
    code: str
    reason: str
    notes: list[str]


@dataclass(frozen=True, slots=True)
class Report(reports.Report):
    """Everything that is printed or saved for a query."""

    figure: SurvivalFigure | Panels | reports.Figure | None = None


class StatsResult(TypedDict):
    """A query's result. `report.json` has the numbers by name, and `report.tables` has them as they are printed."""

    id: str | None
    """Null for a dry run."""
    report: Report


class Review(TypedDict):
    """The review of a study or a job. `summary` and `details` have pairs of a label and a text."""

    title: str
    summary: list[list[str]]
    warnings: list[str]
    details: list[list[str]]
    changes: NotRequired[shapes.JobChanges | None]


class Question(TypedDict):
    """What to read before confirming. `rows` become permanently visible to all members."""

    words: str
    subject: str
    columns: list[str]
    rows: list[list[str]]
    notes: list[str]
    review: NotRequired[Review]


class Remedy(TypedDict):
    """An argument to change. The text names it as a command-line option, between the code points `start` and `end`."""

    argument: str
    value: str | None
    """Null for a flag, or if the message suggests no value."""
    start: int
    end: int


class Finding(TypedDict, total=False):
    """What a part of a message says, as data. All values of `fields` and `remedies` are also in its text."""

    code: str
    severity: str
    """`error`, `warning` or `note`."""
    fields: dict[str, str]
    remedies: list[Remedy]


class Meaning(Finding, total=False):
    """What a whole message says. `findings` are its parts that have a code, outermost first, such as one per column."""

    findings: list[Finding]


class MessageDetails(Meaning):
    """The meaning of the text at `path` in the reply. `layout` is for Lepton's own client."""

    path: list[str | int]
    layout: list[Any]


class ErrorDetails(Meaning, total=False):
    """The fields of some types of error."""

    query: str
    rule: str
    outcome: Outcome
    question: Question
    digest: str
    remembered_s: float


class Error(ErrorDetails):
    """Why a call failed. `type` is the name of the Python client's exception."""

    type: str
    message: str


class Poll(TypedDict):
    """The call that continues an unfinished one."""

    method: str
    arguments: dict[str, str]
