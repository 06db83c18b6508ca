"""The daemon's warnings on the overview page."""

from node.web.attention import warnings

STATUS = {"org": "north", "silent_because": None, "unfit_because": None, "warnings": [], "trouble": None}


def test_the_daemons_own_trouble_is_listed():
    status = STATUS | {"silent_because": "its vote log was lost", "trouble": "no memory"}

    found = warnings(status, with_details=True)

    assert [need.facts.get("trouble") for need in found] == ["its vote log was lost", "no memory"]


def test_a_paused_data_set_links_to_the_page_that_resumes_it():
    status = STATUS | {"paused_data": {"labs": "labs is paused"}}

    assert [need.link for need in warnings(status, with_details=True)] == ["/data"]
