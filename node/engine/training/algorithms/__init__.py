"""The registry of algorithms. A recipe selects one with its `algorithm` key. Start with `interface`."""

from collections.abc import Mapping
from typing import Final

from node.engine.training.algorithms.fedavg import FedAvg
from node.engine.training.algorithms.interface import Algorithm
from node.learning.spec.job import FEDAVG, JobSpec
from node.ledger.contracts.training import JobView
from node.ml.ports import Learner, LearnerError

Registry = Mapping[str, type[Algorithm]]

ALGORITHMS: Final[dict[str, type[Algorithm]]] = {FEDAVG: FedAvg}


def algorithm_of(job: JobView, learner: Learner, registry: Registry = ALGORITHMS) -> Algorithm:
    """The algorithm that the job's recipe selects. Raises `LearnerError` if this release doesn't have it."""
    name = JobSpec.lenient(job.terms.recipe).algorithm
    if name not in registry:
        raise LearnerError(f"Invalid recipe: this release has no algorithm {name[:64]!a}. A newer one may have it.")
    return registry[name](job, learner)
