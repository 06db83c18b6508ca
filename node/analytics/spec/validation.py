"""The query that validates a trained model."""

from typing import Annotated, Final, Literal

from pydantic import StringConstraints

from node.analytics.spec.base_query import BaseQuery

LABEL: Final = "label"
PREDICTION: Final = "prediction"
"""With `LABEL`, the numeric columns of the frame that a validation reads instead of the study's rows."""


class Validate(BaseQuery):
    """The pooled performance of a trained model on its held-out rows."""

    kind: Literal["validate"] = "validate"
    cohort: Literal["held-out rows", "all rows"] = "held-out rows"
    """Not a cohort of the plan. Only a local run uses all rows."""
    job: Annotated[str, StringConstraints(pattern="^[0-9a-f]{64}$")]
    """The id of the training job. In a local run, the SHA-256 of the model file."""
    task: Literal["binary", "regression"]
    outcome: Annotated[str, StringConstraints(max_length=300)]
    """What the model predicts, such as `disease = 1`. Each site checks this and `task` against the job."""

    @property
    def columns(self) -> tuple[str, ...]:
        return ()
