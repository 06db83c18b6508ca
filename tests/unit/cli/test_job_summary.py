"""`lepton job show` answers in its first lines, and never needs more than 15."""

from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from node.app.jobs.waits import is_stuck, shown_state, waits
from node.base.messages import Message
from node.cli.main import lepton
from tests.unit.cli.test_job import FakeMember
from tests.unit.cli.test_jobterms import JOB as PROPOSAL
from tests.unit.cli.test_metrics import OWN

EVERYONE = ["east", "ital", "west"]


def scored(number, auc, members=EVERYONE):
    pooled = {"means": {"auc": auc}, "examples": {"auc": 100 * len(members)}, "members": members}
    scores = {"together": None, "members": {}, "pooled_scores": pooled, "here": OWN}
    return {"training_round": number, "is_complete": True, **scores}


TRAINING = PROPOSAL | {
    **{"id": "3f9a" * 16, "state": "training", "phase": "committing", "training_round": 4, "rounds": 20},
    **{"proposer": "east", "participants": EVERYONE, "approved": EVERYONE, "minimum": 2, "missing": []},
    **{"recipe": {"label": "ill"}, "pooled_metrics": ["auc"], "model": "ab" * 32, "model_round": 2},
    "figures": [scored(0, 0.5), scored(1, 0.6), scored(2, 0.686), scored(3, 0.68)],
}


@pytest.fixture
def show(tmp_path, monkeypatch):
    def run(job, *options, org="west"):
        async def status():
            return {"org": org, "peers": []}

        async def get(_):
            return job

        async def changes(_):
            return {"since": None, "warnings": []}

        member = FakeMember(job)
        member.jobs, member.status = SimpleNamespace(get=get, changes=changes), status
        monkeypatch.setattr("node.cli.common.Member", lambda *_, **__: member)
        result = CliRunner().invoke(lepton, ["job", "show", "3f9a", *options], env={"LEPTON_DIR": str(tmp_path)})
        assert result.exit_code == 0, result.exception
        return result.output.splitlines()

    return run


def test_a_running_job_shows_its_best_score_who_is_missing_and_the_next_command(show):
    absence = Message.note("rounds-missed", "ital is offline since round 4.")

    assert show(TRAINING | {"notes": [absence]}) == [
        "heart (3f9a3f9a3f9a3f9a): training, round 4 of 20.",
        "The best model so far is that of round 2: AUC 0.686 (mean of members), from 0.500 before training.",
        "On your 100 held-out rows: AUC 0.800 ± 0.050 (standard error).",
        "ital is offline since round 4.",
        "To follow it, run: lepton job watch 3f9a3f9a3f9a3f9a",
        "Protections: secure aggregation off, robust aggregation off, differential privacy off.",
        "For all terms, participants and metrics, add --verbose.",
    ]


def test_own_scores_select_no_best_model(show):
    unshared = {"together": None, "pooled_scores": None, "score": None, "members": {}}
    entry = scored(0, 0.5) | unshared
    figures = [
        entry | {"training_round": number, "here": entry["here"] | {"headline": value, "auc": value}}
        for number, value in enumerate([0.5, 0.9, 0.7])
    ]

    lines = show(TRAINING | {"pooled_metrics": [], "figures": figures})

    assert lines[1].startswith("The latest scored model is that of round 2: AUC 0.700")


def test_the_best_model_is_the_selected_one_after_a_member_drops_out(show):
    job = TRAINING | {"figures": [*TRAINING["figures"], scored(4, 0.661, ["east", "west"])]}

    kept = show(job)
    lines = show(job | {"model_round": 4})

    assert kept[1].startswith("The best model so far is that of round 2: AUC 0.686")
    assert lines[1] == "The best model so far is that of round 4: AUC 0.661 (mean of members), at 2 of 3 members."
    assert any(line.startswith("From round 4, the means are without ital") for line in lines)


def test_only_a_job_that_is_done_has_a_final_model(show):
    done = TRAINING | {"state": "done", "reason": "", "training_round": 20, "model_round": 2, "model_path": "model"}

    assert "final model" not in " ".join(show(TRAINING, "--verbose"))
    assert "final model" in " ".join(show(done, "--verbose"))
    assert show(done)[1].startswith("The result is the model of round 2: AUC 0.686")
    assert show(done)[4] == "To use it, run: lepton model predict 3f9a3f9a3f9a3f9a --data FILE"


def test_first_line_says_why_a_job_ended_before_its_last_round(show):
    done = TRAINING | {"state": "done", "reason": "", "patience": 2, "model_round": 2, "model_path": "model"}

    assert show(done)[0].endswith("done, round 4 of 20: it stopped early, because the score no longer improved.")
    assert show(done | {"training_round": 20})[0].endswith("done, round 20 of 20.")


def test_many_notes_and_line_breaks_fit_in_15_lines_with_warnings_first(show):
    notes = [
        *(f"column {number}:\nno values" for number in range(30)),
        Message.finding("round-result", "a round was lost"),
    ]

    lines = show(TRAINING | {"name": "heart\ndone", "notes": notes})

    assert len(lines) == 15
    assert lines[6] == "WARNING: a round was lost"
    assert lines[-2] == "... and 24 more notes."


def test_a_member_that_must_still_approve_sees_every_term(show):
    proposed = TRAINING | {"state": "proposed", "approved": ["east"], "figures": [], "model": None}

    assert show(proposed) == show(proposed, "--verbose")
    assert show(proposed)[1:3] == [
        "Waiting for approval from ital, west.",
        "To approve it, run: lepton job approve 3f9a3f9a3f9a3f9a --data FILE",
    ]
    assert len(show(proposed, org="east")) == 5


@pytest.mark.parametrize(
    ("changes", "state", "wait"),
    [
        ({"lacks_quorum": True}, "paused", "No quorum"),
        ({"shortfall": 1, "missing": ["ital"]}, "paused", "Training round 4 is paused: it needs 1 more participant."),
        ({"upgrade_helps": True}, "paused", "The job waits for a vote"),
        ({"offline": ["ital"], "awaited": ["ital"]}, "training", "Offline, and awaited: ital."),
        ({"is_stopping": True, "offline": ["ital"]}, "stopping", "Stopping; waiting for ital."),
        ({"queued_behind": [{"id": "77c2", "name": "Long"}]}, "queued", "Queued behind Long"),
        ({"failing": EVERYONE}, "failing", "Training failed at every participant."),
        ({"state": "proposed", "approved": [], "needs_program": True}, "proposed", "allow the job's program"),
    ],
)
def test_the_command_names_every_wait_that_a_page_does(show, changes, state, wait):
    job = TRAINING | changes

    sentences = waits(job, "west")

    assert (shown_state(job), is_stuck(job)) == (state, True)
    assert wait in " ".join(sentences)
    assert all(sentence in " ".join(show(job)) for sentence in sentences)
