"""Generated tables for any number of sites, and the right answers for them."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from node.app.authoring.drafts.job import draft_from_rows
from node.learning.evaluation.predict import judge
from node.learning.spec.families import Family

ROWS = 200
TABLE_FILE = "rows.csv"
COVARIATES = ("a", "b", "c", "d")
FORMULA = "ill ~ a + b + c + d"
PLAN = {
    "columns": {
        **{name: {"kind": "numeric"} for name in COVARIATES},
        "ill": {"kind": "categorical", "levels": ("0", "1")},
        "sex": {"kind": "categorical", "levels": ("F", "M")},
    },
    "cohorts": {"all": {}},
}
_NEW_SITE = 1_000


def site_rows(number: int) -> tuple[np.ndarray, np.ndarray]:
    """The covariates and the outcome at the site with this number."""
    random = np.random.default_rng(number)
    x = random.normal(size=(ROWS, len(COVARIATES))).round(2)
    chance = 1 / (1 + np.exp(-x @ [1, -0.5, 0.2, 0]))
    return x, (random.random(ROWS) < chance).astype(int)


def site_table(number: int) -> str:
    """`site_rows` as CSV, with the columns of `PLAN`."""
    rows = ((*x, y, "FM"[at % 2]) for at, (x, y) in enumerate(zip(*site_rows(number), strict=True)))
    return "".join(",".join(map(str, row)) + "\n" for row in (PLAN["columns"], *rows))


def require_pooled_fit(estimates: Sequence[float], sites: int) -> None:
    """Assert that these coefficients of `FORMULA` are those of Newton's method on the pooled rows."""
    x, y = (np.concatenate(parts) for parts in zip(*map(site_rows, range(sites)), strict=True))
    design = np.column_stack([np.ones(len(y)), x])
    beta = np.zeros(design.shape[1])
    for _ in range(20):
        chance = 1 / (1 + np.exp(-design @ beta))
        beta += np.linalg.solve(design.T * (chance * (1 - chance)) @ design, design.T @ (y - chance))
    np.testing.assert_allclose(estimates, beta, atol=1e-7)


def drafted_job(table: Path, family: Family) -> Path:
    """Write what `lepton job new` drafts from a site's table, and return the file."""
    file = table.with_name("job.toml")
    draft = draft_from_rows(table, "ill", family=family)
    file.write_text(draft.text(source=table.name, out=file.name, name="consortium", purpose="benchmark"))
    return file


def auc_on_new_rows(model: Path) -> float:
    """A model's AUC at a site that didn't train it. The true coefficients reach about 0.77."""
    table = model.with_name("new-rows.csv")
    table.write_text(site_table(_NEW_SITE))
    return judge(model.read_bytes(), [table]).headline
