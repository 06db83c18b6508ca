"""What `lepton job show` tells the person who is asked to approve a job."""

import pytest

from node.api.shapes import Job
from node.app.authoring.files.protection_tables import aggregation_as_json
from node.cli.basics import console
from node.cli.jobs.terms import print_job
from node.ledger.contracts.training import Aggregation

JOB = {
    **dict.fromkeys(Job.__required_keys__),
    **{name: [] for name in ("absent", "failing", "awaited", "contributors", "notes", "false_sums", "queued_behind")},
    **{name: {} for name in ("weights", "left_out", "used", "protections", "about")},
    "offline": [],
    "id": "3f9a",
    "aggregation": aggregation_as_json(Aggregation()),
    "name": "heart",
    "state": "proposed",
    "deadline_ms": 5_000,
    "weight_cap": 1.5,
    "participants": ["east", "west"],
    "approved": ["east"],
    "rows": {"east": 480},
}


def shown(**changes):
    with console.capture() as capture:
        print_job(JOB | changes, "east")
    return " ".join(capture.get().replace("│", " ").split())


def test_it_says_who_has_approved_and_names_columns_as_they_are_written():
    text = shown(recipe={"columns": [{"kind": "numeric", "name": "Größe"}], "seed": 7})

    assert "east approved 480 west not yet approved" in text
    assert 'name = "Größe" seed 7' in text


def test_a_programs_source_is_replaced_by_the_command_that_shows_it():
    text = shown(
        id="3f9a", recipe={"model": {"kind": "program", "source": "import torch\nx = 1\n", "config": {"a": 2}}}
    )

    assert "2 lines; to review them, run: lepton program show 3f9a" in text
    assert 'config = {"a": 2}' in text
    assert "import torch" not in text


def test_it_names_whom_the_job_waits_for_and_advises_the_upgrade_only_if_it_helps():
    waiting = {"state": "training", "awaited": ["west"], "absent": ["west"]}

    assert "waiting for west" in shown(**waiting)
    assert "upgrade" not in shown(**waiting)
    assert "lepton network upgrade" in shown(**waiting, upgrade_helps=True)


def test_it_shows_protections_false_sums_and_a_paused_round():
    text = shown(
        id="3f9a",
        protections={"secure": "On."},
        false_sums=[{"org": "west", "training_round": 3}],
        shortfall=2,
        missing=["east"],
    )

    assert "Secure aggregation On." in text
    assert "west signed a false sum in training round 3" in text
    assert "needs 2 more participants" in text


def test_it_lists_the_rounds_without_this_members_rows():
    assert "not used in training rounds 1-3, 7." in shown(unused_rounds=[1, 2, 3, 7])


@pytest.mark.parametrize("recipe", [None, [1], "\x1b[2J", {"\x1b[2J": {"[/red]\x1b[2J": "\u202e"}}])
def test_any_recipe_is_shown_and_controls_no_terminal(recipe):
    text = shown(recipe=recipe)

    assert "recipe" in text
    assert not any(control in text for control in ("\x1b[2J", "\u202e"))


def test_placeholders_are_hidden_but_chosen_settings_are_not():
    model = {"kind": "program", "source": "pass", "config": {"initial_arrays": "initial.safetensors"}}
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0}
    recipe = {"model": model, "seed": 0, "training": training, "columns": [], "clip": 10.0}

    text = shown(id="3f9a", recipe=recipe)

    assert "training defined by the program" in text
    assert "learning_rate" not in text
    assert "seed" not in text
    assert "clip" not in text
    assert "seed 0" in shown(id="3f9a", recipe=recipe | {"reproducible": True})
    assert "batch_rows = 1" in shown(id="3f9a", recipe=recipe | {"training": training | {"batch_rows": 1}})
