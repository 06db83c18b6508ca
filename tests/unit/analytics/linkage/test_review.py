"""What the approval of a linkage says about a modified peer, and about the new data set."""

import pytest

from node.api.reviews.linkage import linkage_review

PURPOSES = ["count", "deduplicate", "match"]
READ = {"data_set": "a/rows", "version": 1, "rows": 9, "ids": 9, "missing": 0, "repeated": 0, "notes": []}


def summary(org: str, purpose: str) -> str:
    terms = {"partner": "b", "purpose": purpose, "description": "", "fields": [{"label": "nid", "kind": "text"}]}
    review = linkage_review(org, "a", terms, {"id_columns": ["nid"], "ids_max": 9}, READ)
    return " ".join(text for _, text in review.summary)


def test_an_id_of_several_columns_is_said_to_reveal_each():
    fields = [{"label": label, "kind": "text"} for label in ("nid", "diagnosis")]
    terms = {"partner": "b", "purpose": "count", "description": "", "fields": fields}
    review = linkage_review("b", "a", terms, {"id_columns": ["nid", "diagnosis"], "ids_max": 9}, READ)

    assert "confirms the person's value in each id column" in review.summary[-1][1]
    assert "confirms" not in summary("b", "count")


@pytest.mark.parametrize(
    ("purpose", "warned", "risk"),
    [
        ("count", "a", "can also falsify the count"),
        ("deduplicate", "a", "choose which of the persons that it guesses are removed"),
        ("match", "ab", "choose which of the persons that it guesses are matched"),
    ],
)
def test_each_recipient_of_a_result_is_told_that_it_can_be_falsified(purpose, warned, risk):
    assert [org for org in "ab" if risk in summary(org, purpose)] == list(warned)


@pytest.mark.parametrize(("purpose", "seen"), [("deduplicate", "any row remains"), ("match", "anyone is shared")])
def test_both_are_told_what_the_absence_of_a_data_set_shows(purpose, seen):
    assert all(f"All members see whether {seen}" in summary(org, purpose) for org in "ab")


@pytest.mark.parametrize(
    ("purposes", "disclosure"),
    [
        (PURPOSES, "Any one of your approvers can get these counts for any columns, and can infer a person's values"),
        (PURPOSES, "can test any 9 guessed ids against your list"),
        (["count"], "turn a count into the list of shared persons"),
        (PURPOSES, "the ids tested since that backup no longer count"),
        (PURPOSES, "can compare the two runs, and learn who was added or opted out"),
        (["match"], "whom a study or job on the new data set describes"),
        (["deduplicate"], "its format and size can still depend on which rows remain, and on their values"),
        (PURPOSES, "From timing, any member may be able to estimate how many are shared"),
        (["deduplicate", "match"], "its source's label and purpose"),
        (["deduplicate", "match"], "If you join it or link it again"),
        (["deduplicate", "match"], "knows who opted out learns whether that person is shared"),
    ],
)
def test_both_are_told_what_no_mechanism_prevents(purposes, disclosure):
    for org in "ab":
        assert [purpose for purpose in PURPOSES if disclosure in summary(org, purpose)] == purposes
