"""The noisy number of rows or persons in a cohort."""

import numpy as np

from node.analytics.private.procedure import Forecast, NoisySum, PrivateProcedure, Steps
from node.analytics.sums.procedure import Result


class PrivateCount(PrivateProcedure):
    """A person counts if any of their rows is selected."""

    @property
    def lengths(self) -> tuple[int, ...]:
        return (1,)

    def steps(self) -> Steps[Result]:
        (total,) = yield (NoisySum(1, 1.0, 1.0, lambda frame: np.ones((frame.rows, 1))),)
        return {"count": float(total.values[0]), "noise_sd": total.sd}

    def forecast(self, units: int) -> list[Forecast]:
        return [Forecast("count", self.noise_sd(1.0, 1.0))]
