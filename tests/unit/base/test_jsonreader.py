"""The incremental JSON reader agrees with the strict one, wherever its window ends."""

import gc
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.base.jsonreader import BLOCK_BYTES, JsonReader

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=6,
)


def read(content):
    reader = JsonReader(content)
    return {
        key: reader.array(100_000, lambda one: one) if reader.is_at_array() else reader.value()
        for key in reader.keys()  # noqa: SIM118 not a dict
    }


@pytest.mark.tier("ci")
@given(st.dictionaries(st.text(), VALUES, max_size=3), st.sampled_from([None, 1]), st.booleans())
def test_any_object_is_read(document, indent, ensure_ascii):
    assert read(json.dumps(document, indent=indent, ensure_ascii=ensure_ascii).encode()) == document


def test_a_long_array_is_read_in_order_by_index_and_as_text():
    values = [[number * 1.5e20, f'é"{number}'] for number in range(10_000)]

    (array,) = read(json.dumps({"a": values}, ensure_ascii=False).encode()).values()

    assert list(array) == json.loads(bytes(array.text)) == values
    assert (array[-1], array[5:7]) == (values[-1], values[5:7])


@pytest.mark.parametrize("shift", range(12))
def test_a_number_is_not_cut_at_the_end_of_the_window(shift):
    number = b"0." + b"0" * (BLOCK_BYTES - 16 + shift) + b"1e+%d" % BLOCK_BYTES
    assert read(b'{"a":%s}' % number) == {"a": float(number)}


@pytest.mark.parametrize(
    "content",
    [
        *(b"", b"[]", b"{", b'{"a"}', b'{"a":1,}', b'{,"a":1}', b'{"a":1}x', b"{1:2}", b'{"a":1 "b":2}'),
        *(b'{"a":[1,]}', b'{"a":[,1]}', b'{"a":[1 2]}', b'{"a":[1', b'{"a":1,"a":1}', b'{"a":[{"b":1,"b":1}]}'),
        *(b'{"a":[NaN]}', b'{"a":1e999}', b'{"a":["\\ud800"]}', b'{"a":"\xff"}'),
        pytest.param(b'{"a":%s}' % (b"[" * 300 + b"]" * 300), id="deep"),
    ],
)
def test_invalid_documents_are_rejected(content):
    with pytest.raises(ValueError, match=r"\w"):
        read(content)


def test_validating_many_small_containers_starts_no_garbage_collections():
    content = b'{"a":[%s]}' % b",".join([b"[%s[]]" % (b"[]," * 50_000)] * 2)
    before = sum(generation["collections"] for generation in gc.get_stats())

    read(content)

    assert sum(generation["collections"] for generation in gc.get_stats()) - before < 10
    assert gc.isenabled()
