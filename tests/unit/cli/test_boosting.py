"""What `lepton job` prints of a tree job, whose hundreds of sums must not become hundreds of lines."""

import json
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from node.app.jobs.progress import reason_of, round_count
from node.cli.main import lepton
from tests.unit.cli.test_job import JOB, FakeMember

UNKNOWN = {
    **dict.fromkeys(("stage", "rounds", "best_round", "inherited", "training_loss", "validation_loss", "here")),
    **{"rounds_max": 400, "patience": 40, "loss": "log_loss", "is_weighted": False, "stopped_early": False},
}
RUNNING = JOB | {
    **{name: [] for name in ("figures", "unused_rounds", "false_sums", "failing", "missing")},
    **{"lacks_quorum": False, "is_stopping": False, "offline": []},
    **{"name": "late", "rounds": 413, "reason": "", "shortfall": 0, "upgrade_helps": False, "awaited": ["cid"]},
}
LOSSES = {"training_loss": 0.25, "validation_loss": 0.3125}
DONE = RUNNING | {
    **{"state": "done", "training_round": 190, "awaited": [], "model": "ab" * 32, "model_path": None},
    "boosting": UNKNOWN | LOSSES | {"stage": "done", "rounds": 178, "best_round": 138, "stopped_early": True},
}
STATUS = {"org": "ada", "height": 3, "loss": None, "worked_on": None, "failing_jobs": {}, "peers": [], "trouble": ""}


def running(rounds):
    here = {"auc": 0.875, "auc_error": 0.031, "round": rounds - rounds % 10}
    known = LOSSES | {"stage": "boosting", "rounds": rounds, "here": here}
    return RUNNING | {"training_round": rounds + 12, "boosting": UNKNOWN | known}


@pytest.fixture
def watch(tmp_path, monkeypatch):
    def run(jobs, *options, status=STATUS):
        async def states(_):
            for job in jobs:
                yield job, status

        member = FakeMember(JOB)
        member.jobs = SimpleNamespace(watch=states)
        monkeypatch.setattr("node.cli.common.Member", lambda *_, **__: member)
        return CliRunner().invoke(lepton, ["--dir", str(tmp_path), "job", "watch", "3f9a", *options])

    return run


def test_watch_prints_a_bounded_number_of_lines_and_an_early_stop_as_success(watch):
    # Each sum lasts long enough for a FedAvg job to report whom it waits for.
    result = watch([*(running(rounds) for rounds in range(1, 178, 3) for _ in range(5)), DONE])

    lines = result.stdout.splitlines()
    assert result.exit_code == 0, result.exception
    assert lines[1] == "round  22: log loss 0.2500 (training), 0.3125 (validation); your AUC 0.875 ± 0.031 (round 20)"
    assert sum(line.startswith("round") for line in lines) == 9
    assert lines[-2:] == [
        "Stopped early after round 178 of 400: no lower validation loss for 40 boosting rounds.",
        "The model keeps 138 boosting rounds: log loss 0.2500 (training), 0.3125 (validation).",
    ]
    assert result.stderr.splitlines() == ["training; boosting", "done"]


def test_watch_names_weighted_losses_inherited_rounds_and_the_size_limit(watch):
    boosting = DONE["boosting"] | {"is_weighted": True, "inherited": 60, "rounds": 9, "best_round": 7}

    assert watch([DONE | {"boosting": boosting}]).stdout.splitlines()[-2:] == [
        "Stopped early after round 9 of 400: the model has reached its size limit.",
        "The model keeps 67 boosting rounds, 7 of them from this job: "
        "weighted log loss 0.2500 (training), 0.3125 (validation).",
    ]


def test_watch_reports_an_offline_member_once(watch):
    result = watch([running(7)] * 9 + [DONE], status=STATUS | {"peers": [{"org": "cid", "connected": False}]})

    assert result.stderr.count("Training is waiting for: cid. Not connected: cid.") == 1


@pytest.mark.parametrize(("state", "exit_code"), [("done", 0), ("failed", 1)])
def test_watch_with_json_prints_only_the_job_that_has_ended(watch, state, exit_code):
    result = watch([running(7), DONE | {"state": state}], "--json")

    assert (result.exit_code, json.loads(result.stdout)) == (exit_code, DONE | {"state": state})


def test_a_non_participant_is_told_why_it_sees_no_rounds(watch):
    result = watch([running(7) | {"boosting": UNKNOWN}, DONE | {"boosting": UNKNOWN}])

    assert result.exit_code == 0, result.exception
    assert "only participants see the progress" in result.stderr
    assert "413" not in result.output


def test_lists_count_boosting_rounds():
    proposed = RUNNING | {"training_round": 0, "boosting": UNKNOWN}

    counts = [round_count(job) for job in (JOB, proposed, running(37), DONE | {"boosting": UNKNOWN})]

    assert counts == ["1/2", "0/400", "37/400", "up to 400"]
    assert reason_of(DONE) == "stopped early: no lower validation loss for 40 boosting rounds"
