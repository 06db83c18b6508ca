"""Runs training jobs by performing the effects of `core.scheduling` and `core.averaging`.

Start with `engine`, the event loop. `work` trains, aggregates updates and computes models, and `loading` loads a job's
data across rounds. `pieces` and `serving` exchange data with other members. `files` stores updates and models, and
`retention` restores and prunes them. `egress` limits what may leave this organisation.
"""

from node.engine.training.egress import EgressPolicy
from node.engine.training.engine import TrainingEngine
from node.engine.training.files import MODELS_KEPT
from node.engine.training.work import Rows

__all__ = ["MODELS_KEPT", "EgressPolicy", "Rows", "TrainingEngine"]
