"""What `lepton job watch` tells a member while a job runs."""

from node.cli.jobs.status import UPGRADE_ADVICE, WAITING_POLLS, Notices, job_state

JOB = {
    "id": "3f9a",
    "state": "training",
    "queued_behind": [],
    "training_round": 2,
    "phase": "committing",
    "awaited": [],
    "upgrade_helps": False,
    "lacks_quorum": False,
    "is_stopping": False,
    "offline": [],
    "shortfall": 0,
    "false_sums": [],
    "notes": [],
    "unused_rounds": [],
}
STATUS = {"org": "ada", "worked_on": "3f9a", "notes": [], "failing_jobs": {}, "peers": []}


def messages(*states, status=STATUS):
    notices = Notices()
    return [message for state in states for message in notices.new(JOB | state, status)]


def test_a_lasting_wait_is_reported_once_and_a_short_one_never():
    waiting = {"awaited": ["cid"]}

    assert messages(*[waiting] * (WAITING_POLLS - 1), {}) == []
    assert messages(*[waiting] * 20) == ["Training round 2 is waiting for: cid."]
    assert messages(*[waiting] * 20, waiting | {"upgrade_helps": True})[1:] == [UPGRADE_ADVICE]


def test_a_paused_round_and_a_false_sum_are_reported_once_with_what_to_do():
    paused = {"shortfall": 1, "missing": ["bob", "cid"], "proposer": "ada"}
    outvoted = {"false_sums": [{"org": "dot", "training_round": 1}]}

    pause, false_sum = messages(paused, paused, outvoted, outvoted)

    assert "needs 1 more participant. Missing: bob, cid." in pause
    assert pause.endswith("ada can run: lepton job stop 3f9a")
    assert false_sum.startswith("dot signed a false sum in training round 1.")


def test_an_awaited_member_without_a_connection_is_marked():
    status = STATUS | {"peers": [{"org": "bob", "connected": True}, {"org": "cid", "connected": False}]}

    (message,) = messages(*[{"awaited": ["bob", "cid"]}] * WAITING_POLLS, status=status)

    assert message.endswith("waiting for: bob, cid. Not connected: cid.")


def test_each_absence_is_reported_once_even_when_old_rounds_leave_the_list():
    states = [{"unused_rounds": rounds} for rounds in ([1], [1, 2], [2, 3], [3], [3, 7], [7, 8])]

    assert messages(*states) == [f"note: Your rows were not used in training round {number}." for number in (1, 7)]


def test_the_reason_for_failing_is_that_of_the_watched_job():
    status = STATUS | {"failing_jobs": {"3f9a": "rows.csv cannot be read", "77c2": "another"}}

    assert messages({}, {}, status=status) == ["This member cannot train: rows.csv cannot be read"]


def test_a_queued_job_names_the_job_ahead_instead_of_blaming_its_participants():
    queued = {"state": "preparing", "awaited": ["cid"], "queued_behind": [{"id": "77c2", "name": "Long"}]}

    assert job_state(JOB | queued) == "queued behind Long (77c2)"
    assert messages(*[queued] * 20) == []


def test_the_proposer_is_told_once_an_early_start_is_possible():
    proposed = {"state": "proposed", "proposer": "ada", "start_with": 2}

    assert messages(proposed | {"approved": ["ada"]}) == []
    assert messages(proposed | {"approved": ["ada", "bob"]})[0].endswith("ada can run: lepton job start 3f9a")


def test_failing_members_are_not_called_missing():
    terms = {"participants": ["ada", "bob", "cid"], "minimum": 2, "left_out": {}, "proposer": "ada"}
    job = JOB | terms | {"state": "training", "shortfall": 1, "missing": ["bob", "cid"]}

    some, paused = Notices().new(job | {"failing": ["bob"]}, STATUS)
    (everywhere,) = Notices().new(job | {"failing": terms["participants"]}, STATUS)

    assert some.startswith("Training failed at bob.")
    assert "Missing: cid." in paused
    assert everywhere.startswith("Training failed at every participant.")
    assert "lepton job stop 3f9a" in everywhere
