"""The keys that an older server's reply lacks."""

from typing import Literal, NotRequired, TypedDict

from node.api.remote.older_replies import completed


class Site(TypedDict):
    version: int | None


class Study(TypedDict):
    name: str
    following: bool
    sites: list[Site]
    by_org: dict[str, Site]
    first: Site | None
    rows: int
    state: Literal["open"]
    notes: NotRequired[list[str]]


def test_missing_keys_are_empty_but_no_number_or_state_is_made_up():
    assert completed(Study, {}) == {"name": "", "following": False, "sites": [], "by_org": {}, "first": None}


def test_nested_documents_are_completed_and_given_keys_are_kept():
    given = {"name": "a", "following": True, "from_a_newer_server": [{}]}
    empty = {"version": None}

    (study,) = completed(list[Study], [given | {"sites": [{}, {"version": 2}], "by_org": {"a": {}}, "first": {}}])

    assert study == given | {"sites": [empty, {"version": 2}], "by_org": {"a": empty}, "first": empty}


def test_values_of_the_wrong_type_are_left_for_validation():
    assert completed(Study, None) is None
    assert completed(list[Study], {"a": 1}) == {"a": 1}
    assert completed(Study, {"sites": "text"})["sites"] == "text"
