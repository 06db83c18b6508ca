"""What `lepton job` prints of jobs that others proposed."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from node.api import NotAccepted, Outcome
from node.api.reviews.questions import job_question
from node.api.reviews.summary import ChosenData
from node.app.text.terminal import plain_console
from node.cli.jobs.protections import suggest_job_data
from node.cli.jobs.results import usage_lines
from node.cli.jobs.terms import _status
from node.cli.jobs.watch import _progress
from node.cli.main import lepton
from node.edge.rpc import DaemonUnreachable

JOB = {
    **dict.fromkeys(("is_stopping", "lacks_quorum", "upgrade_helps", "shortfall"), False),
    "offline": [],
    "id": "3f9a",
    "name": "heart [/b] [red]x",
    "state": "training",
    "training_round": 1,
    "rounds": 2,
    "boosting": None,
    "phase": "committing",
    "participants": ["ada", "bob", "cid"],
    "approved": ["bob"],
    "cohort": ["ada"],
    "awaited": [],
    "protections": {"privacy": "On.", "budget": "It depends."},
    "recipe": None,
    "notes": [],
    "start_with": None,
    "queued_behind": [],
    "purpose": "research",
    "proposer": "bob",
    "minimum": 3,
    "privacy": None,
    "privacy_cost": None,
    "privacy_unit": None,
    "aggregation": {"secure": True, "rule": "fedavg", "bits": 24, "momentum": 0, "max_update": None},
    "deadline_ms": 5_000,
    "weight_cap": 1,
}
STATUS = {
    "height": 3,
    "loss": 0.25,
    "peers": [],
    "worked_on": "3f9a",
    "progress": {"bob": "epoch 3 of 9\n[red]done", "ada": "summing"},
}


def shown(job, status):
    console = plain_console(width=100)
    with console.capture() as printed:
        console.print(_progress(job, status))
    return printed.get()


OUTCOME = Outcome(bytes.fromhex("77c2" * 16), final=True, height=15, accepted=True, code="", reason="")
RECEIPT = f"accepted at height 15: transaction {OUTCOME.id}"


class FakeMember:
    """Accepts every transaction. `job` is the job's state afterwards, or the error that a query raises."""

    def __init__(self, job):
        self._job = job
        self.jobs = SimpleNamespace(propose=self._accept, approve=self._approve, get=self._get)
        self.accepted = 0
        self.charge = ""
        self.notes = ()
        self.unit = ""

    def connect(self, *_, confirm, **__):
        self._confirm = confirm
        return self

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def status(self):
        return {"org": "ada"}

    async def _accept(self, *_, **__):
        self.accepted += 1
        return OUTCOME

    async def _approve(self, job, data, *, data_set, unit, ask, **_):
        if ask:
            self._confirm(job_question(await self._get(job), ChosenData(data or data_set), self.charge))
        self.unit = unit
        return replace(await self._accept(), notes=self.notes)

    async def _get(self, _):
        if isinstance(self._job, Exception):
            if self.accepted:
                raise self._job
            return JOB
        return self._job


@pytest.fixture
def output_of(tmp_path, monkeypatch):
    def run(*arguments, job=JOB):
        member = FakeMember(job)
        monkeypatch.setattr("node.cli.common.Member", member.connect)
        result = CliRunner().invoke(lepton, ["job", *arguments], env={"LEPTON_DIR": str(tmp_path)})
        assert result.exit_code == 0, result.exception
        return result.stdout.splitlines()

    return run


def split_at_review(lines):
    """The lines before the review's title, and the rest."""
    title = next(at for at, line in enumerate(lines) if line.startswith("┌")) - 1
    return lines[:title], lines[title:]


def test_a_proposal_says_how_to_approve_it(output_of):
    assert output_of("propose", "job.toml") == [
        "Proposed job 77c277c277c277c2. Training starts once every participant has approved it.",
        "To review it, run: lepton job show 77c277c277c277c2",
        "To approve it, run: lepton job approve 77c277c277c277c2 --data FILE",
        "Protections: secure aggregation on, robust aggregation off, differential privacy off.",
        RECEIPT,
    ]


@pytest.mark.parametrize(
    ("job", "next_step"),
    [
        (JOB, "Waiting for: ada, cid.\nTo follow the job, run: lepton job watch 3f9a"),
        (JOB | {"approved": JOB["participants"]}, "To follow the training, run: lepton job watch 3f9a"),
        (DaemonUnreachable("stopped"), "To follow the training, run: lepton job watch 3f9a"),
    ],
)
def test_an_approval_says_what_comes_next(output_of, job, next_step):
    printed = output_of("approve", "3f9a", "--yes", "--data", "rows.csv", job=job)

    result, review = split_at_review(printed)
    assert result == f"Approved job 3f9a. {next_step}".splitlines()
    assert "Main risk" in "".join(review)


def test_only_a_verbose_approval_prints_its_receipt(output_of):
    approve = ("approve", "3f9a", "--yes", "--data", "rows.csv")

    result, _ = split_at_review(output_of(*approve, "--verbose"))

    assert result[-1] == RECEIPT
    assert RECEIPT not in output_of(*approve)


def test_a_proposal_and_an_approval_mention_an_early_start(output_of):
    job = JOB | {"state": "proposed", "proposer": "bob", "start_with": 2, "approved": ["ada", "bob"]}

    proposal = output_of("propose", "job.toml", job=job)
    approval, _ = split_at_review(output_of("approve", "3f9a", "--yes", "--data", "rows.csv", job=job))

    assert proposal[-2] == "To start it once 2 have approved, run: lepton job start 77c277c277c277c2"
    assert approval == [
        "Approved job 3f9a. Waiting for: cid.",
        "To start with those who approved, bob can run: lepton job start 3f9a",
    ]


@pytest.mark.parametrize(
    ("proposer", "command"), [("ada", "lepton --dir north job start"), ("bob", "lepton job start")]
)
def test_only_the_proposer_gets_its_folder_in_the_command_for_an_early_start(proposer, command, monkeypatch):
    job = JOB | {"state": "proposed", "proposer": proposer, "start_with": 2, "approved": ["ada", "bob"]}
    monkeypatch.setattr("node.cli.common.Member", FakeMember(job).connect)

    result = CliRunner().invoke(lepton, ["--dir", "north", "job", "approve", "3f9a", "--yes", "--data", "rows.csv"])

    assert f"{proposer} can run: {command} 3f9a" in result.stdout


def test_a_proposal_and_the_details_of_an_approval_show_the_protections(output_of):
    proposal = "".join(output_of("propose", "job.toml", "--verbose"))
    summary = "".join(output_of("approve", "3f9a", "--yes", "--dataset", "rows"))
    details = "".join(output_of("approve", "3f9a", "--yes", "--dataset", "rows", "--details"))

    assert ["Differential privacy" in text for text in (proposal, summary, details)] == [True, False, True]


@pytest.mark.parametrize(
    ("options", "is_terminal", "answer", "approvals", "unit"),
    [
        ([], True, "n\n", 0, ""),
        ([], True, "\n", 0, ""),
        ([], True, "d\n", 0, ""),
        ([], True, "y\n", 1, "patient_id"),
        ([], True, "d\ny\n", 1, "patient_id"),
        (["--yes"], True, "", 1, ""),
        (["--yes"], False, "", 1, ""),
    ],
)
def test_only_a_terminal_asks_and_only_an_answer_confirms_the_unit(
    tmp_path, monkeypatch, options, is_terminal, answer, approvals, unit
):
    member = FakeMember(JOB | {"state": "proposed", "privacy_unit": "patient_id"})
    monkeypatch.setattr("node.cli.common.Member", member.connect)
    monkeypatch.setattr("node.cli.consent.review.is_interactive", lambda: is_terminal)

    result = CliRunner().invoke(
        lepton, ["--dir", str(tmp_path), "job", "approve", "3f9a", "--data", "x", *options], input=answer
    )

    assert (member.accepted, member.unit) == (approvals, unit)
    assert ("'patient_id' identifies a person" in result.output) == bool(answer)
    assert ("Robust aggregation" in result.output) == answer.startswith("d")


@pytest.mark.parametrize("options", [[], ["--json"]])
@pytest.mark.parametrize("piped", ["", "n\n", "y\n"])
def test_without_a_terminal_an_approval_needs_yes(tmp_path, monkeypatch, options, piped):
    member = FakeMember(JOB | {"state": "proposed"})
    monkeypatch.setattr("node.cli.common.Member", member.connect)

    result = CliRunner().invoke(
        lepton, ["--dir", str(tmp_path), "job", "approve", "3f9a", "--data", "x", *options], input=piped
    )

    assert member.accepted == 0
    assert "nothing was approved" in str(result.exception)
    assert "add --yes" in str(result.exception)


@pytest.mark.parametrize(
    ("options", "order"),
    [
        ([], ["Main risk", "note: Routine.", "[y/N", "Approved job"]),
        (["--yes"], ["Approved job", "note: Routine.", "Main risk"]),
    ],
)
def test_the_review_precedes_a_question_and_otherwise_follows_the_result(tmp_path, monkeypatch, options, order):
    member = FakeMember(JOB | {"state": "proposed", "notes": ["Routine."]})
    monkeypatch.setattr("node.cli.common.Member", member.connect)
    monkeypatch.setattr("node.cli.consent.review.is_interactive", lambda: True)

    result = CliRunner().invoke(
        lepton, ["--dir", str(tmp_path), "job", "approve", "3f9a", "--data", "x", *options], input="y\n"
    )

    assert sorted(order, key=result.output.index) == order


def test_with_json_an_approval_prints_only_the_document(output_of):
    lines = output_of("approve", "3f9a", "--yes", "--data", "rows.csv", "--json")

    assert json.loads("".join(lines))["transaction"] == OUTCOME.id


def test_a_jobs_name_is_no_markup():
    assert "heart [/b] [red]x: training" in shown(JOB, STATUS)


def test_a_job_that_waits_says_for_whom():
    assert "waiting for approval from ada, cid" in shown(JOB | {"state": "proposed"}, STATUS)


def test_the_loss_of_another_job_is_not_shown():
    assert "0.2500" in shown(JOB, STATUS)
    assert "0.2500" not in shown(JOB, STATUS | {"worked_on": "77c2"})


def test_who_watches_a_job_sees_what_its_members_are_at():
    lines = [line.strip() for line in shown(JOB, STATUS).splitlines()]

    assert lines[-2:] == ["ada: summing", "bob: epoch 3 of 9\N{REPLACEMENT CHARACTER}[red]done"]
    assert "summing" not in shown(JOB, STATUS | {"worked_on": "77c2"})


@pytest.mark.parametrize(
    ("charge", "counts"),
    [
        ("This job charges 4.", {"This job charges": 1}),
        ("Nothing is charged for this job: a file has no privacy budget.", {"Nothing is charged": 0, "no budget": 1}),
    ],
)
def test_an_approval_states_the_charge_once(tmp_path, monkeypatch, charge, counts):
    member = FakeMember(JOB | {"state": "proposed"})
    member.charge = charge
    member.notes = ("Read as UTF-8.", charge)
    monkeypatch.setattr("node.cli.common.Member", member.connect)

    result = CliRunner().invoke(lepton, ["--dir", str(tmp_path), "job", "approve", "3f9a", "--data", "x", "--yes"])

    assert {text: result.stderr.count(text) for text in counts} == counts
    assert result.stderr.endswith("note: Read as UTF-8.\n")


def test_an_approval_states_each_note_once(tmp_path, monkeypatch):
    member = FakeMember(JOB | {"state": "proposed", "notes": ["Routine."]})
    member.notes = ("Routine.", "New.")
    monkeypatch.setattr("node.cli.common.Member", member.connect)

    result = CliRunner().invoke(lepton, ["--dir", str(tmp_path), "job", "approve", "3f9a", "--data", "x", "--yes"])

    assert result.stderr == "note: Routine.\nnote: New.\n"


@pytest.mark.parametrize(
    ("config", "command"),
    [({}, "predict"), ({"initial_arrays": "a"}, "export"), ({"initial_arrays": "a", "script": "b"}, "export")],
)
def test_a_finished_job_suggests_a_command_that_its_model_supports(config, command):
    recipe = {"model": {"kind": "program", "source": "pass", "config": config}}

    (line,) = usage_lines(JOB | {"recipe": recipe, "model_path": "model"}, is_remote=False)

    assert line.startswith(f"To use it, run: lepton model {command} 3f9a ")


def test_only_a_finished_forecast_suggests_the_naive_comparison():
    trees = JOB | {"recipe": {"model": {"kind": "trees"}}, "model_path": "model"}

    _, advice = usage_lines(trees | {"recipe": trees["recipe"] | {"horizon": "24h"}}, is_remote=False)

    assert advice.endswith("lepton model evaluate 3f9a")
    assert len(usage_lines(trees, is_remote=False)) == 1


def test_the_progress_table_has_a_loss_only_while_this_member_trains():
    assert "loss" in shown(JOB, STATUS)
    assert "loss" not in shown(JOB, STATUS | {"worked_on": None})


def test_a_script_is_approved_with_a_path_because_it_may_read_a_folder():
    recipe = {"model": {"kind": "program", "config": {"script": "train.py", "initial_arrays": "initial"}}}

    assert suggest_job_data(JOB | {"recipe": recipe}) == "--data PATH"


def test_nobody_is_contributing_to_a_failed_job():
    job = JOB | {"left_out": {}, "absent": [], "contributors": ["bob"]}

    assert [_status(job | {"state": state}, "bob") for state in ("training", "failed")] == ["contributing", "approved"]


def test_stopping_a_failed_job_says_that_it_has_ended(tmp_path, monkeypatch):
    async def refuse(_):
        raise NotAccepted(replace(OUTCOME, accepted=False, code="wrong-state"))

    member = FakeMember(JOB | {"state": "failed"})
    member.jobs.stop = refuse
    monkeypatch.setattr("node.cli.common.Member", member.connect)

    result = CliRunner().invoke(lepton, ["--dir", str(tmp_path), "job", "stop", "3f9a"])

    assert "job 3f9a has already ended (failed)" in str(result.exception)
