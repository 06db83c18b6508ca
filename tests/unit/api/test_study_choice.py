import pytest

from node.api import InvalidArgument
from node.api.study.choice import current_study, study_to_query


def study(id_, state="active", **fields):
    defaults = {"name": "trial", "proposer": "lab", "owners": ["east"], "analysts": ["lab"], "awaited": ["east"]}
    defaults |= {"used": 0, "quota": 5, "reason": "east withdrew", "amends": None, "superseded_by": None}
    defaults |= {"sites": {}}
    return {"id": id_, "state": state, **defaults, **fields}


def test_queries_use_the_active_study_and_amendments_build_on_the_newest_open_one():
    studies = [
        study("e", "refused", amends="d"),
        study("d", "proposed", amends="c"),
        study("c", "refused", amends="b"),
        study("b", amends="a"),
        study("a", "superseded", superseded_by="b"),
        study("z", proposer="east", analysts=["east"]),
    ]

    assert (study_to_query(studies, "lab"), current_study(studies, "lab")) == ("b", "d")


@pytest.mark.parametrize(
    ("studies", "message"),
    [
        ([], "in no study: .* add --data FILE"),
        ([study("a"), study("b")], r"choose one with --study: a \(trial\), b"),
        ([study("a", "expired")], "has expired; to continue, run: lepton study amend a"),
        ([study("a", "withdrawn")], r"has ended \(east withdrew\)"),
        ([study("b", "refused", amends="a"), study("a", "refused")], "study amend b"),
        ([study("b", "refused", amends="a"), study("a", "withdrawn", sites={"east": {}})], "study amend a"),
        ([study("a", analysts=["east"])], "lab is not an analyst"),
    ],
)
def test_without_one_usable_study_the_error_says_what_to_do(studies, message):
    with pytest.raises(InvalidArgument, match=message):
        study_to_query(studies, "lab")
