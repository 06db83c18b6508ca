"""The dashboard and the HTTP API accept only the arguments that an operation's row declares."""

import inspect
import json
import re
from pathlib import Path

import pytest

from node import web
from node.api import InvalidArgument, Member
from node.api.http.methods import http_method
from node.api.jobs import Jobs
from node.api.models import Models
from node.api.studies import Studies
from node.app.operations.table import OPERATIONS, form_actions, http_methods
from node.web import asking, drafting, query_forms, row_worker, scoring, studies, study_drafting
from node.web.actions import HANDLERS
from node.web.api.endpoints import _arguments
from node.web.dispatch import method_of
from tests.members.test_web import served

FORM = re.compile(r'act\("([\w.]+)",(.*?)\) (?:%\}(.*?)\{% endcall %\}|\}\})', re.S)


def declared(action):
    form = OPERATIONS[action].form_fields()
    return {*form.required, *form.optional}


def handler_parameters(handler):
    """A handler's own parameters, and for its `**options`, those of the functions that it passes them to."""
    passed_to = {
        drafting.submit: (drafting._change, row_worker.draft, Jobs.draft),
        drafting.propose: (drafting._change, row_worker.draft, Jobs.draft),
        studies.amend: (Studies.amend,),
        studies.refresh: (Studies.refresh,),
        study_drafting.submit: (study_drafting._change, Studies.draft),
        study_drafting.propose: (study_drafting._change, Studies.draft),
        scoring.predict: (row_worker.predict, Models.predict),
    }
    # These handlers check their other fields against a table.
    entries = {
        asking.ask: query_forms.FIELDS,
        **dict.fromkeys((study_drafting.submit, study_drafting.propose), study_drafting._ENTRIES),
    }
    keyword = inspect.Parameter.KEYWORD_ONLY
    found = {name: inspect.Parameter(name, keyword, default=None) for name in entries.get(handler, ())}
    for function in passed_to.get(handler, ()):
        named = inspect.signature(function).parameters
        found |= {name: each.replace(default=None) for name, each in named.items() if each.kind != each.VAR_KEYWORD}
    own = list(inspect.signature(handler).parameters.values())[2:]
    return found | {each.name: each for each in own if each.kind != each.VAR_KEYWORD}


def parameters(action):
    """The parameters of the client's method. A contract's file is sent as `text`."""
    if action in HANDLERS:
        return handler_parameters(HANDLERS[action])
    found = dict(inspect.signature(method_of(Member(Path("unused")), action)).parameters)
    if action.startswith("contracts."):
        found["text"] = found.pop("file")
    return found


async def test_every_form_rejects_undeclared_fields():
    assert "place" in parameters("data.add").keys() - declared("data.add")
    async with served() as (_, _, browser):
        for action in form_actions():
            required = dict.fromkeys(OPERATIONS[action].form_fields().required, "1")
            for name in {"undeclared", *parameters(action)} - declared(action):
                status, _, page = await browser.open(f"/do/{action}", {**required, name: "1"})

                assert status == 422, (action, name)
                assert f"The form has no field “{name}”." in page, name


def test_every_http_method_rejects_undeclared_arguments():
    for method in http_methods():
        arguments = dict.fromkeys((*http_method(method).required, "undeclared"), "1")
        with pytest.raises(InvalidArgument, match="undeclared: there is no such key"):
            _arguments(method, json.dumps(arguments).encode())


def test_every_form_declares_arguments_that_its_method_takes():
    for action in form_actions():
        needed = {name for name, each in parameters(action).items() if each.default is each.empty}

        assert needed <= OPERATIONS[action].form_fields().required.keys(), action
        assert declared(action) <= parameters(action).keys(), action


def test_templates_send_only_declared_fields():
    templates = (Path(web.__file__).parent / "templates").glob("*.html")
    forms = [match for path in templates for match in FORM.findall(path.read_text())]

    assert len(forms) > 50
    for action, call, body in forms:
        hidden = re.findall(r", (\w+)=", re.sub(r"_\(.*?\)(?=,)", "", call))
        fields = re.findall(r'(?:name=|checkboxes\(|choice\()"(\w+)', body)
        # `hint` is a parameter of the macro `act`.
        assert {*hidden, *fields} - {"hint"} <= declared(action), action


def test_restricted_arguments():
    restricted = {(name, *pair) for name, row in OPERATIONS.items() for pair in row.restricted_arguments().items()}

    assert restricted >= {
        ("studies.review", "data", "server.files"),
        ("studies.approve", "data", "server.files"),
        ("jobs.approve", "data", "server.files"),
        ("studies.approve", "allow_without_me", "studies.allow_without"),
        ("studies.withdraw", "allow_without_me", "studies.allow_without"),
        ("jobs.continue_from", "participants", "jobs.share_model"),
    }
