"""Takes part in the ledger's training jobs, as `core.scheduling` and `core.averaging` decide.

Start with `engine`, the event loop. `work` trains, sums updates and makes models, and `loading` reads a job's data
across rounds. `pieces` and `serving` exchange data with other members. `egress` limits what may leave this
organisation.
"""

from node.engine.training.egress import EgressPolicy
from node.engine.training.engine import TrainingEngine
from node.engine.training.files import MODELS_KEPT
from node.engine.training.work import Rows

__all__ = ["MODELS_KEPT", "EgressPolicy", "Rows", "TrainingEngine"]
