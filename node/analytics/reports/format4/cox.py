"""The report of a Cox model."""

from node.analytics.reports.format1.cox import report

__all__ = ["report"]
