"""What `lepton job` prints of jobs that others proposed."""

import re

from rich.console import Console

from node.app.formats.jobfile import terms_from_file
from node.cli.job import _progress, propose

JOB = {
    "id": "3f9a",
    "name": "heart [/b] [red]x",
    "state": "training",
    "training_round": 1,
    "rounds": 2,
    "phase": "committing",
    "participants": ["ada", "bob", "cid"],
    "approved": ["bob"],
    "cohort": ["ada"],
    "awaited": [],
}
STATUS = {
    "height": 3,
    "loss": 0.25,
    "worked_on": "3f9a",
    "progress": {"bob": "epoch 3 of 9\n[red]done", "ada": "summing"},
}


def shown(job, status):
    console = Console(width=100)
    with console.capture() as printed:
        console.print(_progress(job, status))
    return printed.get()


def test_the_job_file_in_the_help_can_be_proposed(tmp_path):
    file = tmp_path / "job.json"
    file.write_text(re.search(r"A whole one in JSON:\s+(.*?)\n\n", propose.__doc__, re.DOTALL)[1])

    terms = terms_from_file(file, rounds=None, participants=[], minimum=None, count=3, deadline_ms=5_000)

    assert terms.rounds == 10


def test_a_jobs_name_is_no_markup():
    assert "heart [/b] [red]x: training" in shown(JOB, STATUS)


def test_a_job_that_waits_says_for_whom():
    assert "proposed, not approved yet by ada, cid" in shown(JOB | {"state": "proposed"}, STATUS)


def test_the_loss_of_another_job_is_not_shown():
    assert "0.2500" in shown(JOB, STATUS)
    assert "0.2500" not in shown(JOB, STATUS | {"worked_on": "77c2"})


def test_who_watches_a_job_sees_what_its_members_are_at():
    lines = [line.strip() for line in shown(JOB, STATUS).splitlines()]

    assert lines[-2:] == ["ada: summing", "bob: epoch 3 of 9\N{REPLACEMENT CHARACTER}[red]done"]
    assert "summing" not in shown(JOB, STATUS | {"worked_on": "77c2"})
