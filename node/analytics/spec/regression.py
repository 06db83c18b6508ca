"""Regression queries. The analyst's client parses the formula into terms."""

from typing import Literal

from node.analytics.spec.base_query import BaseQuery


class Glm(BaseQuery):
    """A generalized linear model."""

    kind: Literal["glm"] = "glm"

    @property
    def columns(self) -> tuple[str, ...]:
        return ()


class Cox(BaseQuery):
    """A Cox proportional hazards model, stratified by site."""

    kind: Literal["cox"] = "cox"

    @property
    def columns(self) -> tuple[str, ...]:
        return ()
