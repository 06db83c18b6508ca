"""Messages keep their structure between processes, and it never has more than their text."""

import io
import json
import pickle
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.api import InvalidArgument
from node.base.message_layouts import decode_layouts, encode_layouts, layout_of, pack, unpack, with_layouts
from node.base.messages import Message, Remedy, as_note, edited, is_warning, without_label
from node.base.sandbox.framing import HEADER_BYTES_MAX, frame_head, read_request
from tests.tools.message_templates import fields_in, templates

pytestmark = pytest.mark.tier("ci")


def absent(column):
    return Message.error("absent", "no {column}: pass {omit}.", column=column, omit=Message.remedy("omit", column))


def test_an_error_keeps_its_message_when_it_is_wrapped():
    error = InvalidArgument("first, " + str(InvalidArgument(absent("a b"))))

    assert str(error) == "first, no a b: pass --omit 'a b'."
    assert (error.message.code, error.message.severity) == ("absent", "error")
    assert error.message.fields["column"] == "a b"
    assert error.message.remedies == (Remedy("omit", "a b"),)
    assert InvalidArgument("plain").message.code == "invalid-argument"


def test_severity_does_not_depend_on_the_text():
    warning = Message.finding("linkage-differencing", "{column} is empty", column="WARNING: a")

    assert is_warning("north: " + warning)
    assert without_label(warning) == "WARNING: a is empty"
    assert not is_warning(Message.note("empty", "{column} is empty", column="WARNING: a"))


def test_a_printed_note_has_one_label():
    assert as_note(Message.finding("linkage-differencing", "age is empty")) == "WARNING: age is empty"
    assert as_note(Message.note("empty", "age is empty")) == "note: age is empty"


@given(st.text())
def test_any_value_survives_every_encoding(column):
    message = absent(column)
    document = {"notes": ["plain", message]}

    copies = [
        decode_layouts(json.loads(json.dumps(document)), encode_layouts(document))["notes"][1],
        read_request(io.BytesIO(frame_head(document, [])))[0]["notes"][1],
        unpack(pack(message)),
        pickle.loads(pickle.dumps(message)),  # noqa: S301
    ]

    for copy in copies:
        assert (copy, copy.fields["column"], copy.remedies) == (message, column, (Remedy("omit", column),))
    assert unpack(pack(column)) == column


def test_a_layout_has_none_of_the_text():
    assert layout_of(absent("secret")) == layout_of(absent("public"))


@pytest.mark.parametrize(
    ("hidden", "remedies"), [("pass", 1), ("secret", 0), ("cret: pa", 0), ("--omit secret", 0), ("secret.", 0)]
)
def test_redaction_also_applies_to_fields_and_remedies(hidden, remedies):
    redacted = edited(absent("secret"), lambda text: text.replace(hidden, "*"))

    assert redacted == absent("secret").replace(hidden, "*")
    assert redacted.code == "absent"
    assert all(value in redacted for value in redacted.fields.values())
    assert len(redacted.remedies) == remedies


def test_a_shortened_message_keeps_only_complete_remedies():
    message = absent("age") + absent("weight")

    assert edited(message, lambda text: text[: len(message) - 3]).remedies == (Remedy("omit", "age"),)


@pytest.mark.parametrize(
    "layout", [None, [], ["text", "", 2], ["text", "", 9], ["new", "", 3], ["note", "<b>", 3], ["remedy", "omit", 3]]
)
def test_an_invalid_layout_leaves_plain_text(layout):
    (text,) = with_layouts(["a'c"], [{"path": [0], "layout": layout}])

    assert (text, type(text)) == ("a'c", str)


@pytest.mark.parametrize("layouts", [None, [7], [{}], [{"path": [0, 0], "layout": 1}], [{"path": ["a"], "layout": 3}]])
def test_an_invalid_path_changes_nothing(layouts):
    assert with_layouts(["abc"], layouts) == ["abc"]


def test_layouts_never_make_a_frame_too_large():
    message = Message(*[absent("a")] * (HEADER_BYTES_MAX // 30))

    assert read_request(io.BytesIO(frame_head({"error": message}, [])))[0]["error"] == message


def test_every_template_gets_exactly_its_fields():
    for template in templates():
        assert re.fullmatch("[a-z-]{0,48}", template.code), template
        assert None in template.arguments or fields_in(template.text) == template.arguments, template
