"""The query that validates a trained model."""

from typing import Literal

from node.analytics.spec.base_query import BaseQuery


class Validate(BaseQuery):
    """The pooled performance of a trained model on its held-out rows."""

    kind: Literal["validate"] = "validate"
    job: str

    @property
    def columns(self) -> tuple[str, ...]:
        return ()
