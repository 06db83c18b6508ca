"""The protection options of `lepton spawn`."""

import json
import shutil

import pytest

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import read_proposal
from node.app.practice.command import SpawnOptions, spawn
from node.app.practice.plan import SCENARIOS, read_scenario, write_job
from node.app.practice.protections import Protections, protect
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import Rule
from node.ledger.protocol import LATEST


def proposal(folder, scenario, count=4, **options):
    _, file = write_job(protect(read_scenario(scenario), Protections(**options)), folder, seed=0)
    return read_proposal(file, count=count, protocol=LATEST)


def own_scenario(folder, **tables):
    own = shutil.copytree(SCENARIOS / "heart", folder / "own")
    (own / "job.json").write_text(json.dumps(json.loads((own / "job.json").read_text()) | tables))
    return str(own)


@pytest.mark.parametrize(
    ("options", "secure", "rule"),
    [
        ({}, True, Rule.FEDAVG),
        ({"count": 2}, False, Rule.FEDAVG),
        ({"count": 3}, True, Rule.FEDAVG),
        ({"secure": False}, False, Rule.FEDAVG),
        ({"rule": "trimmed_mean"}, False, Rule.TRIMMED_MEAN),
        ({"epsilon": 4.0}, True, Rule.FEDAVG),
    ],
)
def test_a_builtin_scenario_is_secure_unless_an_option_rules_it_out(tmp_path, options, secure, rule):
    aggregation = proposal(tmp_path, "heart", **options).aggregation

    assert (aggregation.secure, aggregation.rule) == (secure, rule)


def test_a_users_job_file_keeps_its_tables_and_options_override_them(tmp_path):
    own = own_scenario(
        tmp_path, aggregation={"rule": "median", "max_byzantine": 1}, privacy={"epsilon": 2, "max_grad_norm": 0.5}
    )

    kept, overridden = proposal(tmp_path, own), proposal(tmp_path, own, rule="fedavg", secure=True, epsilon=8.0)

    assert (kept.aggregation.rule, JobSpec.lenient(kept.terms.recipe).privacy.epsilon) == (Rule.MEDIAN, 2)
    privacy = JobSpec.lenient(overridden.terms.recipe).privacy
    assert (overridden.aggregation.secure, privacy.epsilon, privacy.max_grad_norm) == (True, 8, 0.5)


@pytest.mark.parametrize(
    ("members", "options", "message"),
    [
        (None, Protections(secure=True, rule="median"), "^secure = true cannot be combined"),
        (2, Protections(secure=True), "at least 3 participants"),
        (3, Protections(rule="median"), "at least 4 participants"),
        (None, Protections(epsilon=0.0), "epsilon"),
    ],
)
def test_incompatible_options_fail_before_a_network_is_created(tmp_path, members, options, message):
    with pytest.raises(JobFileError, match=message):
        spawn(SpawnOptions("heart", members, None, 0, False, tmp_path / "network", None, options))

    assert not (tmp_path / "network").exists()
