"""The operations on data sets: storing and linking them."""

from typing import Annotated, Any, Final

from pydantic import Field

from node.app.operations.arguments import APPROVAL_DATA, Accept, FormFile, Id, Number, Text, Texts, Upload
from node.app.operations.roles import ADMIN, APPROVER, EVERYONE, Rule
from node.app.operations.row import Form, Method, Operation, Read

_ID_FILE = Annotated[
    list[Upload],
    Field(max_length=1, description="A file that has one id on each line, or a table that has the column."),
]
_DATA_FILE = Annotated[list[Upload], Field(max_length=1, description="The table, or another file. It is required.")]
_DESCRIPTION = {"name": Text, "label": Text, "purpose": Text}
_READING = {"read_as": Texts, "accept_header": bool, "accept": Accept}
_REBUILT = Annotated[list[Text], Field(max_length=1, description="One data set. Default: all that are out of date.")]
"""A named data set is always rebuilt, so the call that confirms a second one would repeat the first."""
_EXCLUSION_CHOICES = {"read_as": Texts, "also": Texts}
_LINKAGE = {"linkage": Id}
_LINKAGE_CHOICES = {
    "columns": Texts,
    "name": Text,
    "ids_max": Number | None,
    "read_as": Texts,
    "comment": Text,
    "accept": Accept,
}

ROWS: Final = (
    Operation(
        "data.choices",
        APPROVER,
        "records",
        Read("The data with which you can approve a study or a job.", "DataChoices"),
    ),
    Operation(
        "data.catalog",
        EVERYONE,
        "ledger",
        Read("The variables of all members' tables.", "Catalog", optional={"word": Text}),
        commands=("data catalog",),
    ),
    # Seeing the notes about this member's rows.
    Operation("data.notes", APPROVER, "values"),
    Operation(
        "data.add",
        ADMIN,
        "values",
        Method(
            "Encrypt an uploaded file into the vault, and register it. Reusing a name adds a version.",
            "Outcome",
            _DESCRIPTION,
            {"files": _DATA_FILE, "schema": Text, "replicas": Number, "revert": bool, **_READING},
        ),
        form=Form({"path": FormFile, **_DESCRIPTION}, {**_READING, "revert": bool}),
        commands=("data add",),
    ),
    Operation(
        "data.rebuild",
        ADMIN,
        "values",
        Method(
            "Update the data sets that are out of date. Each step has its own question, and a confirmed call resumes.",
            dict[str, Any],
            optional={"names": _REBUILT, "relink": bool, "accept": Accept},
        ),
        form=Form(optional={"names": Texts | Text, "relink": bool, "accept": Accept}),
        commands=("data rebuild",),
    ),
    Operation(
        "data.join",
        ADMIN,
        "values",
        form=Form(
            {"left": Text, "right": Text, "on": Text, "name": Text},
            {"how": Text, "first": Text, "last": Text, "label": Text, "purpose": Text, **_READING},
        ),
    ),
    Operation(
        "data.drop_columns",
        ADMIN,
        "values",
        form=Form({"table": Text, "name": Text, "omit": Texts}, {"read_as": Texts, "accept": Accept}),
    ),
    Operation("data.lineage", Rule(("auditor", "approver")), "records"),
    Operation(
        "data.exclude",
        ADMIN,
        "values",
        Method(
            "Exclude persons who have opted out. Pass their `ids`, or upload a file of them.",
            dict[str, Any],
            {"name": Text, "column": Text},
            {"ids": list[Text | int], "files": _ID_FILE, **_EXCLUSION_CHOICES},
        ),
        form=Form({"name": Text, "column": Text, "ids": list[Text]}, _EXCLUSION_CHOICES),
        commands=("data exclude",),
    ),
    Operation(
        "data.erase",
        ADMIN,
        "values",
        Method("Delete the versions that opt-outs have retired.", dict[str, Any], optional={"name": Text | None}),
        form=Form({"name": Text}),
        commands=("data erase",),
    ),
    Operation(
        "data.resume",
        ADMIN,
        "records",
        Method(
            "Confirm that what a restore or an opt-out has paused has no excluded person.",
            None,
            {"name": Text},
            {"version": Number | None},
        ),
        has_form=True,
        commands=("data resume",),
    ),
    Operation(
        "data.list",
        ADMIN,
        "records",
        Read("Registered data sets, with this member's grants and downloads.", "list[ListedDataSet]"),
        commands=("data list",),
    ),
    Operation(
        "data.remove",
        ADMIN,
        "records",
        Method(
            "Delete fetched data from the vault. This member's own data sets can be removed only on the server.",
            dict[str, Any],
            {"name": Text},
            {"version": Number | None, "with_derived": bool, "ended": bool, "accept": Accept},
        ),
        has_form=True,
        commands=("data remove",),
    ),
    Operation(
        "linkages.list",
        EVERYONE,
        "ledger",
        Read("The most recent linkages, newest first.", "list[LinkageSummary]"),
        commands=("linkage list",),
    ),
    Operation(
        "linkages.get",
        APPROVER,
        "values",
        Read("A linkage, with what this member has approved and learned.", "Linkage", _LINKAGE),
        commands=("linkage show",),
    ),
    Operation(
        "linkages.propose",
        APPROVER,
        "values",
        Method(
            "Propose a linkage, permanently and to all members, and approve it.",
            "Outcome",
            {"data_set": APPROVAL_DATA["data_set"], "id_columns": Texts | Text, "partner": Text, "purpose": Text},
            {**_LINKAGE_CHOICES, "description": Text},
        ),
        has_form=True,
        commands=("linkage propose",),
    ),
    Operation(
        "linkages.approve",
        APPROVER,
        "values",
        Method(
            "Approve a linkage. A first approval needs `data_set` and `ids_max`.",
            "Outcome",
            _LINKAGE,
            {**_LINKAGE_CHOICES, "data_set": APPROVAL_DATA["data_set"], "id_columns": Texts | Text, "repeat_under": Id},
        ),
        has_form=True,
        is_two_person=True,
        commands=("linkage approve",),
    ),
    Operation(
        "linkages.refuse",
        APPROVER,
        "ledger",
        Method("Refuse a linkage. All members see why.", "Outcome", _LINKAGE, {"why": Text}),
        has_form=True,
        commands=("linkage refuse",),
    ),
    Operation(
        "linkages.stop",
        APPROVER,
        "records",
        Method("Stop a linkage. All members see why.", "Outcome", _LINKAGE, {"why": Text, "with_derived": bool}),
        has_form=True,
        commands=("linkage stop",),
    ),
)
