"""The report of a count."""

from node.analytics.reports.format1.count import report

__all__ = ["report"]
