"""The report of a histogram."""

from node.analytics.reports.format1.histogram import report

__all__ = ["report"]
