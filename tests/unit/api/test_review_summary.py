"""The review that studies and jobs share: its points, its warnings, and what goes under "Details"."""

import pytest

from node.analytics.spec.plan import parse_plan
from node.api.reviews.job import job_review
from node.api.reviews.study import study_review
from node.api.reviews.summary import LABELS, ChosenData
from node.api.session import WHO_SEES
from node.api.study.text import WITHOUT_ALLOWED, disclosures
from node.app.jobs.protections import PRIVACY_INVALID, describe
from node.base.messages import Message
from node.web.i18n import Translations
from tests.tools.coded_rows import LOGISTIC, TREES
from tests.tools.study_cluster import PLAN

WORK = {"id": "5be1" * 16, "name": "Heart", "purpose": "heart research", "proposer": "east", "state": "proposed"}
STUDY = WORK | {
    "plan": parse_plan(PLAN).model_dump(mode="json"),
    "reason": "",
    "owners": ["east", "north", "west"],
    "analysts": ["east"],
    "awaited": ["north", "west"],
    "blocked": [],
    "paused": False,
    "omitted": [],
    "allow_without": [],
    "sites": {},
    "amends": None,
    "kinds": ["count"],
    "quota": 50,
    "used": 0,
    "expires_ms": 2_082_758_400_000,
}
JOB = WORK | {
    "recipe": LOGISTIC,
    "participants": ["east", "north", "west"],
    "rounds": 5,
    "minimum": 3,
    "start_with": None,
    "privacy": None,
    "privacy_cost": None,
    "aggregation": {"secure": True, "rule": "fedavg", "bits": 24, "momentum": 0, "max_update": None},
}
DATA = ChosenData("north/patients", 2)
BOTH = pytest.mark.parametrize(("review_of", "work"), [(study_review, STUDY), (job_review, JOB)], ids=["study", "job"])


@BOTH
def test_an_ordinary_review_is_short_and_has_no_warning(review_of, work):
    review = review_of(work, DATA)

    assert tuple(dict(review.summary)) == LABELS
    assert dict(review.summary)["Data"].startswith("north/patients, version 2. Columns: ")
    assert sum(len(text.split()) for _, text in review.summary) < 120
    assert review.warnings == ()


def test_a_narrow_job_names_its_noise_and_who_learns_its_peaks():
    job = JOB | {"aggregation": JOB["aggregation"] | {"bits": 12}, "rotates": True, "measures": True}

    review = job_review(job, DATA)

    text = dict(review.details)["Secure aggregation"]
    (warning,) = review.warnings
    assert "With 12-bit updates" in text
    assert "Every member of the network learns the total of the participants' largest changes (peaks)" in warning


def test_a_secure_job_says_what_16_bits_disclose():
    (warning,) = job_review(JOB | {"aggregation": JOB["aggregation"] | {"bits": 16}}, DATA).warnings

    assert "can show how many members changed a parameter" in warning


@BOTH
def test_only_known_routine_notes_go_under_details(review_of, work):
    routine, new = Message.note("read-as-missing", "routine"), Message.note("something-new", "new")
    explicit = Message.finding("linkage-differencing", "worse")

    review = review_of(work, DATA, [routine, "plain", new, explicit])

    assert review.warnings == (explicit, "plain", new)
    assert ("", routine) in review.details


@BOTH
def test_the_retention_date_is_shown_under_until_when(review_of, work):
    assert "keep the results indefinitely" in dict(review_of(work).summary)["Until when"]
    assert "after 2040-06-30" in dict(review_of(work | {"keep_until": "2040-06-30"}).summary)["Until when"]


def test_a_study_shows_its_last_day_and_keeps_every_disclosure():
    review = study_review(STUDY, DATA, omitted=["age"], allows_without=True)

    assert dict(review.summary)["Until when"].startswith("2035-12-31,")
    assert dict(review.summary)["Data"].count("age") == 1
    assert dict(review.summary)["Data"].endswith("Left out: age.")
    assert review.warnings == (WITHOUT_ALLOWED,)
    assert {*disclosures(STUDY, allows_without=True)} <= {*review.warnings, *(text for _, text in review.details)}


def test_another_owners_approval_does_not_change_a_studys_review():
    approved = STUDY | {"awaited": ["north"], "sites": {"west": {"rows": 40}}, "allow_without": ["west"]}

    assert study_review(approved, DATA) == study_review(STUDY, DATA)


@pytest.mark.parametrize(
    ("changes", "label", "text"),
    [
        ({"owners": ["east", "north"]}, "What leaves", "masks cannot hide your sums"),
        ({"plan": STUDY["plan"] | {"disclosure": "exact"}}, "Main risk", "could compute individual values"),
        ({"plan": STUDY["plan"] | {"disclosure": "exact"}}, WHO_SEES, "whom an analyst's organisation assigns can ask"),
        ({"kinds": []}, "Until when", "Each query needs its own approval"),
        ({"about": {"investigator": "Dr. {x}"}}, "Who asks", "east (Dr. {x}; not verified)"),
    ],
)
def test_the_summary_follows_a_studys_terms(changes, label, text):
    assert text in dict(study_review(STUDY | changes).summary)[label]


@pytest.mark.parametrize(
    ("changes", "label", "text"),
    [
        ({"aggregation": JOB["aggregation"] | {"secure": False, "max_byzantine": 0}}, "What leaves", "not masked"),
        ({"recipe": TREES | {"weight": "w"}}, "Data", "Columns: weight, age, ill, w."),
        ({"recipe": TREES}, "Main risk", "piece together rows"),
        ({"recipe": {"model": {"kind": "program"}}}, "Main risk", "could hide rows"),
        ({"privacy": {"epsilon": 2, "delta": 1e-5}, "privacy_cost": 1}, "What leaves", "ε = 2, δ = 1e-05"),
    ],
)
def test_the_summary_follows_a_jobs_terms(changes, label, text):
    assert text in dict(job_review(JOB | changes).summary)[label]


def test_a_job_keeps_its_protections_in_both_languages_and_warns_of_invalid_ones():
    job, chinese = JOB | {"privacy_cost": 1}, Translations("zh")

    review = job_review(job)

    assert review.warnings == (f"WARNING: {PRIVACY_INVALID}",)
    for line in describe(job):
        assert line.text() in dict(review.details).values()
        assert line.text(chinese) in [chinese.message(text) for _, text in review.details]


def test_only_a_job_with_history_and_without_privacy_has_the_risk_of_lags():
    job = JOB | {"recipe": LOGISTIC | {"group": "machine", "time": "day", "horizon": "7d", "history": {"step": "1d"}}}
    private = job | {"privacy": {"epsilon": 2, "delta": 1e-5}, "privacy_cost": 1}

    risks = [dict(job_review(one).summary)["Main risk"] for one in (job, private, JOB)]

    assert ["can describe a single row" in risk for risk in risks] == [True, False, False]


def test_review_says_that_a_forecast_weights_rows_by_their_scale():
    history = {"step": "1d", "every_step": True, "naive": {"rule": "seasonal", "span": "7d", "smallest_unit": 1}}
    recipe = LOGISTIC | {"label": {"kind": "numeric", "name": "load"}, "time": "day", "horizon": "7d"}

    review = job_review(JOB | {"recipe": recipe | {"history": history}}, DATA)

    assert "larger series weigh more" in dict(review.summary)["Main risk"]
    assert dict(review.details)["corrects the naive rule"] == "seasonal 7d"


def test_review_names_group_and_time_columns():
    recipe = LOGISTIC | {"group": "machine", "time": "day", "horizon": "7d", "history": {"step": "1d"}}

    details = dict(job_review(JOB | {"recipe": recipe}, DATA).details)

    assert {"machine", "day"} < set(details["columns"].split(", "))
    assert details["forecast horizon"] == "7d"


def test_a_program_with_pooled_scores_says_whom_a_ratio_exposes():
    pooled = JOB | {"pooled_metrics": ["dice"]}
    program = pooled | {"recipe": LOGISTIC | {"model": {"kind": "program", "source": "pass"}}}

    assert "if you have all the positive cases" in str(job_review(program, DATA).summary)
    assert "positive cases" not in str(job_review(pooled, DATA).summary)
