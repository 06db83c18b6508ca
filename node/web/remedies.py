"""Shows the remedies of a message as form controls and links, for a user who has no terminal.

A marked option becomes a `Control` on the page that reports the refusal, if the action's form has that argument. A
command becomes a link to the `Place` that has its form.
"""

import re
from typing import Annotated, Any, Final, NamedTuple, get_args, get_origin

from node.analytics.data.choices import split_pair
from node.app.operations.table import OPERATIONS, form_actions
from node.base.messages import Message, Remedy

REMEDIES_MAX: Final = 200
# The dashboard translates the texts of these tables; each needs an entry in its catalogues.
READING_LABELS: Final = {
    "missing": "In column {column}, {value} means that the value is missing.",
    "real": "In column {column}, {value} is a real value.",
    "omit": "Take part without column {column}.",
    "include": "Use column {column}, which is not one that I left out before.",
    "drop_incomplete": "Leave out the rows that have no value in column {column}.",
    "drop_undeclared": "Leave out the rows with an unexpected value in column {column}.",
    "read_as": "Read the file as: {column}",
}
ENCODINGS: Final = {
    "gb18030": "Simplified Chinese (GBK, GB18030)",
    "cp950": "Traditional Chinese (Big5)",
    "cp1252": "Western European (cp1252)",
    "cp1250": "Central European (cp1250)",
    "utf-16": "UTF-16",
}
"""What a page calls the text encodings that it offers."""
LABELS: Final = {
    **READING_LABELS,
    "accept": "I have read the finding {column}, and accept it.",
    "also": "Also exclude these persons from {column}.",
    "unit": "Protect the persons that column {column} identifies.",
    "environment": "Run the program in the environment {column}.",
}
"""The label of a control that passes a suggested value, by argument."""
ACCEPTANCES: Final = {"shows-who-left": "I accept that the recipient can see who has opted out."}
"""The findings whose acceptance has a label of its own."""
FLAG_LABELS: Final = {
    "outside_agreement": "Allow this outside our agreements, which then neither limit nor end it.",
    "revert": "Make this earlier data the latest version again.",
    "with_derived": "Include the derived data sets.",
}
"""Only flags that resolve a refusal. A message may also mention a flag because it is the cause."""
FIELD_NAMES: Final = {
    "missing": "Codes that mean missing",
    "real": "Real values",
    "read_as": "Format hints",
    "omit": "Columns to leave out",
    "include": "Columns to use",
    "data": "Data",
    "data_set": "Data set",
    "basis": "Grant",
    "unit": "Column that identifies persons",
    "environment": "Environment",
    "site_arguments": "Arguments at your site",
    "on": "Column of ids",
    "first": "Keep the earliest row by",
    "last": "Keep the latest row by",
    "ids_max": "Most identifiers to test",
    "accept_exact": "Accept the risks of an exact study",
    "follow": "Approve later versions automatically",
    "allow_without_me": "Allow queries without this member",
    "by": "Group by",
    "cohort": "Cohort",
    "complete": "Columns in which the new cohort is complete",
    "cuts": "Cut points",
    "derive": "Derived columns",
    "disclosure": "Disclosure rules",
    "levels": "Levels to add",
    "ranges": "Public ranges",
    "spend": "Share of the budget to spend, in %",
    "time_grids": "Time grids",
    "where": "Conditions",
}
"""What a page calls an option for which the message suggests no value. Others get their own name, in words."""


class Control(NamedTuple):
    """A checkbox or radio button that passes `text` to an argument of the action."""

    argument: str
    text: str
    column: str = ""
    value: str = ""
    is_list: bool = True
    """Whether `text` is added to a list. Otherwise it replaces the argument."""
    needs: str = ""
    """An operation that the user must be allowed too, if the action's roles are not enough."""

    @property
    def label(self) -> str:
        """An English format string, filled in from `column` and `value`."""
        if self.argument == "accept" and self.text in ACCEPTANCES:
            return ACCEPTANCES[self.text]
        return ENCODINGS.get(self.encoding) or FLAG_LABELS.get(self.argument) or LABELS[self.argument]

    @property
    def encoding(self) -> str:
        """The text encoding that it chooses, if any. A file has only one."""
        setting, _, value = self.text.partition("=")
        return value if (self.argument, setting) == ("read_as", "encoding") else ""

    @property
    def field(self) -> str:
        """Its name in the form."""
        return f"{self.argument}[]" if self.is_list else self.argument

    @property
    def is_about_reading(self) -> bool:
        """Whether it says how to read a table."""
        return self.argument in READING_LABELS


class Place(NamedTuple):
    """Where the dashboard has the form for a command."""

    action: str
    label: str
    page: str
    object_page: str = ""
    """The page to use if the message gives the command an id."""
    id: str = ""
    """That id, which tells apart several links with one label."""


PLACES: Final = {
    "agreement draft": Place("agreements.draft", "Draft an agreement", "/agreements/new"),
    "agreement sign": Place("agreements.sign", "Sign an agreement, or grant under it", "/data", "/agreements/{id}"),
    "approval confirm": Place("approvals.confirm", "Approve as the second person", "/approvals"),
    "contract deploy": Place("contracts.deploy", "Deploy an access contract", "/contracts/edit"),
    "contract upgrade": Place("contracts.upgrade", "Upgrade an access contract", "/data"),
    "data add": Place("data.add", "Add a data set", "/data"),
    "data cancel": Place("requests.cancel", "Withdraw a request", "/data", "/requests/{id}"),
    "data erase": Place("data.erase", "Erase retired versions", "/data#erasures"),
    "data exclude": Place("data.exclude", "Exclude persons", "/data"),
    "data fetch": Place("sharing.fetch", "Fetch the data", "/data"),
    "data join": Place("data.join", "Join two data sets", "/data"),
    "data rebuild": Place("data.rebuild", "Review and rebuild", "/data#lineage"),
    "data request": Place("requests.ask", "Request access", "/data"),
    "data resume": Place("data.resume", "Resume a paused data set", "/data"),
    "data revoke": Place("requests.revoke", "Revoke a grant", "/data", "/requests/{id}"),
    "data unauthorize": Place("sharing.unauthorize", "Revoke an authorization", "/data"),
    "job continue": Place("jobs.continue_from", "Continue a job", "/jobs", "/jobs/{id}"),
    "job approve": Place("jobs.approve", "Approve a job", "/jobs", "/jobs/{id}"),
    "job leave": Place("jobs.leave", "Leave a job", "/jobs", "/jobs/{id}"),
    "job stop": Place("jobs.stop", "Stop a job", "/jobs", "/jobs/{id}"),
    "job withdraw": Place("jobs.withdraw", "Withdraw a job", "/jobs", "/jobs/{id}"),
    "linkage approve": Place("linkages.approve", "Review the linkage", "/data", "/linkages/{id}"),
    "linkage propose": Place("linkages.propose", "Propose a linkage", "/data"),
    "linkage stop": Place("linkages.stop", "Stop a linkage", "/data", "/linkages/{id}"),
    "model restore": Place("models.restore", "Restore a model", "/jobs", "/jobs/{id}"),
    "permit accept": Place("permits.accept", "Accept a job's findings", "/jobs", "/jobs/{id}"),
    "permit confirm": Place("permits.confirm", "Confirm or extend a permit", "/permits", "/permits?id={id}"),
    "permit stop": Place("permits.stop", "Stop a permit", "/permits", "/permits?id={id}"),
    "resource lease": Place("resources.lease", "Lease resources", "/resources"),
    "resource offer": Place("resources.offer_machine", "Offer a machine", "/resources"),
    "stats approve": Place("stats.approve", "Approve a query", "/studies", "/queries/{id}"),
    "stats cancel": Place("stats.cancel", "Cancel the query", "/studies", "/queries/{id}"),
    "study allow-without-me": Place(
        "studies.allow_without", "Allow queries without this member", "/studies", "/studies/{id}"
    ),
    "study amend": Place("studies.amend", "Amend the study", "/studies", "/studies/{id}"),
    "study approve": Place("studies.approve", "Approve a study", "/studies", "/studies/{id}"),
    "study withdraw": Place("studies.withdraw", "Withdraw from a study", "/studies", "/studies/{id}"),
    "task approve": Place("tasks.approve", "Approve a task", "/resources"),
    "task retry": Place("tasks.retry", "Retry a task", "/resources", "/tasks/{id}"),
    "task stop": Place("tasks.stop", "Stop a task", "/resources", "/tasks/{id}"),
}
_COMMAND: Final = re.compile(r"\blepton ([a-z]+ [a-z-]+)(?: ([0-9a-f]{8,64})\b)?")
"""Receipts and peers' messages are plain text, so commands are found by their words."""


def controls_for(message: str, action: str) -> list[Control]:
    """The remedies of a message that the action's form accepts, grouped by column."""
    if action not in form_actions():
        return []
    form = OPERATIONS[action].form_fields()
    restricted = OPERATIONS[action].restricted_arguments()
    controls = []
    for remedy in Message(message).remedies:
        hint = form.optional.get(remedy.argument)
        control = control_of(remedy, action)
        if hint is not None and control is not None:
            controls.append(control._replace(is_list=_is_list(hint), needs=restricted.get(remedy.argument, "")))
    controls.sort(key=lambda control: (control.column, control.value))
    return controls[:REMEDIES_MAX]


def control_of(remedy: Remedy, action: str = "") -> Control | None:
    """The control that would apply a remedy; None if it has no label, or leaves its value to the reader."""
    argument, text = remedy.argument, remedy.value
    if argument in FLAG_LABELS:
        return Control(argument, "yes", is_list=False)
    if text is None or argument not in LABELS:
        return None
    if argument not in ("missing", "real"):
        return Control(argument, text, column=text)
    # The label must split COLUMN=VALUE where the action will.
    if action == "studies.approve":
        column, value = split_pair(text)
    else:
        column, _, value = text.rpartition("=")
    return Control(argument, text, column, value)


def places_for(*messages: str) -> list[Place]:
    """Where the dashboard does what these messages advise as commands. Each `page` is ready to link to."""
    places = []
    for command, id_ in _COMMAND.findall("\n".join(messages)):
        if (place := PLACES.get(command)) is None:
            continue
        if id_ and place.object_page:
            place = place._replace(page=place.object_page.format(id=id_), id=id_)
        places.append(place)
    return list(dict.fromkeys(places))[:REMEDIES_MAX]


def _is_list(hint: Any) -> bool:
    if get_origin(hint) is Annotated:
        hint = get_args(hint)[0]
    return get_origin(hint) is list
