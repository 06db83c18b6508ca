"""The operations on studies and their queries."""

import datetime
from pathlib import Path
from typing import Annotated, Final, Literal

from pydantic import Field, InstanceOf

from node.analytics.spec.kinds import KINDS, QueryKind
from node.app.operations.arguments import (
    APPROVAL_DATA,
    APPROVAL_FILE,
    Accept,
    FormFile,
    Id,
    Number,
    ResultFormat,
    StudyId,
    StudyText,
    Text,
    Texts,
    WaitS,
)
from node.app.operations.roles import ADMIN, ANALYST, APPROVER, EVERYONE, Needs, Rule
from node.app.operations.row import Form, Method, Operation, Read, on_client

QUERIES: Final = tuple(f"stats.{kind}" for kind in KINDS)

_STUDY = {"study": Id}
_QUERY = {"query": Id}
_WITHOUT_ME = {"allow_without_me": Annotated[bool, Needs("studies.allow_without")]}
_STUDY_DATA = {
    **APPROVAL_DATA,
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
    "accept": Accept,
}
AMENDED_IN_FORM: Final = (
    *("where", "cohort", "complete", "derive", "levels"),
    *("cuts", "time_grids", "ranges", "epsilon", "disclosure"),
)
"""What the dashboard's form can change. Its confirmation repeats each of these."""
_DRAFT = {
    **dict.fromkeys(("from_catalog", "unit", "name", "purpose"), Text),
    **dict.fromkeys(("investigator", "contact", "ethics_reference", "description"), Text),
    **dict.fromkeys(("owners", "analysts", "without", "subgroups", "ranges", "read_as"), Texts),
    **dict.fromkeys(("accept_header", "confirmed_public", "discard_edits"), bool),
    "disclosure": Literal["guarded", "exact", "private"],
    "epsilon": Annotated[float, Field(ge=0.01, le=1000)],
    "expires": datetime.date,
    "quota": Number,
    "text": str,
    "accept": Accept,
}
"""The optional fields of a new study's review, which each of its buttons submits."""
_QUERY_FIELDS = {
    **dict.fromkeys(("outcome", "row", "column", "time", "event", "event_level", "by"), Text),
    **dict.fromkeys(("formula", "family", "cohort", "weights"), Text),
    **dict.fromkeys(("variables", "terms", "where", "ref", "contrasts"), Texts),
    **dict.fromkeys(("tests", "ranges", "fisher", "competing", "robust", "anova", "auc"), bool),
    **dict.fromkeys(("ph_test", "concordance", "meta_analysis", "again"), bool),
    "at": list[float],
    "impute": Number,
    "spend": Annotated[float, Field(ge=0.001, le=100)],
}
"""The fields of the forms of all kinds of query. `node.web.query_forms` says which each has."""


def _query(kind: QueryKind) -> Operation:
    """`node.api.http.methods` adds the arguments of the query's Python method."""
    method = Method(kind.summary, "StatsResult", optional={"wait_s": WaitS})
    return Operation(f"stats.{kind.name}", Rule(assigned="study"), "results", method, commands=(f"stats {kind.name}",))


ROWS: Final = (
    Operation(
        "studies.list",
        EVERYONE,
        "ledger",
        Read("The most recent studies, newest first.", "list[StudySummary]"),
        commands=("study list",),
    ),
    Operation(
        "studies.get",
        EVERYONE,
        "ledger",
        Read("A study with its plan and recent queries.", "Study", optional={"study": StudyId}),
        commands=("study show",),
    ),
    Operation(
        "studies.file",
        EVERYONE,
        "ledger",
        Read("A study's file, to edit for an amendment.", str, optional={"study": StudyId}),
    ),
    Operation(
        "studies.propose",
        ANALYST,
        "ledger",
        Method("Propose a study, permanently and to all members.", "Outcome", {"text": StudyText}, {"accept": Accept}),
        form=Form({"file": FormFile}, {"accept": Accept}),
        commands=("study propose",),
    ),
    Operation(
        "studies.new",
        ANALYST,
        "ledger",
        form=Form(
            optional={
                "upload": InstanceOf[Path],
                "stored": Annotated[Text, Needs("models.score")],
                "draft": Text,
                **_DRAFT,
            }
        ),
    ),
    Operation("studies.propose_draft", ANALYST, "ledger", form=Form({"draft": Text}, _DRAFT)),
    Operation(
        "studies.amend",
        Rule(assigned="study"),
        "ledger",
        Method("Propose a new version of a study.", "Outcome", optional=_AMENDMENTS),
        form=Form(_STUDY, {name: _AMENDMENTS[name] for name in (*AMENDED_IN_FORM, "accept")}),
        commands=("study amend",),
    ),
    Operation(
        "studies.refresh",
        Rule(assigned="study"),
        "ledger",
        Method(
            "Move a study to the owners' latest data. The notes name the owners that must approve that.",
            "Outcome",
            optional={
                "study": StudyId,
                "timeout_s": Annotated[float, Field(ge=0, description="How long to wait for the owners.")],
                "accept": Accept,
            },
        ),
        form=Form(_STUDY, {"accept": Accept}),
        commands=("study refresh",),
    ),
    Operation(
        "studies.review",
        APPROVER,
        "values",
        Read("Check data against a study's plan.", "StudyReview", _STUDY, _STUDY_DATA),
    ),
    Operation(
        "studies.approve",
        APPROVER,
        "values",
        Method("Approve a study.", "Outcome", _STUDY, {**_STUDY_DATA, **_WITHOUT_ME}),
        form=Form(optional=APPROVAL_FILE, extends_http=True),
        is_two_person=True,
        commands=("study approve",),
    ),
    Operation(
        "studies.refuse",
        APPROVER,
        "ledger",
        Method("Refuse a study. All members see why.", "Outcome", {**_STUDY, "why": Text}),
        has_form=True,
        commands=("study refuse",),
    ),
    Operation(
        "studies.withdraw",
        APPROVER,
        "records",
        Method("End a study.", "Outcome", _STUDY, {"why": Text, "with_derived": bool, **_WITHOUT_ME}),
        has_form=True,
        commands=("study withdraw",),
    ),
    Operation(
        "studies.allow_without",
        ADMIN,
        "ledger",
        Method("Permanently allow queries without this data owner.", "Outcome", _STUDY),
        has_form=True,
        commands=("study allow-without-me",),
    ),
    on_client("studies.draft", "study new"),
    *map(_query, KINDS.values()),
    Operation("stats.ask", Rule(assigned="study"), "ledger", form=Form({**_STUDY, "kind": Text}, _QUERY_FIELDS)),
    Operation(
        "stats.list",
        EVERYONE,
        "ledger",
        Read("A study's recent queries.", "list[QuerySummary]", optional={"study": StudyId}),
    ),
    Operation("stats.get", EVERYONE, "ledger", Read("The state of a query.", "QuerySummary", _QUERY)),
    Operation(
        "stats.result",
        Rule(assigned="query"),
        "results",
        Read("The result of an earlier query.", "StatsResult", _QUERY, {"at": list[float], "wait_s": WaitS}),
        commands=("stats show",),
    ),
    Operation(
        "stats.repetitions",
        Rule(assigned="study"),
        "ledger",
        Read(
            "The previous version's successful queries, to repeat.",
            "Repetitions",
            optional={"study": StudyId, "previous": Id},
        ),
    ),
    Operation(
        "stats.repeat",
        Rule(assigned="study"),
        "results",
        Method(
            "Ask an earlier query again. A private one pays again.",
            "StatsResult",
            _QUERY,
            {"study": StudyId, "wait_s": WaitS},
        ),
        form=Form({**_STUDY, **_QUERY}),
    ),
    Operation(
        "stats.download",
        Rule(assigned="query"),
        "results",
        Read("A result as a file. HTML is verifiable.", bytes, {**_QUERY, "format": ResultFormat}),
    ),
    Operation(
        "stats.cancel",
        Rule(assigned="query"),
        "ledger",
        Method("End a query. It still counts against the quota.", "Outcome", _QUERY),
        has_form=True,
        commands=("stats cancel",),
    ),
    Operation(
        "stats.approve",
        APPROVER,
        "values",
        Method("Approve a query of a kind that needs it.", "Outcome", _QUERY, {"comment": Text}),
        has_form=True,
        commands=("stats approve",),
    ),
    Operation(
        "stats.refuse",
        APPROVER,
        "ledger",
        Method("Refuse a query. All members see why.", "Outcome", {**_QUERY, "why": Text}),
        has_form=True,
        commands=("stats refuse",),
    ),
    on_client("stats.rehearse", "stats answer-call"),
    on_client("stats.rerun", "study rerun"),
)
