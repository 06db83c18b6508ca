"""The job file that an operator proposes."""

import json

import pytest

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import DEADLINE_MS, JobFile, read_proposal, terms_from_file
from node.app.authoring.files.program_table import names_local_file
from node.app.jobs.options import options_as_json, options_from_json
from node.base.ml.ports import LearnerError
from node.edge.rpc import shapes
from node.ledger.protocol import LATEST
from node.web.i18n import Translations


def test_a_job_file_of_terabytes_is_refused_unread(tmp_path):
    file = tmp_path / "job.json"
    with file.open("wb") as sparse:
        sparse.truncate(1 << 43)

    with pytest.raises(JobFileError, match="exceeds the limit of 1 MiB"):
        terms_from_file(file, rounds=None, participants=[], minimum=None, count=3, deadline_ms=5_000)


@pytest.mark.parametrize("rounds", ["three", None, [3], "3", 2.5, True, 0, 1 << 64, float("inf")])
def test_rounds_that_no_job_can_have_are_named(tmp_path, rounds):
    file = tmp_path / "job.json"
    file.write_text(json.dumps({"name": "illness", "purpose": "tests", "rounds": rounds, "recipe": {}}))

    with pytest.raises(JobFileError, match=r"`rounds` must be an integer from 1 to \d+, not"):
        terms_from_file(file, rounds=None, participants=[], minimum=None, count=3, deadline_ms=5_000)


RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


def proposed(folder, said, *, participants=(), minimum=None, deadline_ms=None):
    """The terms of a job file that says this too, and the warnings; with these options on the command line."""
    file, warnings = folder / "job.json", []
    file.write_text(json.dumps({"name": "illness", "purpose": "tests", "rounds": 1, "recipe": RECIPE} | said))
    options = {"participants": participants, "minimum": minimum, "deadline_ms": deadline_ms}
    return terms_from_file(file, rounds=None, count=6, warn=warnings.append, **options), warnings


def test_the_file_says_who_takes_part_and_an_option_wins_over_it(tmp_path):
    said = {"participants": ["bob", "ada", "cid", "dot"], "minimum": 3, "deadline_ms": 60_000}

    of_file, warnings = proposed(tmp_path, said)
    of_options, _ = proposed(tmp_path, said, participants=["eve"], minimum=1, deadline_ms=400)
    of_neither, _ = proposed(tmp_path, {})

    assert (of_file.participants, of_file.minimum, of_file.progress_deadline_ms) == (
        ("ada", "bob", "cid", "dot"),
        3,
        60_000,
    )
    assert (of_options.participants, of_options.minimum, of_options.progress_deadline_ms) == (("eve",), 1, 400)
    assert (of_neither.participants, of_neither.minimum, of_neither.progress_deadline_ms) == ((), 3, DEADLINE_MS)
    assert warnings == []


TOML = """
name = "illness"
purpose = "tests"
rounds = 1
{top}

[recipe]
label = "ill"
seed = 0
model = {{ kind = "logistic" }}
training = {{ epochs = 1, optimiser = "sgd", learning_rate = 0.1 {training} }}

[[recipe.columns]]  # what all members have
kind = "numeric"
name = "age"
{column}
"""


def from_toml(folder, *, top="", training="", column=""):
    """The terms of a job file in TOML with these lines, and the warnings."""
    file, warnings = folder / "job.toml", []
    file.write_text(TOML.format(top=top, training=training, column=column))
    options = {"rounds": None, "participants": [], "minimum": None, "deadline_ms": None, "count": 6}
    return terms_from_file(file, warn=warnings.append, **options), warnings


def test_toml_and_json_are_one_job(tmp_path):
    of_json, _ = proposed(tmp_path, {"minimum": 2})
    of_toml, warnings = from_toml(tmp_path, top="minimum = 2", training=", batch_rows = 16")

    assert (of_toml, warnings) == (of_json, [])


def test_toml_without_batch_rows_takes_all_rows_at_once(tmp_path):
    terms, _ = from_toml(tmp_path)

    assert json.loads(terms.recipe)["training"]["batch_rows"] is None


def test_an_unknown_field_in_toml_is_named_with_the_closest_one(tmp_path):
    with pytest.raises(JobFileError, match=r"unknown field `deadline` .*`deadline_ms`"):
        from_toml(tmp_path, top="deadline = 9")


def test_a_day_in_toml_is_refused_with_what_to_do(tmp_path):
    with pytest.raises(JobFileError, match="put 1900-01-01 in quotes"):
        from_toml(tmp_path, column="missing = [1900-01-01]")


def test_an_unknown_field_in_json_is_named_with_the_closest_one(tmp_path):
    with pytest.raises(JobFileError, match=r"unknown field `deadline` \(did you mean `deadline_ms`\?\)$"):
        proposed(tmp_path, {"deadline": 60_000, "members": {"ada": "ada.csv"}})


@pytest.mark.parametrize(
    "said", [{"minimum": 0}, {"minimum": "2"}, {"deadline_ms": 1.5}, {"participants": "ada"}, {"participants": [5]}]
)
def test_a_field_with_what_it_cannot_say_is_refused(tmp_path, said):
    with pytest.raises(JobFileError, match=r"an integer|a list of organisations|not a valid organisation name"):
        proposed(tmp_path, said)


def test_adamw_gives_the_same_recipe_as_adam(tmp_path):
    adam, adamw = (
        proposed(tmp_path, {"recipe": RECIPE | {"training": RECIPE["training"] | {"optimiser": name}}})[0]
        for name in ("adam", "adamw")
    )

    assert adamw.recipe == adam.recipe


@pytest.mark.parametrize("field", sorted(JobFile.model_fields.keys() - {"members"}))
def test_null_is_not_a_default(tmp_path, field):
    with pytest.raises(JobFileError, match=f"`{field}` must .*, not None"):
        proposed(tmp_path, {field: None})


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"name": 5}, "`name` must be a string, not 5"),
        ({"name": "a\nb"}, "`name` must have 1 to 100 printable characters"),
        ({"purpose": "a" * 201}, "`purpose` must have 1 to 200 printable characters"),
        ({"privacy": {"\ud800": 1}}, "is not UTF-8; fix `privacy`"),
        ({"participants": [f"m{index}" for index in range(65)]}, "at most 64 participants, not 65"),
        ({"recipe": RECIPE | {"model": {"file": "a.py", "files": "w.pt"}}}, "files: must be a list of names"),
        ({"recipe": RECIPE | {"model": {"file": "a.py", "share_files": True}}}, "needs a list of `files`"),
        ({"minimum": 0, "deadline_ms": 1}, "`minimum` must .*; `deadline_ms` must"),
    ],
)
def test_an_error_names_the_file_and_the_field(tmp_path, fields, message):
    with pytest.raises(JobFileError, match=rf"job\.json: .*{message}"):
        proposed(tmp_path, fields)


def test_an_invalid_override_does_not_blame_the_file(tmp_path):
    with pytest.raises(JobFileError, match=r"^`minimum` must be an integer from 1 to 64, not 0"):
        proposed(tmp_path, {}, minimum=0)


def test_terms_pass_from_the_file_through_the_json_to_a_continued_job(tmp_path):
    job = {"name": "illness", "purpose": "tests", "rounds": 9, "recipe": RECIPE, "patience": 2, "start_with": 3}
    job["aggregation"] = {"secure": True, "max_update": 0.3, "momentum": 0.29}

    options = read_proposal(tmp_path, job=job, count=4, protocol=LATEST).options
    shown = json.loads(json.dumps(options_as_json(options)))

    assert (shown["patience"], shown["start_with"], shown["aggregation"]["max_update"]) == (2, 3, 0.3)
    assert shown.keys() == shapes.JobOptions.__annotations__.keys()
    assert options_from_json(shown) == options


@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [
        *((name, "maximize", "minimize") for name in ("auc", "accuracy", "f1", "r_squared", "c_index")),
        *((name, "minimize", "maximize") for name in ("loss", "log_loss", "mean_error", "calibration_error")),
    ],
)
def test_the_wrong_direction_of_a_built_in_metric_is_rejected(tmp_path, name, right, wrong):
    def job(name, direction):
        model, metric = {"kind": "program", "source": "pass"}, {"name": name, "direction": direction}
        return {"recipe": RECIPE | {"model": model, "held_out": True, "metric": metric}}

    proposed(tmp_path, job(name, right))
    proposed(tmp_path, job("own", wrong))
    with pytest.raises(JobFileError, match=f'worst model.*`{name}`, so it needs direction = "{right}"'):
        proposed(tmp_path, job(name, wrong))


def test_patience_without_validation_rows_gives_a_warning(tmp_path):
    _, (warning,) = proposed(tmp_path, {"patience": 3})

    assert "`patience` has no effect" in warning
    assert proposed(tmp_path, {"patience": 3, "recipe": RECIPE | {"held_out": True}})[1] == []


@pytest.mark.parametrize(("name", "table"), [("held_out", "recipe"), ("epochs", "recipe.training")])
def test_a_misplaced_field_is_reported_with_its_table(tmp_path, name, table):
    with pytest.raises(JobFileError, match=rf"`{name}` \(it belongs in \[{table}\]\)$"):
        proposed(tmp_path, {name: 1})


def test_a_missing_field_is_named(tmp_path):
    (tmp_path / "job.toml").write_text('name = "a"\nrounds = 1\n[recipe]')

    with pytest.raises(JobFileError, match=r"it has no `purpose`$"):
        terms_from_file(tmp_path / "job.toml")


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"held_out": 3}, "held_out: must be a boolean, a string or a table"),
        ({"held_out": {"latest": 3}}, "held_out.latest: must be a string"),
        ({"label": ""}, "label: must not be empty"),
        ({"label": {"name": "y"}}, "label: `kind` is required"),
        ({"label": {"kind": "survival", "name": "y"}}, "label.survival.event: required, but missing"),
        ({"model": {"kind": "tree"}}, "model: `kind` must be one of 'logistic', 'mlp', 'trees', 'program', not 'tree'"),
        ({"model": {"kind": "mlp", "hidden": []}}, "model.mlp.hidden: must not be empty"),
        ({"model": {"kind": "mlp", "hidden": ["a"]}}, "model.mlp.hidden.1: must be an integer"),
        ({"int": 1, "str": 2}, "int: there is no such key here; str: there is no such key here"),
    ],
)
def test_recipe_errors_use_the_terms_of_the_job_file(tmp_path, changes, message):
    with pytest.raises(LearnerError) as raised:
        proposed(tmp_path, {"recipe": RECIPE | changes})

    assert str(raised.value) == f"Invalid recipe: {message}."


OWN_LOOP = {"model": {"kind": "program", "source": "pass", "config": {"initial_arrays": "initial.safetensors"}}}


def test_a_program_with_its_own_loop_gets_the_placeholders_of_earlier_drafts(tmp_path):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0}

    short = proposed(tmp_path, {"recipe": OWN_LOOP})

    assert short == proposed(tmp_path, {"recipe": OWN_LOOP | {"seed": 0, "training": training}})
    assert short[1] == []


def test_training_settings_for_a_program_with_its_own_loop_get_a_warning(tmp_path):
    _, (warning,) = proposed(tmp_path, {"recipe": OWN_LOOP | {"training": RECIPE["training"]}})

    assert "[recipe.training] has no effect" in warning


@pytest.mark.parametrize(
    ("recipe", "expected"),
    [
        ({"model": {"kind": "program", "file": "program.py"}}, True),
        ({"model": {"kind": "logistic", "file": ""}}, True),
        ({"model": {"file": ["program.py"]}}, True),
        ({"model": {"kind": "program", "source": "pass"}}, False),
        ({"model": "file"}, False),
        ([], False),
    ],
)
def test_a_model_with_any_file_field_names_a_local_file(recipe, expected):
    assert names_local_file({"recipe": recipe}) == expected


@pytest.mark.parametrize(
    ("fields", "chinese"),
    [
        ({"rounds": 0}, "`rounds` 必须是 1 到 100000 之间的整数"),
        ({"round": 3}, "您是指 `rounds` 吗"),
        ({"participants": ["east"], "minimum": 2}, "`participants` 只列出了 1 个"),
    ],
)
def test_a_page_can_translate_the_error_of_a_field(tmp_path, fields, chinese):
    job = {"name": "Late", "purpose": "tests", "rounds": 2, "recipe": {}}

    with pytest.raises(JobFileError) as error:
        JobFile.read(tmp_path / "job.toml", job | fields)

    assert chinese in Translations("zh").message(str(error.value))
