"""History features neither disclose a rare category nor hide an unreadable log."""

import pytest

from node.base.ml.ports import LearnerError
from node.learning.data.additions import additions_of
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.learning.spec.settings import Privacy

RECIPE = {"label": {"kind": "numeric", "name": "y"}, "model": {"kind": "trees"}, "seed": 0, "time": "t"}


def test_a_horizon_cannot_multiply_one_row_until_its_category_is_shared(tmp_path):
    column = {"kind": "categorical", "name": "job", "categories": ["clerk"], "open": True}
    recipe = JobSpec.from_json(RECIPE | {"columns": [column], "horizon": 1, "history": {"step": 1}}).recipe
    (tmp_path / "log.csv").write_text("t,job,y\n1,mayor,0\n" + "2,nurse,1\n3,clerk,2\n" * 10)

    rows = read_rows(recipe, tmp_path / "log.csv", labelled=True)

    assert additions_of(recipe, rows) == {"job": ("nurse",)}


def test_a_private_model_refuses_a_log_of_the_other_sort_of_times(tmp_path):
    column = {"kind": "date", "name": "t", "parts": ["hour"], "zone": "UTC"}
    recipe = JobSpec.from_json(RECIPE | {"columns": [column], "group": "g", "history": {"step": "1h"}}).recipe
    recipe = recipe.model_copy(update={"privacy": Privacy.model_construct(unit="g")})
    path = tmp_path / "log.csv"
    path.write_text("g,t,y\na,2024-01-31 14:00,1\na,2024-01-31 15:00,2\n")

    with pytest.raises(LearnerError, match="has no time zone"):
        read_rows(recipe, path, labelled=False, categories={})
    assert any("`zone`" in note for note in read_rows(recipe, path, labelled=True).notes)
