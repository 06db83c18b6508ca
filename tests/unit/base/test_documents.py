"""JSON from elsewhere: read so that it can be used and written again, or refused by one error."""

import json

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from node.base.documents import read_json, read_object

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_object_is_read_as_it_was_written(encoding):
    said = {"name": "Zürich", "rows": [1, -0.5, 1e300, True, None], "seed": 2**70}

    assert read_object(json.dumps(said).encode(encoding)) == said


@pytest.mark.parametrize(
    "data",
    [
        *(b"", b"\xff", b"{", b"[]", b"NaN", b"[" * 100_000, b'{"a": ' * 500 + b"1" + b"}" * 500),
        *(b'{"a": NaN}', b'{"a": -Infinity}', b'{"a": 1e999}', b'{"a": %s}' % (b"9" * 5000)),
        *(b'{"a": "\\ud800"}', b'{"a": 1, "a": 2}'),
    ],
    ids=lambda data: repr(data[:20]),
)
def test_what_would_surprise_somebody_later_is_refused(data):
    with pytest.raises(ValueError, match=r"."):
        read_object(data)


@seed(1)
@settings(database=None, deadline=None, max_examples=100)
@given(st.text('[]{}":,.0123456789eE+-\\\\udNaInfity', max_size=30))
def test_any_text_is_read_or_refused_by_one_error(text):
    try:
        found = read_json(text.encode())
    except ValueError:
        return

    assert json.loads(json.dumps(found, allow_nan=False).encode()) == found
