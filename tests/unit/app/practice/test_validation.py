"""The default job of `lepton spawn` holds out validation rows, and its seed decides which."""

import pytest

from node.app.folder.settings import Folder
from node.app.practice.plan import read_scenario
from node.app.practice.processes import ProcessCluster
from node.app.practice.protections import Protections, protect
from node.app.practice.validation import seed_splits, with_validation


@pytest.mark.parametrize(
    ("name", "epsilon", "holds_out"), [("heart", None, True), ("heart", 4, False), ("credit", None, False)]
)
def test_only_the_default_job_gets_validation_rows(name, epsilon, holds_out):
    assert with_validation(protect(read_scenario(name), Protections(epsilon=epsilon))).spec.holds_out == holds_out


def test_the_seed_fixes_the_split_keys_of_the_default_scenario_only(tmp_path):
    def keys(name, seed, run):
        cluster = ProcessCluster(tmp_path / run, ["east", "west"])
        for org in cluster.orgs:
            cluster.folder(org).mkdir(parents=True)
        seed_splits(read_scenario(name), cluster, seed)
        paths = [Folder(cluster.folder(org)).split_key for org in cluster.orgs]
        return [path.read_bytes() for path in paths if path.exists()]

    first = keys("heart", 0, "first")

    assert keys("heart", 0, "again") == first
    assert len({*first, *keys("heart", 1, "other seed")}) == 4
    assert keys("credit", 0, "other data") == []
