"""What waits for a member's operator."""

from node.web.attention import needs, warnings

STATUS = {"org": "north", "silent_because": None, "unfit_because": None, "warnings": [], "trouble": None}
JOB = {"id": "j", "name": "Heart", "proposer": "east", "state": "proposed", "participants": ["east", "north"]}
REQUEST = {"id": "r", "data": "north/rows", "requester": "east", "purpose": "tests", "state": "waiting"}
AGREEMENT = {"id": "a", "title": "Study", "drafter": "east", "state": "not signed", "withdrawn": None}
MOTION = {"id": "m", "kind": "remove", "org": "west", "about": {}, "opener": "east", "run_out": False}
NETWORK = {"members": [{"org": "north", "votes": True}], "motions": []}


def links(**changes):
    what = {
        "org": STATUS["org"],
        "jobs": [],
        "network": NETWORK,
        "requests": [],
        "agreements": [],
        "applicants": [],
    } | changes
    return [need.link for need in needs(**what)]


def test_each_decision_that_is_open_leads_to_its_page():
    network = NETWORK | {"motions": [MOTION | {"supporters": ["east"]}]}

    found = links(
        jobs=[JOB | {"approved": ["east"]}],
        network=network,
        requests=[REQUEST],
        agreements=[AGREEMENT | {"missing": ["north"]}],
        applicants=[{"org": "south"}],
    )

    assert found == ["/jobs/j", "/requests/r", "/agreements/a", "/members#motions", "/members#applicants"]


def test_what_is_decided_or_others_decide_does_not_wait():
    network = NETWORK | {
        "motions": [MOTION | {"supporters": ["east", "north"]}, MOTION | {"supporters": [], "run_out": True}]
    }

    found = links(
        jobs=[JOB | {"approved": ["north"]}, JOB | {"approved": [], "state": "refused"}],
        network=network,
        requests=[REQUEST | {"state": "granted"}, REQUEST | {"data": "east/rows"}],
        agreements=[AGREEMENT | {"missing": ["east"]}, AGREEMENT | {"missing": ["north"], "state": "expired"}],
    )

    assert found == []


def test_the_daemons_own_trouble_is_listed():
    status = STATUS | {"silent_because": "its vote log was lost", "trouble": "no memory"}

    found = warnings(status, with_details=True)

    assert [need.facts.get("trouble") for need in found] == ["its vote log was lost", "no memory"]
