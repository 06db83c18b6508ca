"""The report of a generalized linear model."""

from node.analytics.reports.format1.glm import report

__all__ = ["report"]
