"""The report of a contingency table."""

from node.analytics.reports.format1.crosstab import report

__all__ = ["report"]
