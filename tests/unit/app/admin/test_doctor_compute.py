"""`doctor` reports a Dask cluster that cannot run items."""

from types import SimpleNamespace

from node.app.admin.doctor import Severity
from node.app.admin.doctor.compute import compute


def findings(compute_error=None, cluster=None, unfit_tasks=(), managed_cluster=None):
    daemon = SimpleNamespace(compute_error=compute_error, cluster=cluster, unfit_tasks=dict(unfit_tasks))
    return list(compute(SimpleNamespace(daemon=daemon, managed_cluster=managed_cluster)))


def test_an_unusable_cluster_is_a_problem_and_an_oversized_item_a_warning():
    cluster = {"workers": 2, "item_max": {"cpu": 1, "memory_mb": 1000}}

    (dead,) = findings("Cannot reach the Dask scheduler.", unfit_tasks={"3f9a": "unavailable"})
    healthy, oversized = findings(cluster=cluster, unfit_tasks={"3f9a": "An item needs cpu = 2."})

    assert findings() == []
    assert (dead.severity, oversized.severity) == (Severity.PROBLEM, Severity.WARNING)
    assert "Cannot reach" in dead.says
    assert "2 workers; an item can use up to 1 core" in healthy.says
    assert "task 3f9a: An item needs cpu = 2" in oversized.says


def test_a_cluster_that_starts_on_demand_has_one_row():
    (idle,) = findings(managed_cluster="distributed.LocalCluster")
    (failing,) = findings("Cannot start the cluster.", managed_cluster="distributed.LocalCluster")

    assert (idle.severity, failing.severity) == (Severity.OK, Severity.PROBLEM)
    assert "(distributed.LocalCluster) starts on demand" in idle.says
