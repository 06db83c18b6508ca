"""The description of a job's terms that the commands, the dashboard and MLflow share."""

import pytest

from node.app.jobs.options import options_as_json
from node.app.jobs.terms import applicable_terms, describe_terms
from node.ledger.contracts.training import Aggregation, JobOptions
from node.web.i18n import Translations

AGGREGATION = Aggregation(bits=8, momentum_millionths=500_000, max_update_billionths=250_000_000)
JOB = {
    **options_as_json(JobOptions(AGGREGATION, patience=3)),
    "rounds": 40,
    "minimum": 2,
    "participants": ["east", "west"],
    "deadline_ms": 1_500,
    "weight_cap": 1.5,
}
TREES = JOB | {"boosting": {"rounds_max": 10, "patience": 1}}


def test_averaging_is_described_with_all_of_its_settings():
    assert dict(describe_terms(JOB)) == {
        "Aggregation": "fedavg, 8-bit updates, server momentum 0.5, max_update 0.25",
        "Early stopping": "after 3 rounds without improvement",
        "Minimum contributors": "2",
        "Timeout": "1.5 s without progress",
        "Weight cap": "1.5 times an equal share",
    }


def test_trees_have_their_own_rounds_and_no_settings_of_averaging():
    terms = {name: value for name, value in applicable_terms(TREES).items() if value is not None}

    assert terms == {
        "rounds": 10,
        "patience": 1,
        "minimum": 2,
        "participants": ["east", "west"],
        "aggregation": {"secure": False},
        "about": {},
    }
    assert dict(describe_terms(TREES)) == {
        "Aggregation": "exact sums of histograms, over all participants",
        "Early stopping": "after 1 boosting round without a lower validation loss",
        "Minimum contributors": "2",
        "Timeout": "none: the job waits for a missing participant",
    }


@pytest.mark.parametrize("job", [JOB, TREES])
def test_the_dashboard_has_the_same_english_text(job):
    assert list(describe_terms(job, Translations("en"))) == list(describe_terms(job))
