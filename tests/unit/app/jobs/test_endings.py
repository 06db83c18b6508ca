"""Why a job ended."""

import json

from node.app.jobs.endings import describe_ending

UNPREPARED = "the data cannot be prepared: see the members' logs"
PROGRAM = json.dumps({"model": {"kind": "program"}}).encode()


def test_a_programs_failure_before_round_1_is_not_blamed_on_the_data():
    assert describe_ending(UNPREPARED, PROGRAM).startswith("the program failed before round 1")
    assert describe_ending(UNPREPARED, b'{"label": "ill"}').code == "job-data-unprepared"
    assert describe_ending("stopped by its proposer", PROGRAM).code == "job-stopped"
