"""Runs training jobs by performing the effects of `core.scheduling` and `core.averaging`.

Start with `engine`, the event loop. `rounds` starts each round's work items, and `work` passes them to `preparation`,
`trainer` or `all_reduce`. `loading` loads a job's data across rounds, and `models` provides base models. `pieces` and
`serving` exchange data with other members. `files` and `updates` store models and updates, and `retention` restores and
prunes them. `egress` limits what may leave this organisation. `isolation` confines errors to their job, and `report`
holds what the operator sees.
"""

from node.engine.training.egress import EgressPolicy
from node.engine.training.engine import TrainingEngine
from node.engine.training.files import MODELS_KEPT
from node.engine.training.trainer import Rows

__all__ = ["MODELS_KEPT", "EgressPolicy", "Rows", "TrainingEngine"]
