"""Server optimizers, which treat a round's average change as a negative gradient. Every member runs its own copy.

To add one, add a module with a subclass of `interface.ServerOptimizer` that is called `Optimizer`. The module's name is
the value of `[aggregation] server_optimizer`.

Reddi et al., "Adaptive Federated Optimization", ICLR 2021.
"""

from node.learning.spec.server_optimizers.interface import optimizer_of, term_of
from node.learning.spec.server_optimizers.state import OptimizerState

__all__ = ["OptimizerState", "optimizer_of", "term_of"]
