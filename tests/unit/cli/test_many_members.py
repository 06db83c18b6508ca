"""With 64 members, displays summarize, and show first who is late or failing."""

from node.api.stats import _waiting_for
from node.app.jobs.terms import describe_weights
from node.app.text.member_lists import some_of
from node.cli.basics import progress_lines
from node.cli.jobs.status import WAITING_POLLS
from node.cli.jobs.watch import _cohort
from tests.unit.cli.test_jobstatus import STATUS, messages

ORGS = [f"site{number:02}" for number in range(64)]


def test_long_list_starts_with_the_urgent_members_and_counts_the_rest():
    assert some_of(ORGS[:8]) == ", ".join(ORGS[:8])
    assert some_of(ORGS[:9]) == f"{', '.join(ORGS[:7])} and 2 more"
    assert some_of(ORGS, first={"site63"}) == f"site63, {', '.join(ORGS[:6])} and 57 more"


def test_progress_groups_equal_messages_and_starts_with_the_straggler():
    progress = dict.fromkeys(ORGS, "waiting for the ledger") | {"site40": "epoch 1 of 5"}
    progress |= dict.fromkeys(ORGS[10:13], "epoch 5 of 5")

    lines = progress_lines({"progress": progress})

    assert lines == [
        "site40: epoch 1 of 5",
        "site10, site11, site12: epoch 5 of 5",
        f"{', '.join(ORGS[:7])} and 53 more: waiting for the ledger",
    ]


def test_progress_with_many_different_messages_is_cut_off():
    lines = progress_lines({"progress": {org: f"receiving from {org}" for org in ORGS}})

    assert (len(lines), lines[-1]) == (9, "and 56 more")


def test_watch_names_the_offline_member_among_many_awaited_ones():
    status = STATUS | {"peers": [{"org": org, "connected": org != "site50"} for org in ORGS]}

    (message,) = messages(*[{"awaited": ORGS}] * WAITING_POLLS, status=status)

    assert "waiting for: site50, site00" in message
    assert message.endswith("and 57 more. Not connected: site50.")


def test_watch_shows_a_large_cohort_by_who_is_missing():
    assert _cohort({"participants": ORGS, "cohort": ORGS}) == "64 of 64"
    assert _cohort({"participants": ORGS, "cohort": ORGS[2:]}) == "62 of 64, without site00, site01"


def test_weights_are_summarized_by_their_range():
    rows = dict.fromkeys(ORGS[:32], 100) | dict.fromkeys(ORGS[32:], 1_000)
    weights = dict.fromkeys(ORGS[:32], 1) | dict.fromkeys(ORGS[32:], 3)
    job = {"participants": ORGS, "rows": rows, "weights": weights, "weight_cap": 1.5, "aggregation": {"rule": "fedavg"}}

    assert ": 0.781% to 2.34% each (shares of the rows: 0.284% to 2.84% each)" in describe_weights(job)


def test_waiting_query_names_the_offline_owners_even_if_the_ledger_awaits_nobody():
    query = {"id": "ab" * 32, "state": "running", "sites": ORGS}

    for awaited in (ORGS, []):
        notice = _waiting_for(query | {"awaited": awaited}, (), {"site50", "analyst"})
        assert "is waiting for site50" in notice
        assert notice.endswith("This member has no connection to site50.")
