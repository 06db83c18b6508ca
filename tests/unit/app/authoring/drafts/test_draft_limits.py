"""Within the limits of docs/limits.md, a draft can be proposed. Beyond them, it says so."""

import datetime
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv

from node.analytics.data.draft_limits import fitted_plan
from node.analytics.data.drafting import draft_plan, local_plan
from node.analytics.data.private_drafting import draft_private_plan
from node.analytics.spec.plan import decode_plan, encode_plan
from node.api.job_draft import Draft
from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.job import JobDraft, JobDraftError, draft_from_rows
from node.app.authoring.drafts.series import SeriesOptions
from node.app.authoring.files.jobfile import JobFile, JobFileError
from node.app.authoring.files.recipe_size import ledger_json
from node.app.authoring.files.studyfile import new_study, read_study_file, study_text
from node.app.jobs.evaluation import EvaluationError, EvaluationProposal
from node.base.messages import has_code
from node.learning.spec.families import TABULAR, TREES
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import canonical_json
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.contracts.training.types import RECIPE_BYTES_MAX
from node.tables import TableError, file_source

pytestmark = pytest.mark.tier("ci")

FAMILIES = pytest.mark.parametrize("family", [TABULAR, TREES], ids=["mlp", "trees"])
ILL = Input("ill", "boolean")
LIMIT_CODES = ("draft-over-limit", "draft-fewer-categories", "draft-without-typical")


def table(folder, columns):
    csv.write_csv(pa.table(columns), folder / "rows.csv")
    return folder / "rows.csv"


def measurements(names, rows=60):
    rng = np.random.default_rng(0)
    return {name: rng.normal(50, 12, rows).round(2) for name in names}


def numbered(pattern, count):
    return [pattern.format(number) for number in range(count)]


def numeric(pattern, count):
    return [Input(name, "numeric", typical=(10, 200)) for name in numbered(pattern, count)]


def categorical(name, pattern, count):
    rows = {category: 10 + number for number, category in enumerate(numbered(pattern, count))}
    return Input(name, "categorical", categories=tuple(rows), category_rows=rows, open=True)


def job(inputs, family=TABULAR, label=ILL):
    return JobDraft(tuple(inputs), (), 5_000, label, family=family)


def proposed(folder, draft, protocol=8, epsilon=None):
    """The recipe of the unedited draft, after every check of its size from the file to a continuation."""
    file = folder / "job.toml"
    file.write_text(Draft("rows.csv", draft, frozenset({"ranges-from-rows"})).text(file, epsilon=epsilon))
    proposal = JobFile.read(file).proposal(file, 4, protocol)
    proposal.call(protocol)
    recipe = JobSpec.parse(proposal.terms.recipe).recipe
    assert JobSpec.parse(canonical_json(recipe.model_dump())).recipe == recipe
    assert JobSpec.parse(ledger_json(recipe)).recipe == recipe
    assert len(proposal.terms.recipe) + 1_000 < RECIPE_BYTES_MAX
    assert len(ledger_json(recipe)) <= RECIPE_BYTES_MAX
    return recipe


def said(draft, **options):
    return [code for code in LIMIT_CODES if any(has_code(note, code) for note in draft.findings(**options))]


@FAMILIES
@pytest.mark.parametrize(("count", "codes"), [(512, []), (513, ["draft-over-limit"])])
def test_a_job_has_512_columns(tmp_path, family, count, codes):
    draft = job(numeric("x{}", count), family)

    recipe = proposed(tmp_path, draft)

    assert [column.name for column in recipe.columns] == numbered("x{}", 512)
    assert all(column.typical for column in recipe.columns)
    assert said(draft) == codes


@pytest.mark.parametrize("pattern", ["{:030}", "指标测量{:06}"])
def test_512_columns_fit_with_names_of_30_bytes_but_not_31(tmp_path, pattern):
    draft = job(numeric(pattern, 512))
    longer = job(numeric(pattern + "x", 512))

    assert len(proposed(tmp_path, draft).columns) == 512
    assert said(draft) == ["draft-without-typical"]
    assert 500 < len(proposed(tmp_path, longer).columns) < 512
    assert said(longer) == ["draft-over-limit", "draft-without-typical"]


@FAMILIES
def test_open_columns_list_fewer_categories_before_a_column_goes(tmp_path, family):
    draft = job([*(categorical(name, "类别{:03}", 200) for name in numbered("c{}", 20)), *numeric("x{}", 5)], family)

    recipe = proposed(tmp_path, draft)

    assert len(recipe.columns) == 25
    assert recipe.columns[0].categories == tuple(numbered("类别{:03}", 200)[-64:])
    assert "not listed: 136" in (tmp_path / "job.toml").read_text()
    assert said(draft) == ["draft-fewer-categories"]


def test_a_private_job_keeps_all_categories_of_the_columns_that_fit(tmp_path):
    draft = job([categorical(name, "类别{:03}", 200) for name in numbered("c{}", 20)])

    recipe = proposed(tmp_path, draft, epsilon=4.0)

    assert [len(column.categories) for column in recipe.columns] == [200] * 8
    assert said(draft, is_private=True) == ["draft-over-limit"]


@pytest.mark.parametrize(("classes", "columns"), [(30, 512), (256, 20), (256, 512), (1_024, 3)])
def test_trees_for_many_classes_are_as_small_as_the_limits_require(tmp_path, classes, columns):
    draft = job(numeric("x{}", columns), TREES, categorical("kind", "k{}", classes))

    recipe = proposed(tmp_path, draft)

    assert (len(recipe.classes), len(recipe.columns)) == (classes, columns)
    assert recipe.model.n_estimators == min(400, 262_144 // classes)


def test_a_label_or_an_input_that_cannot_fit_is_an_error():
    with pytest.raises(JobDraftError, match="the classes of kind take"):
        job(numeric("x{}", 3), label=categorical("kind", "{:0128}", 256)).plan()
    with pytest.raises(JobDraftError, match="no input fits"):
        job([replace(categorical("kind", "{:0128}", 256), open=False)]).plan()


def test_the_draft_of_the_widest_table_is_short_enough_for_a_file_and_a_form(tmp_path):
    draft = job(numeric("测" * 120 + "{}", 4_096))

    assert len(proposed(tmp_path, draft).columns) == 40
    assert (tmp_path / "job.toml").stat().st_size < 256 << 10
    assert "Excluded columns: 4,056" in (tmp_path / "job.toml").read_text()


def test_a_recipe_that_the_previous_release_cannot_read_waits_for_the_vote(tmp_path):
    assert len(proposed(tmp_path, job(numeric("x{}", 400)), protocol=7).columns) == 400
    with pytest.raises(JobFileError, match="needs protocol version 8"):
        proposed(tmp_path, job(numeric("x{}", 512)), protocol=7)


def test_the_evaluation_of_such_a_recipe_waits_too(tmp_path):
    recipe = proposed(tmp_path, job([Input(name, "numeric") for name in numbered("x{}", 512)]))
    terms = JobTerms(name="wide", purpose="test", participants=("a",), rounds=1, minimum=1, recipe=ledger_json(recipe))
    proposal = EvaluationProposal(terms, JobOptions())

    assert proposal.call(8)[0] == "propose-job"
    with pytest.raises(EvaluationError, match="so many columns needs protocol version 8"):
        proposal.call(7)


def test_a_name_has_128_characters(tmp_path):
    path = table(tmp_path, {**measurements(["a" * 128, "b" * 129]), "病" * 128: [0, 1] * 30})

    draft = draft_from_rows(path, "病" * 128)

    assert [column.name for column in proposed(tmp_path, draft).columns] == ["a" * 128]
    assert "more than 128 characters" in draft.inputs[1].why_not
    with pytest.raises(JobDraftError, match="has 129 characters, and the limit is 128"):
        draft_from_rows(path, "b" * 129)


@FAMILIES
def test_a_label_has_256_classes(tmp_path, family):
    def drafted(classes):
        path = table(tmp_path, {**measurements(["x"], 10 * classes), "kind": numbered("class {}", classes) * 10})
        return draft_from_rows(path, "kind", family=family)

    assert len(proposed(tmp_path, drafted(256)).classes) == 256
    with pytest.raises(JobDraftError, match="257 classes, and the limit is 256"):
        drafted(257)


def test_a_forecast_keeps_its_time_and_known_columns_and_has_room_for_its_history(tmp_path):
    days = [str(datetime.date(2020, 1, 1) + datetime.timedelta(days)) for days in range(60)]
    columns = {**measurements([*numbered("测" * 100 + "{}", 60), "load", "price"]), "day": days}

    draft = draft_from_rows(table(tmp_path, columns), "load", series=SeriesOptions(None, "day", "1d", ["price"]))

    recipe = proposed(tmp_path, draft)
    assert [column.name for column in recipe.columns[-2:]] == ["price", "day"]
    assert recipe.history.known == ("price",)
    assert said(draft) == ["draft-over-limit"]


def test_a_table_of_more_than_4096_columns_is_refused(tmp_path):
    path = table(tmp_path, measurements(numbered("x{}", 4_097), rows=3))

    with pytest.raises(TableError, match="4,096"):
        draft_from_rows(path, "x0")
    with pytest.raises(TableError, match="4,096"):
        draft_plan(file_source(path))


def study_draft(path, disclosure, **options):
    if disclosure == "private":
        return draft_private_plan(file_source(path), epsilon=4.0, **options)
    return draft_plan(file_source(path), disclosure=disclosure)


def proposed_plan(folder, draft):
    """The plan of the unedited draft, as another member reads it."""
    text = study_text(new_study("wide", draft, (), (), datetime.date(2027, 1, 1)), draft)
    Path(folder, "study.toml").write_text(re.sub("(?m)^confirmed_public = false", "confirmed_public = true", text))
    return decode_plan(encode_plan(read_study_file(folder / "study.toml").plan))


def over_limit(draft):
    return [str(note) for note in draft.notes if has_code(note, "draft-over-limit")]


@pytest.mark.tier("release")
@pytest.mark.parametrize("disclosure", ["guarded", "exact", "private"])
@pytest.mark.parametrize("count", [256, 257])
def test_a_study_has_256_columns(tmp_path, disclosure, count):
    draft = study_draft(table(tmp_path, measurements(numbered("x{}", count))), disclosure)

    assert list(proposed_plan(tmp_path, draft).columns) == numbered("x{}", 256)
    assert ["'x256'" in note for note in over_limit(draft)] == [True] * (count - 256)


@pytest.mark.tier("release")
def test_a_wide_private_study_keeps_its_unit_and_a_local_query_its_columns(tmp_path):
    path = table(tmp_path, {**measurements(numbered("x{}", 258)), "patient_id": numbered("p{}", 30) * 2})

    plan = proposed_plan(tmp_path, study_draft(path, "private", unit="patient_id", ranges=["x257=0,100"]))

    assert list(plan.columns) == [*numbered("x{}", 254), "x257", "patient_id"]
    assert list(local_plan(file_source(path), names=["x257"]).plan.columns) == [*numbered("x{}", 255), "x257"]


@pytest.mark.tier("release")
def test_a_wide_private_study_keeps_the_missing_codes_of_a_column_with_a_declared_range(tmp_path):
    columns = measurements(numbered("x{}", 258))
    columns["x257"][:10] = -999
    path = table(tmp_path, columns)

    draft = study_draft(path, "private", ranges=["x257=0,100"])

    assert proposed_plan(tmp_path, draft).columns["x257"].missing == ("-999",)
    assert list(draft.left_out) == ["x255", "x256"]
    assert len(over_limit(draft)) == 1


@pytest.mark.parametrize(
    ("length", "cohorts", "cuts", "columns"), [(20, 2, 20, 256), (90, 1, 20, 256), (100, 1, 7, 256), (300, 1, 4, 166)]
)
def test_a_plan_loses_cohorts_then_cuts_then_columns(length, cohorts, cuts, columns):
    names = numbered("测" * 97 + "{:03}" if length == 300 else f"{{:0{length}}}", 256)
    column = {"kind": "numeric", "cuts": [10.0 + step for step in range(20)]}

    fitted = fitted_plan({}, dict.fromkeys(names, column), (), lambda kept: {"all": {}, "c": {"complete": list(kept)}})

    plan = decode_plan(encode_plan(fitted.plan))
    assert (len(plan.cohorts), len(plan.columns[names[0]].cuts), list(plan.columns)) == (cohorts, cuts, names[:columns])
    assert len(fitted.notes) == (cohorts < 2) + (cuts < 20) + (columns < 256)


@pytest.mark.parametrize("disclosure", ["guarded", "exact", "private"])
def test_a_study_has_names_of_100_characters_and_256_levels(tmp_path, disclosure):
    rows = 257 * 6
    levels = {f"n{count}": (numbered("level {}", count) * 7)[:rows] for count in (255, 256, 257)}
    path = table(tmp_path, {**measurements(["a" * 100, "b" * 101], rows), **levels})

    draft = study_draft(path, disclosure)

    assert list(proposed_plan(tmp_path, draft).columns) == ["a" * 100, "n255", "n256"]
    assert list(draft.left_out) == ["b" * 101, "n257"]


@pytest.mark.parametrize("disclosure", ["guarded", "exact", "private"])
def test_huge_numbers_do_not_break_a_draft(tmp_path, disclosure):
    values = measurements(["x"])["x"]
    path = table(tmp_path, {"x": values, "large": values * 1.1e16, "vast": values * 1e40, "ill": [0, 1] * 30})

    assert "x" in proposed_plan(tmp_path, study_draft(path, disclosure)).columns
    assert [column.name for column in proposed(tmp_path, draft_from_rows(path, "ill")).columns] == ["x", "large"]
