"""A study on a chain in memory, whose members report the results of local runs, for tests of saved results.

`python -m tests.tools.result_pages FOLDER` records pages for a new format. Never record a released one again.
`python -m tests.tools.result_pages FOLDER QUERY` records one page of an exact study, for a query in JSON.
"""

import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
from pydantic import TypeAdapter

from node.analytics.private.simulation import simulate
from node.analytics.queries.local import run_locally
from node.analytics.queries.validate import frame_of
from node.analytics.spec.descriptive import Correlation, Count, Crosstab, Histogram, Table1
from node.analytics.spec.formula.models import cox_query, glm_query
from node.analytics.spec.imputation import is_imputed
from node.analytics.spec.plan import encode_plan, parse_plan
from node.analytics.spec.query import Analysis, Query
from node.analytics.spec.recipe import encode_recipe
from node.analytics.spec.survival import KaplanMeier
from node.analytics.spec.validation import Validate
from node.analytics.sums.frame import Frame
from node.analytics.sums.state import Answered, encode_state, salt_line
from node.app.documents.result_page import write_page
from node.base.codec import encode
from node.ledger.contracts import privacy, sharing, studies
from node.ledger.contracts import training as t
from node.testing.signing import verify_hash
from tests.tools.model_cards import ORGS, Story, sha256
from tests.tools.study_bench import DAY_MS, KEY, SIGNATURE

RECORDED = Path(__file__).parents[1] / "unit" / "app" / "documents" / "results"
ANALYST, *OWNERS = ORGS
ROWS = 120
PLAN = parse_plan(
    {
        "columns": {
            "age": {"kind": "numeric", "resolution": 1.0, "cuts": (40.0, 50.0, 55.0, 60.0, 70.0)},
            "days": {"kind": "numeric", "resolution": 1.0, "time_grid": tuple(map(float, range(0, 1001, 20)))},
            "visits": {"kind": "numeric", "resolution": 1.0},
            "sex": {"kind": "categorical", "levels": ("F", "M")},
            "arm": {"kind": "categorical", "levels": ("placebo", "低剂量", "<high> & dose")},
            "died": {"kind": "categorical", "levels": ("0", "1")},
        },
        "cohorts": {"all": {}},
    }
)
TIME = "days; $(id)"
UNUSUAL_PLAN = parse_plan(
    {
        "k": 7,
        "columns": {
            **PLAN.model_dump()["columns"],
            TIME: {"kind": "numeric", "exposure": True, "time_grid": (0.0, 100.0, 250.0, 400.0)},
            "stage": {"kind": "categorical", "levels": ("1", "2.0", "3")},
            "smokes": {"kind": "categorical", "levels": ("false", "true")},
        },
        "cohorts": {
            "all": {},
            "complete": {"complete": ("age", "visits")},
            "with age": {"complete": ("age",)},
            "adults": {"where": ("age >= 18", "visits < days", "sex in [F, 'M']"), "complete": ("stage", "smokes")},
        },
    }
)
"""For the warnings and remedies that ordinary results lack."""


def frame(site):
    random = np.random.default_rng(site)
    age, sex, arm = random.integers(30, 80, ROWS), random.integers(2, size=ROWS), random.integers(3, size=ROWS)
    event = random.exponential(600 * np.exp(0.4 * arm - 0.3 * sex - 0.02 * (age - 55)))
    end = random.uniform(300, 1000, ROWS)
    numbers = {"age": age, "days": np.ceil(np.minimum(event, end)), "visits": random.poisson(2 + sex)}
    codes = {"sex": sex, "arm": arm, "died": event < end, "site": np.full(ROWS, site)}
    numbers[TIME], codes["stage"], codes["smokes"] = numbers["days"], age % 3, age % 2
    return Frame(
        ROWS,
        {name: values.astype(np.float64) for name, values in numbers.items()},
        {name: values.astype(np.int16) for name, values in codes.items()},
        excluded=7,
    )


def predictions(site, task):
    scores, noise = np.random.default_rng(site).random((2, ROWS))
    labels = (noise < scores).astype(np.float64) if task == "binary" else scores + (noise - 0.5) / 2
    return frame_of(labels.tobytes(), scores.tobytes())


def final_state(query, plan=PLAN, **changes):
    sites = range(len(OWNERS))
    frames = [predictions(site, query.task) if query.kind == "validate" else frame(site) for site in sites]
    if is_imputed(query):
        for each in frames:
            each.numbers["age"][::4] = np.nan
    analysis, noise = Analysis(plan, query, tuple(OWNERS)), np.random.default_rng(0).standard_normal
    result = simulate(analysis, frames, noise) if analysis.is_private else run_locally(analysis, frames)
    return salt_line() + encode_state(Answered(result | changes))


class StudyStory(Story):
    """An active study of three data owners and an analyst."""

    def __init__(self, name="Dose finding", plan=PLAN, incomplete=()):
        super().__init__()
        expires_ms = self.society.time_ms + DAY_MS
        terms = studies.StudyTerms(name, "tests", tuple(OWNERS), (ANALYST,), (), 99, expires_ms, encode_plan(plan))
        private = studies.PrivateTerms(terms, studies.PrivacyLimit(plan.limit, plan.unit))
        proposal = ("propose-private", private) if plan.limit else ("propose", terms)
        self.study = self.call(ANALYST, *proposal, studies.CONTRACT)
        for org in OWNERS:
            approval = studies.Approve(self.study, sha256(org.encode()), ROWS + 7, self._budgeted(org, plan.limit))
            self.call(org, "approve", replace(approval, incomplete=incomplete), studies.CONTRACT)

    def _budgeted(self, org, limit):
        if not limit:
            return ()
        self.call(org, "register", sharing.Register("rows", sha256(org.encode())), "sharing")
        self.call(org, "set-budget", privacy.SetBudget(f"{org}/rows", limit, "1e-05"), "privacy")
        return (t.Used(f"{org}/rows", 1, None),)

    def ask(self, query):
        fields = (self.study, query.kind, 3, encode_recipe(query))
        call = studies.AskPrivate(*fields, query.cost) if query.cost else studies.Ask(*fields)
        self.id = self.call(ANALYST, call.method, call, studies.CONTRACT)
        return self

    def finish(self, state, ending=t.Ending.FINAL):
        """Run one round, after which every participant reports this final state."""
        for org in OWNERS:
            self.call(org, "approve-signed", t.ApproveSigned(self.job.approval_for(org), KEY, SIGNATURE))
        self.commit()
        for org in OWNERS:
            self.call(org, "prepared", t.Prepared(self.id, 0, sha256(b"plan"), sha256(b"start"), 20))
        method = "checkpoint" if ending is t.Ending.FINAL else "checkpoint-withheld"
        for org in OWNERS:
            self.call(org, method, t.Checkpoint(self.id, 1, sha256(state), 1, sha256(b"sum"), True))
        self.state = state
        return self

    def page(self):
        return write_page(self.genesis, self.society.state, self, self.id, self.state, verify_hash)


def record(folder):
    queries = {
        "count": Count(),
        "table1": Table1(variables=("age", "visits", "sex"), by="arm"),
        "crosstab": Crosstab(row="sex", column="died"),
        "histogram": Histogram(column="age", by="sex"),
        "km": KaplanMeier(time="days", event="died", by="arm"),
        "cox": cox_query("Surv(days, died) ~ age + arm + strata(sex)", PLAN),
        "glm-gaussian": glm_query("age ~ sex + site", PLAN),
        "glm-binomial": glm_query("died ~ age * sex + arm", PLAN, family="binomial"),
        "glm-poisson": glm_query("visits ~ sex + log(age)", PLAN, family="poisson", robust=True),
        "validate-binary": Validate(job="3f9a" * 16, task="binary", outcome="died = 1"),
        "validate-regression": Validate(job="3f9a" * 16, task="regression", outcome="days"),
    }
    _save(folder, StudyStory(), queries, PLAN)


def record_unusual(folder):
    plan, time = UNUSUAL_PLAN, f"`{TIME}`"
    queries = {
        "count-other-cohort": Count(cohort="complete"),
        "table1-by-site": Table1(variables=("arm", TIME), by="site", cohort="adults"),
        "crosstab-wide": Crosstab(row="arm", column="stage", cohort="adults"),
        "histogram-ungrouped": Histogram(column="age", cohort="complete"),
        "km-beyond-grid": KaplanMeier(time=TIME, event="stage", event_level="3"),
        "cox-event-level": cox_query(f"Surv({time}, stage == 3) ~ sqrt(age) + smokes", plan, ties="breslow"),
        "glm-offset": glm_query(f"visits ~ 0 + sex + stage + offset(log({time}))", plan, family="poisson"),
        "glm-logical": glm_query("smokes ~ factor(stage) + I(age^2)", plan, family="binomial"),
    }
    story = StudyStory(plan=plan, incomplete=("age", "smokes", "stage", "visits"))
    _save(folder, story, queries, plan, trimmed=True, dropped=True, uninformative=True)


def record_checkboxes(folder):
    fields = PLAN.model_dump()
    fields["columns"]["died"]["checkbox"] = True
    plan = parse_plan(fields)
    _save(folder, StudyStory(plan=plan), {"count": Count(), "crosstab": Crosstab(row="sex", column="died")}, plan)


def record_exact(folder):
    plan = parse_plan(PLAN.model_dump() | {"disclosure": "exact", "k": 30})
    queries = {
        "count": Count(where=("age >= 18",)),
        "crosstab": Crosstab(row="arm", column="died"),
        "histogram": Histogram(column="age", by="sex"),
        "table1": Table1(variables=("age", "sex"), by="arm", tests=True),
        "km": KaplanMeier(time="days", event="died", by="sex"),
        "correlation": Correlation(variables=("age", "visits")),
        "cox": cox_query("Surv(days, died) ~ age + arm", plan),
        "glm": glm_query("died ~ age + sex", plan, family="binomial"),
    }
    _save(folder, StudyStory(plan=plan), queries, plan)


def record_persons(folder):
    fields = PLAN.model_dump() | {"disclosure": "exact"}
    fields["columns"]["id"] = {"kind": "numeric", "identifier": True}
    plan = parse_plan(fields)
    queries = {
        "count": Count(),
        "cox": cox_query("Surv(days, died) ~ age + cluster(arm)", plan),
        "glm": glm_query("age ~ sex + cluster(visits)", plan),
    }
    ids = {"column": "id", "persons": 40, "missing": 2, "repeats_across_clusters": True}
    _save(folder, StudyStory(plan=plan), queries, plan, identifiers=[ids])


def record_private(folder):
    fields = PLAN.model_dump() | {"disclosure": "private", "epsilon": 40.0}
    for name, high in (("age", 120.0), ("days", 1000.0), ("visits", 30.0)):
        fields["columns"][name]["range"] = (0.0, high)
    plan = parse_plan(fields)
    queries = {
        "count": Count(where=("age >= 50",)),
        "crosstab": Crosstab(row="arm", column="died"),
        "histogram": Histogram(column="age", by="sex"),
        "table1": Table1(variables=("age", "sex"), by="died", tests=True),
        "km": KaplanMeier(time="days", event="died", by="sex"),
        "glm-binomial": glm_query("died ~ age + sex", plan, family="binomial"),
        "glm-gaussian": glm_query("visits ~ sex", plan),
    }
    paid = {name: query.model_copy(update={"cost": plan.limit // 8}) for name, query in queries.items()}
    swamped = {f"{name}-swamped": queries[name].model_copy(update={"cost": 500}) for name in ("km", "glm-binomial")}
    _save(folder, StudyStory(plan=plan), paid | swamped, plan)


def record_query(folder, text):
    plan = parse_plan(PLAN.model_dump() | {"disclosure": "exact"})
    query = TypeAdapter(Query).validate_json(text)
    _save(folder, StudyStory(plan=plan), {query.kind: query}, plan)


def _save(folder, story, queries, plan, **changes):
    folder.mkdir(parents=True)
    (folder / "genesis.hex").write_text(encode(story.genesis).hex() + "\n")
    for name, query in queries.items():
        page = story.ask(query).finish(final_state(query, plan, **changes)).page()
        (folder / f"{name}.html").write_bytes(page.encode())


if __name__ == "__main__":
    match sys.argv[1:]:
        case [name]:
            record(RECORDED / name)
            record_unusual(RECORDED / f"{name}-unusual")
            record_checkboxes(RECORDED / f"{name}-checkboxes")
            record_exact(RECORDED / f"{name}-exact")
            record_persons(RECORDED / f"{name}-persons")
            record_private(RECORDED / f"{name}-private")
        case [name, text]:
            record_query(RECORDED / name, text)
        case _:
            sys.exit(__doc__)
