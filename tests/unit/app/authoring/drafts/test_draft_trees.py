"""Drafts of gradient-boosted trees."""

from pathlib import Path

import numpy as np
import pytest

from node.app.authoring.drafts.job import JobDraftError, draft_from_rows, draft_from_schema
from node.app.authoring.files.job_toml import read_toml
from node.app.authoring.files.jobfile import JobFile
from node.learning.spec.families import TABULAR, TREES
from node.learning.spec.job import JobSpec
from node.ledger.contracts.schemas import SchemaColumn


def table(folder, **columns):
    path = folder / "rows.csv"
    path.write_text("\n".join(",".join(map(str, row)) for row in [columns, *zip(*columns.values(), strict=True)]))
    return path


def text_of(draft, **options):
    return draft.text(source="rows.csv", out="job.toml", name="test", purpose="tests", **options)


def recipe_of(text):
    """The recipe that a proposal of this file has. The file must cause no warning."""
    file = Path("job.toml")
    return JobSpec.parse(JobFile.read(file, read_toml(text), pytest.fail).check(file).terms.recipe).recipe


def test_a_tree_draft_has_no_transforms_declares_codes_and_drops_ids(tmp_path):
    at = np.arange(300)
    path = table(
        tmp_path,
        patient_id=1000 + at,
        income=(100 * 1.2 ** (at % 70)).round(),
        level=np.where(at % 9, 150 + at * 13 % 120, 9999),
        seen=[f"2013-01-{1 + day % 28:02}" for day in at],
        ward=np.take(["east", "west"], at % 2),
        ill=(at % 5 == 0).astype(int),
    )
    default = recipe_of(text_of(draft_from_rows(path, "ill"))).columns

    text = text_of(draft_from_rows(path, "ill", family=TREES))

    recipe = recipe_of(text)
    income, level, seen, ward = recipe.columns
    assert (default[0].transform, default[1].missing) == ("signed_log", (9999,))
    assert (income.transform, level.missing, seen.parts, ward.open) == ("none", (9999,), ("month", "weekday"), True)
    assert (recipe.held_out, recipe.model.early_stopping_rounds) == (True, 20)
    assert "# 9999 probably means missing: it is in 34 rows" in text
    assert "# range in your data: 150 to 269" in text
    assert "[aggregation]" not in text


def test_single_digits_are_numeric_so_that_rare_counts_keep_their_order(tmp_path):
    path = table(tmp_path, babies=[at % 3 for at in range(119)] + [7], ill=[0, 1] * 60)

    kinds = [recipe_of(text_of(draft_from_rows(path, "ill", family=it))).columns[0].kind for it in (TABULAR, TREES)]

    assert kinds == ["categorical", "numeric"]


@pytest.mark.parametrize(
    ("labels", "setting"), [([0, 1], "scale_pos_weight"), (["no", "yes"], "class_weights"), ("abc", "class_weights")]
)
def test_the_commented_weights_are_valid(tmp_path, labels, setting):
    path = table(tmp_path, age=[at % 41 for at in range(120)], ill=list(labels) * (120 // len(labels)))

    text = text_of(draft_from_rows(path, "ill", family=TREES)).replace(f"# {setting}", setting)

    assert setting in recipe_of(text).model.model_fields_set


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("name", "listed"), [("s{}", 255), ("a very long name " * 7 + "{}", 128)])
def test_a_column_with_many_categories_lists_the_most_common_that_fit(tmp_path, name, listed):
    stores = [name.format(number) for number in range(300) for _ in range(10 + (number >= 300 - listed))]
    path = table(tmp_path, store=stores, ill=[at % 2 for at in range(len(stores))])

    (store,) = recipe_of(text_of(draft_from_rows(path, "ill", family=TREES))).columns

    assert set(store.categories) == {name.format(number) for number in range(300 - listed, 300)}
    assert store.open
    assert not draft_from_rows(path, "ill").inputs[0].is_taken


def test_a_schema_can_be_drafted_with_trees_but_not_with_privacy_or_survival():
    columns = [SchemaColumn(name, "number", "", None, None, (), "", True, False) for name in ("age", "days", "died")]

    draft = draft_from_schema("heart", columns, "days", family=TREES)

    assert recipe_of(text_of(draft)).family is TREES
    with pytest.raises(JobDraftError, match="without --epsilon"):
        text_of(draft, epsilon=4.0)
    with pytest.raises(JobDraftError, match="without --event"):
        draft_from_schema("heart", columns, "days", "died", family=TREES)


@pytest.mark.parametrize(("values", "version"), [(["east", "west", "north"], 2), ([1.5, 20.5, 33.5], 1)])
def test_only_a_draft_with_open_columns_needs_version_2(tmp_path, values, version):
    path = table(tmp_path, ward=values * 40, ill=[0, 1] * 60)

    assert recipe_of(text_of(draft_from_rows(path, "ill", family=TREES))).model.version == version


@pytest.mark.parametrize(("columns", "share"), [(2, 1.0), (8, 1.0), (9, 0.5)])
def test_each_tree_of_a_draft_with_few_columns_gets_all(tmp_path, columns, share):
    at = np.arange(300)
    path = table(tmp_path, **{f"x{number}": at * (number + 2) % 31 / 7 for number in range(columns)}, ill=at % 2)

    recipe = recipe_of(text_of(draft_from_rows(path, "ill", family=TREES)))

    assert (len(recipe.inputs), recipe.model.colsample_bytree) == (columns, share)
