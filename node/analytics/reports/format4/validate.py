"""The report of a model's validation."""

from node.analytics.reports.format1.validate import report

__all__ = ["report"]
