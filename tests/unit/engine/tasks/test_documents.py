"""The documents that travel between a task's owner and its runners."""

import json
import tracemalloc

import pytest

from node.base.work import VALUE_BYTES_MAX
from node.engine.tasks.documents import DOCUMENT_BYTES_MAX, DocumentError, Inputs, read_inputs, read_results, same
from tests.tools.variants import in_release

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        (1, 1.0000000001, True),
        (1, 1.1, False),
        (True, 1, False),
        ("a", "a", True),
        ([1, {"a": 2.0}], [1, {"a": 2.0000000001}], True),
        ([1], [1, 2], False),
        ({"a": 1}, {"b": 1}, False),
        (None, None, True),
        (None, 0, False),
    ],
)
def test_results_are_the_same_but_for_rounding(one, other, is_same):
    assert same(one, other, 1e-6) is is_same


@pytest.mark.parametrize(
    "content",
    [
        b"no JSON",
        b"[]",
        b'{"items": []}',
        b'{"items": [{"seconds": -1}]}',
        b'{"items": [{"seconds": 1, "files": {"../key": "%s"}}]}' % (b"0" * 64),
        b'{"items": [{"seconds": 1, "value": NaN}]}',
    ],
)
def test_results_that_cannot_be_used_are_refused(content):
    with pytest.raises(DocumentError):
        read_results(content, 1)


def test_an_item_with_a_file_of_its_own_gets_no_other_ones():
    files = dict.fromkeys(("model", "a", "b", "c"), "0" * 64)
    inputs = Inputs(name="p", source="", items=["a", "b", "c"], files=files, parts=["a", "b", "c"])

    read = read_inputs(inputs.model_dump_json().encode())

    assert set(read.files_of(1, 1)) == {"model", "b"}


def test_numbers_that_are_larger_than_any_float_are_compared():
    assert same(10**400, 10**400, 1e-6)
    assert not same(1.0, 10**400, 1e-6)


def results_of_many(content):
    return read_results(content, 1_000_000)


def results_of_one(content):
    return read_results(content, 1)


def inputs_of_some(content):
    return read_inputs(content, 1_000)


HEAD = b'{"name":"p","source":"",'
KEYS = b"".join(b'"%d":0,' % number for number in range(40_000))


@pytest.mark.parametrize(
    ("read", "start", "repeated", "end", "size", "mebibytes_max"),
    [
        (results_of_one, b'{"items":[', b"0,", b"0]}", 512 << 10, 1),
        (results_of_many, b'{"items":[', b"0,", b"0]}", DOCUMENT_BYTES_MAX, 4),
        in_release(results_of_many, b'{"items":[{"seconds":1,"value":[', b"0,", b"0]}]}", DOCUMENT_BYTES_MAX, 24),
        (results_of_many, b'{"items":[{"seconds":1,"value":"', b"a", b'"}]}', DOCUMENT_BYTES_MAX, 64),
        # Python's parser nests until the thread's stack is full.
        (results_of_many, b'{"items":', b"[", b"}", DOCUMENT_BYTES_MAX, 4),
        (results_of_many, b'{"other":[', b"0,", b"0]}", DOCUMENT_BYTES_MAX, 1),
        (results_of_many, b'{"items":', b" ", b"[]}", DOCUMENT_BYTES_MAX, 1),
        (results_of_one, b'{"items":[{' + KEYS, b" ", b'"seconds":1}]}', 512 << 10, 16),
        (results_of_one, b'{"items":[{"files":{' + KEYS, b" ", b'"a":0},"seconds":1}]}', 512 << 10, 16),
        (inputs_of_some, HEAD + b'"items":[', b"[],", b"0]}", DOCUMENT_BYTES_MAX, 1),
        in_release(inputs_of_some, HEAD + b'"config":{"a":[', b"0,", b"0]}}", DOCUMENT_BYTES_MAX, 24),
        (inputs_of_some, HEAD + b'"parts":[', b"0,", b"0]}", 512 << 10, 16),
        (inputs_of_some, HEAD + b'"files":{' + KEYS, b" ", b'"a":0}}', 512 << 10, 16),
    ],
    ids=lambda value: value[:34].decode() if isinstance(value, bytes) else None,
)
def test_a_hostile_document_is_rejected_in_little_memory(read, start, repeated, end, size, mebibytes_max):
    content = b"".join((start, repeated * ((size - len(start) - len(end)) // len(repeated)), end))

    tracemalloc.start()
    try:
        with pytest.raises(DocumentError):
            read(content)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak < mebibytes_max << 20


def test_valid_results_are_kept_as_text():
    outcome = b'{"seconds":1,"value":[%s[]]}' % (b"[]," * 5_000)
    content = b'{"items":[%s]}' % b",".join([outcome] * 40)

    tracemalloc.start()
    try:
        outcomes = read_results(content, 40)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert held < len(content)
    assert outcomes[39].value == [[]] * 5_001


@pytest.mark.parametrize("value", ["," * (VALUE_BYTES_MAX - 2), [0] * (VALUE_BYTES_MAX // 3)], ids=["text", "list"])
def test_the_largest_values_are_accepted(value):
    content = json.dumps({"items": [{"seconds": 1, "value": value}] * 2}).encode()
    assert [one.value for one in read_results(content, 2)] == [value, value]


@pytest.mark.parametrize("items", ['"ab"', "5", '{"a":1}', "[1,2,3]"])
def test_items_are_a_list_of_the_announced_length(items):
    with pytest.raises(DocumentError):
        read_inputs(HEAD + b'"items":%s}' % items.encode(), 2)
