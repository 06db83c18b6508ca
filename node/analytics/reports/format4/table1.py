"""The report of Table 1."""

from node.analytics.reports.format1.table1 import report

__all__ = ["report"]
