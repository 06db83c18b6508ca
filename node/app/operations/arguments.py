"""The types and limits of the HTTP API's arguments and of the dashboard's form fields."""

from pathlib import Path
from typing import Annotated, Final, Literal

from pydantic import Field, InstanceOf

from node.app.operations.roles import Needs

WAIT_S_MAX: Final = 40.0
"""The largest `wait_s` that is accepted."""
UPLOADS_MAX: Final = 65
"""A job's initial parameters and its extra files, or a task's files."""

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
Accept = Annotated[
    Texts, Field(description="Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.")
]
"""If the operation's own roles may not approve what the finding risks, mark it with `Needs`."""
FormFile = InstanceOf[Path] | Text
"""In a form, an uploaded file or a path on the server. Only an admin may name a path."""
Number = Annotated[int, Field(ge=0, lt=1 << 63)]
Level = Text | int
StudyText = Annotated[str, Field(description="The text of a study file, in TOML.")]
WaitS = Annotated[float, Field(ge=0, le=WAIT_S_MAX, description="Seconds to wait for the result, up to 8.")]
Spend = Annotated[str, Field(max_length=100, description="In a private study, a share of its budget, such as `30%`.")]
ResultFormat = Literal["html", "xlsx", "csv", "svg", "txt", "json"]

APPROVAL_DATA = {
    "data": Annotated[Text, Field(description="One of the `files` of `data.choices`."), Needs("server.files")],
    "data_set": Annotated[Text, Field(description="One of the `data_sets` of `data.choices`.")],
    "basis": Text,
    "comment": Text,
    "accept": Accept,
    **dict.fromkeys(("read_as", "missing", "real"), Texts),
}
"""The arguments that choose the data of an approval."""
APPROVAL_FILE = {"data": Annotated[FormFile, Needs("server.files")]}
"""In a form, an approval's data may also be an upload."""
