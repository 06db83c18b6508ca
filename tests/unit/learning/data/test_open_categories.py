"""Open columns: what members add in round 0, the union, and how rows are encoded with it."""

import itertools
import json

import numpy as np
import onnxruntime
import pytest

from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.data.examples import read_all_rows, read_rows
from node.learning.data.features import features_of, statistics_of
from node.learning.data.summary import summarize
from node.learning.evaluation.predict import predict
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import start_of, write_model
from node.learning.spec.open_categories import ADDED_PER_JOB_MAX, union
from node.learning.spec.preprocessing import prepare, read_preprocessing, write_preprocessing
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import combine, read_blob
from node.learning.training.initial_model import prepare_from

TOWN = {"kind": "categorical", "name": "town", "categories": ["York"], "open": True}


def recipe_of(**changes):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1}
    fields = {"label": "ill", "columns": [TOWN], "model": {"kind": "logistic"}, "training": training, "seed": 0}
    return JobSpec.parse(canonical_json(fields | changes)).recipe


RECIPE = recipe_of()


@pytest.fixture
def table(tmp_path):
    """Writes a CSV file from the row count of each town."""
    numbers = itertools.count()

    def write(counts, labels=(0, 1)):
        towns = [town for town, count in counts.items() for _ in range(count)]
        lines = [f"{town},{label}\n" for town, label in zip(towns, itertools.cycle(labels))]
        path = tmp_path / f"{next(numbers)}.csv"
        path.write_text("".join(["town,ill\n", *lines]), encoding="utf-8")
        return path

    return write


def blob_of(path, recipe=RECIPE):
    return statistics_of(recipe, read_rows(recipe, path, labelled=True))


def forged(additions):
    return canonical_json({"version": 2, "numeric": {}, "categories": {}, "additions": additions})


def model_of(blobs, recipe=RECIPE):
    preprocessing = prepare(recipe, combine(recipe, blobs))
    parameters = np.linspace(0.1, 2, preprocessing.length, dtype="<f4")
    return write_model(write_preprocessing(preprocessing), parameters.tobytes())


def test_the_union_has_every_category_with_five_rows_at_some_member(table):
    blobs = [
        blob_of(table({"York": 5, "Leeds": 5, "Rye": 4})),
        blob_of(table({"Dover": 9, "LEEDS": 5, "Rye": 4})),
        blob_of(table({"Bath": 3, "bath": 2})),
    ]

    unions = {
        combine(RECIPE, dict(zip("abc", order, strict=True))).categories["town"]
        for order in itertools.permutations(blobs)
    }

    assert unions == {("York", "Bath", "Dover", "Leeds")}
    assert not any(b"Rye" in blob for blob in blobs)


def test_statistics_do_not_reveal_which_category_is_more_common(table):
    assert blob_of(table({"Bath": 5, "Dover": 50})) == blob_of(table({"Dover": 5, "Bath": 50}))


def test_a_member_adds_its_64_most_common_categories_and_is_told_about_the_rest(table):
    path = table({f"t{number:02}": 5 if number < 6 else 6 for number in range(70)} | {"Rye": 2, "x" * 129: 7})

    header, (blob,) = summarize(canonical_json(RECIPE.model_dump()), path)

    assert read_blob(RECIPE, blob).additions == {"town": tuple(f"t{number:02}" for number in range(6, 70))}
    (note,) = header["notes"]
    assert "will see that you have 't06', 't07', 't08' and 61 more" in note
    assert "other names for the job's categories, such as 'York'" in note
    assert "39 rows have a category that you don't add" in note


def test_a_member_with_many_open_columns_stays_within_its_total(tmp_path):
    names = [f"c{number}" for number in range(9)]
    recipe = recipe_of(columns=[TOWN | {"name": name, "categories": []} for name in names])
    path = tmp_path / "wide.csv"
    path.write_text("\n".join([",".join([*names, "ill"]), *(f"v{row % 64}," * 9 + "1" for row in range(320))]))

    counts = [len(added) for added in read_blob(recipe, blob_of(path, recipe)).additions.values()]

    assert (sum(counts), min(counts)) == (512, 56)


def test_rows_use_the_features_that_other_members_added(table):
    preprocessing = prepare(RECIPE, combine(RECIPE, {"a": blob_of(table({"York": 5, "Bath": 5, "Dover": 5}))}))
    paths = [table({"Rye": 1, "DOVER": 1, "york": 1}), table({"Bath": 1, "": 1, "Dover": 1})]

    features = features_of(preprocessing, read_all_rows(RECIPE, paths))

    assert features.tolist() == [[0, 0, 0, 0], [0, 0, 1, 0], [1, 0, 0, 0], [0, 1, 0, 0], [0, 0, 0, 1], [0, 0, 1, 0]]


@pytest.mark.parametrize(
    "additions",
    [
        {"town": [f"t{number:02}" for number in range(65)]},
        {"town": ["é" * 65]},
        {"town": [""]},
        {"town": ["\x1b[2Jsecret"]},
        {"town": ["secret\n"]},
        {"town": ["\u202esecret"]},
        {"town": ["\ud800"]},
        {"town": ["York"]},
        {"town": ["b", "a"]},
        {"town": ["a", "a"]},
        {"town": ["12.0"]},
        {"ill": ["secret"]},
    ],
)
def test_invalid_additions_are_ignored_and_their_sender_is_named(table, additions):
    scaling = combine(RECIPE, {"good": blob_of(table({"Bath": 5})), "bad": forged(additions)})

    assert scaling.categories == {"town": ("Bath",)}
    (note,) = scaling.notes
    assert "member bad" in note
    assert "secret" not in note


def test_a_closed_column_takes_no_additions():
    with pytest.raises(ValueError, match="not open"):
        read_blob(recipe_of(columns=[TOWN | {"open": False}]), forged({"town": ["Bath"]}))


def test_long_lists_cannot_crowd_out_a_short_one():
    floods = [{"town": [f"A{member:03}-{number:02}" for number in range(64)]} for member in range(100)]

    merged = union([*floods, {"town": ["Wells", "Yeovil"]}])["town"]

    assert (len(merged), merged[-2:]) == (ADDED_PER_JOB_MAX, ("Wells", "Yeovil"))


def test_predict_and_onnx_agree_on_added_unseen_and_hostile_categories(table):
    honest = blob_of(table({"York": 5, "Zürich": 5, "İzmir": 5, "12": 5, "m²": 5, "می\u200cرود": 5}))
    model = model_of({"a": honest, "b": forged({"town": sorted([".*", "(", "YORK", "ZÜRICH", " ", "<b>"])})})
    towns = ["york", "zürich", "İzmir", "12.0", "m²", "می\u200cرود", ".*", "<B>", "", "Rye", "Hull"]
    notes = []

    predicted = predict(model, table(dict.fromkeys(towns, 1)), notes.append)
    (exported,) = onnxruntime.InferenceSession(export_model(Feature.ONNX, model)).run(
        None, {"town": np.array(towns)[:, None]}
    )

    assert exported[:, 0] == pytest.approx(predicted, abs=1e-6)
    assert len(set(predicted)) == len(towns) - 1
    assert predicted[-1] == predicted[-2]
    assert notes == ["column town: 2 rows have a category that the model does not know, and ignores"]


def test_a_continued_job_keeps_its_categories_and_shares_no_new_ones(table):
    model = model_of({"a": blob_of(table({"Bath": 5}))})
    recipe = RECIPE.model_copy(update={"start": start_of(model)})

    header, (blob,) = summarize(canonical_json(recipe.model_dump()), table({"Bath": 5, "Dover": 5}))
    preprocessing, _ = prepare_from(recipe, combine(recipe, {"a": blob}), model)

    assert b"Dover" not in blob
    assert preprocessing.categories == {"town": ("Bath",)}
    assert "ignored unless the model has it" in header["notes"][0]


def test_a_program_adds_no_categories_and_the_member_is_told(table):
    recipe = recipe_of(model={"kind": "program", "source": "pass"})

    header, (blob,) = summarize(canonical_json(recipe.model_dump()), table({"York": 6, "Dover": 6}))

    assert b"Dover" not in blob
    assert "6 rows have an unlisted category, which is ignored because a program's" in header["notes"][0]


@pytest.mark.parametrize(("is_open", "added"), [(True, "\x1b[2J"), (False, "Bath")])
def test_a_model_file_with_invalid_added_categories_is_rejected(table, is_open, added):
    content = prepare(RECIPE, combine(RECIPE, {"a": blob_of(table({"Bath": 5}))})).model_dump()
    content["categories"]["town"] = [added]
    if not is_open:
        del content["recipe"]["columns"][0]["open"]

    with pytest.raises(LearnerError, match=r"categories\.town"):
        read_preprocessing(canonical_json(content))


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"privacy": {"epsilon": 4.0, "rounds": 1}}, "private job .* remove `open = true` from town"),
        ({"label": TOWN | {"name": "ill", "categories": ["a", "b"]}}, "label: cannot be open"),
        ({"columns": [TOWN | {"unknown": "refuse"}]}, "remove `open` or `unknown`"),
        ({"columns": [TOWN | {"open": False, "categories": []}]}, "at least one is required"),
    ],
)
def test_settings_that_need_a_fixed_list_reject_open_columns(changes, reason):
    with pytest.raises(LearnerError, match=reason):
        recipe_of(**changes)


def test_closed_columns_are_encoded_as_in_earlier_releases(table):
    recipe = recipe_of(columns=[TOWN | {"open": False}])

    assert "open" not in recipe.model_dump()["columns"][0]
    assert json.loads(blob_of(table({"York": 6, "Bath": 5}), recipe)).keys() == {"version", "numeric", "categories"}


@pytest.mark.parametrize(
    ("label", "values", "listed"),
    [
        ({"kind": "categorical", "name": "ill", "categories": ["no", "flu"]}, ["no", "mumps"], '"no", "flu", "mumps"'),
        ("ill", ["0", "2"], '"0", "1", "2"'),
    ],
)
def test_a_missing_class_gives_the_line_for_the_job_file_but_no_rare_value(table, label, values, listed):
    path = table({"York": 11}, [*values * 5, "4163"])

    with pytest.raises(LearnerError) as caught:
        read_rows(recipe_of(label=label), path, labelled=True)

    assert f'label = {{ kind = "categorical", name = "ill", categories = [{listed}] }}' in str(caught.value)
    assert "Remove the rows of other labels" in str(caught.value)
    assert "4163" not in str(caught.value)
