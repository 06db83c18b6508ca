"""Every command, option, Python name, JSON key, HTTP method and R export of the previous release is still there."""

import inspect
import json
import re
from importlib import import_module
from pathlib import Path

import pytest
from typer.main import get_command

from node.cli.main import lepton
from node.web.api.schemas import openapi
from tests.tools import ROOT
from tests.tools.openapi_changes import breaking_changes

RELEASED = Path(__file__).parents[1] / "cluster" / "released"


def promised(kind):
    lines = [line for path in RELEASED.glob(f"*.{kind}.txt") for line in path.read_text().splitlines()]
    assert lines
    return lines


def has_command(command, words):
    if command is None or not words:
        return command is not None
    if words[0].startswith(("-", "<")):
        return any(words[0].strip("<>") in (*one.opts, *one.secondary_opts) for one in command.params)
    return has_command(command.get_command(None, words[0]), words[1:])


def has_name(module, name):
    if name.endswith("]"):
        shape, _, key = name.removesuffix("]").partition("[")
        return key in getattr(getattr(import_module(module), shape, None), "__annotations__", ())
    path, _, parameter = name.removesuffix(")").partition("(")
    found = import_module(module)
    for part in path.split("."):
        if not hasattr(found, part):
            return False
        found = getattr(found, part)
    return not parameter or parameter in inspect.signature(found).parameters


def test_released_commands_and_options_are_still_there():
    root = get_command(lepton)

    assert [line for line in promised("commands") if not has_command(root, line.split()[1:])] == []


def test_released_python_names_are_still_there():
    assert [line for line in promised("api") if not has_name(*line.split())] == []


def r_exports(namespace):
    """The functions and S3 methods that the text of a NAMESPACE file exports."""
    exports = set(re.findall(r"^S3method\(([\w.]+), *([\w.]+)", namespace, re.MULTILINE))
    for names in re.findall(r"^export\(([^)]*)\)", namespace, re.MULTILINE):
        exports.update(name.strip() for name in names.split(","))
    return exports


def test_released_r_exports_are_still_there():
    released = r_exports("\n".join(promised("r")))

    assert {"fed_glm", ("coef", "lepton_model")} <= released
    assert released - r_exports((ROOT / "clients" / "r" / "NAMESPACE").read_text()) == set()


def test_the_http_api_is_compatible_with_its_released_documents():
    documents = [json.loads(path.read_text()) for path in RELEASED.glob("*.openapi.json")]

    assert documents
    assert [change for released in documents for change in breaking_changes(released, openapi())] == []


def api_with(request, reply):
    def body(name):
        return {"content": {"application/json": {"schema": {"$ref": f"#/components/schemas/{name}"}}}}

    operation = {"operationId": "call", "requestBody": body("Request"), "responses": {"200": body("Reply")}}
    return {"paths": {"/call": {"post": operation}}, "components": {"schemas": {"Request": request, "Reply": reply}}}


TEXT = {"type": "string"}


@pytest.mark.parametrize(
    ("old", "new", "breaks_requests", "breaks_replies"),
    [
        ({"properties": {"a": TEXT}}, {"properties": {"a": TEXT, "b": TEXT}}, False, False),
        ({"properties": {"a": TEXT}}, {"properties": {"b": TEXT}}, True, True),
        ({"items": TEXT}, {"items": {"type": "integer"}}, True, True),
        ({}, {"required": ["a"]}, True, False),
        ({"required": ["a"]}, {}, False, True),
        (TEXT, {"anyOf": [TEXT, {"type": "null"}]}, False, True),
        ({"anyOf": [TEXT, {"type": "null"}]}, TEXT, True, False),
        ({"enum": ["a"]}, {"enum": ["a", "b"]}, False, False),
        ({"enum": ["a", "b"]}, {"enum": ["a"]}, True, True),
        (TEXT, {**TEXT, "maxLength": 8}, True, False),
    ],
)
def test_breaking_changes_of_a_schema_are_detected(old, new, breaks_requests, breaks_replies):
    released = api_with(old, old)

    assert any(breaking_changes(released, api_with(new, old))) is breaks_requests
    assert any(breaking_changes(released, api_with(old, new))) is breaks_replies


def test_a_removed_route_is_a_breaking_change():
    assert list(breaking_changes(api_with(TEXT, TEXT), {"paths": {}})) == ["/call: removed or renamed"]
