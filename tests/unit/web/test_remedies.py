"""The remedies of a refusal become checkboxes, whatever the names of its columns."""

import csv
from types import SimpleNamespace

import pytest
from starlette.requests import Request

from node.analytics.data.choices import parse_choices, remedy
from node.analytics.data.reading import read_rows
from node.analytics.errors import AnalyticsError
from node.analytics.spec.plan import parse_plan
from node.app.daemon.studies.amendments import why_undecided
from node.app.operations.table import form_actions
from node.base.message_layouts import pack, unpack
from node.base.messages import Message
from node.learning.data.advice import missing_options
from node.tables import SuspectedCode, describe_codes, file_source
from node.web.pages import Pages
from node.web.permissions import User
from node.web.remedies import PLACES, Control, controls_for, places_for

pytestmark = pytest.mark.tier("ci")

COLUMNS = [
    *("weight", "Body weight (kg)", "patient's", "体重", "a.b", "<b>", "{0}", "a=b"),
    # These look like a message's own words, punctuation or options.
    *("value", "names", "if", "or", "No.", "dose:", "--x", "x --omit y", "--omit if it has the same values"),
]


def refused(tmp_path, column, header, cell):
    """The controls for a table that does not fit, and a function that reads it again with other choices."""
    path = tmp_path / "rows.csv"
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([["age", header], [50, cell], *([51 + row, 70 + row] for row in range(9))])
    plan = parse_plan({"columns": {"age": {"kind": "numeric"}, column: {"kind": "numeric"}}, "cohorts": {"all": {}}})

    def read(**choices):
        return read_rows(file_source(path), plan, parse_choices(**choices))

    with pytest.raises(AnalyticsError) as refusal:
        read()
    return controls_for(str(refusal.value), "studies.approve"), read


@pytest.mark.parametrize("column", COLUMNS)
def test_an_absent_column_can_be_omitted(tmp_path, column):
    (control,), read = refused(tmp_path, column, "other", 70)

    assert (control.argument, control.column) == ("omit", column)
    assert read(omit=[control.text]).frame.rows == 10


@pytest.mark.tier("release")
@pytest.mark.parametrize("cell", ["haemolyt.", "TEXT", "x=y", "see --omit age"])
@pytest.mark.parametrize("column", COLUMNS)
def test_a_text_among_numbers_can_be_declared_missing(tmp_path, column, cell):
    (control,), read = refused(tmp_path, column, column, cell)

    assert (control.argument, control.column, control.value) == ("missing", column, cell)
    assert read(missing=[control.text]).frame.present(column).sum() == 9


@pytest.mark.parametrize("column", COLUMNS)
def test_a_suspected_code_of_a_job_is_missing_or_real(column):
    controls = controls_for(describe_codes([SuspectedCode(column, -9.5, 8)]), "jobs.approve")

    assert controls == [Control(argument, f"{column}=-9.5", column, "-9.5") for argument in ("missing", "real")]


def test_a_column_that_another_study_omits_can_be_omitted_or_included():
    plan = parse_plan({"columns": {"value": {"kind": "numeric"}}, "cohorts": {"all": {}}})
    other = SimpleNamespace(study=bytes(32), stored=SimpleNamespace(parsed=parse_choices(omit=["value"])))

    controls = controls_for(unpack(pack(why_undecided([other], plan, ()))), "studies.approve")

    assert [(control.argument, control.text) for control in controls] == [("include", "value"), ("omit", "value")]


def test_placeholders_and_the_options_of_other_commands_are_not_offered():
    message = Message("--missing a=1", remedy("missing", "a", "two\nlines"), remedy("omit", "a"))

    assert controls_for(message, "jobs.approve") == []


def test_a_value_that_is_too_rare_to_quote_is_not_offered():
    message = missing_options("label", ["7", "9"], {"7": 1, "9": 50})

    assert [control.text for control in controls_for(message, "jobs.approve")] == ["label=9"]


def test_a_flag_is_offered_only_by_a_form_that_has_it():
    message = Message.of("pass {--outside-agreement}")

    (control,) = controls_for(message, "requests.grant")

    assert (control.field, control.text) == ("outside_agreement", "yes")
    assert controls_for(message, "requests.refuse") == []


def test_a_value_is_added_to_a_list_or_replaces_another():
    message = Message(Message.remedy("read_as", "day-first"), Message.remedy("unit", "mrn"))

    assert [control.field for control in controls_for(message, "jobs.approve")] == ["read_as[]", "unit"]


def test_an_acceptance_names_the_right_that_it_needs():
    message = Message.remedy("accept", "out-of-range:age")

    assert [control.needs for control in controls_for(message, "jobs.new")] == ["jobs.approve"]
    assert [control.needs for control in controls_for(message, "jobs.approve")] == [""]


def test_an_advised_command_links_to_its_form():
    notes = ["To end it, run: lepton permit stop 5be1c0de", "Run lepton data fetch east/a, or lepton keys rotate tls."]

    assert [place.page for place in places_for(*notes, *notes)] == ["/permits?id=5be1c0de", "/data"]


def test_every_linked_command_has_a_form():
    assert [place.action for place in PLACES.values() if place.action not in form_actions()] == []


@pytest.mark.parametrize(("role", "has_link"), [("admin", True), ("viewer", False)])
def test_an_outcome_links_to_the_advised_form_or_names_its_role(role, has_link):
    state = {"user": User("ann", (role,))}
    request = Request(
        {"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": [], "state": state}
    )
    facts = {"why": "", "remarks": ["To end it, run: lepton permit stop 5be1c0de"], "back": "/"}

    page = Pages(None, "east").render(request, "outcome.html", "Done", facts).body.decode()

    assert ('<a href="/permits?id=5be1c0de">Stop a permit</a>' in page) == has_link
    assert ("“Stop a permit” needs the role" in page) != has_link


def test_links_with_one_label_show_their_ids():
    state = {"user": User("ann", ("admin",))}
    request = Request(
        {"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": [], "state": state}
    )
    ids = ("5be1c0de", "77c28579")
    facts = {"why": "", "remarks": [f"To end it, run: lepton permit stop {id_}" for id_ in ids], "back": "/"}

    page = Pages(None, "east").render(request, "outcome.html", "Done", facts).body.decode()

    for id_ in ids:
        assert f'<a href="/permits?id={id_}">Stop a permit <code>{id_}</code></a>' in page
