"""The documents that travel between a task's owner and its runners."""

import pytest

from node.engine.tasks.documents import DocumentError, Inputs, read_inputs, read_results, same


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
