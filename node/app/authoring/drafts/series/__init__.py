"""Drafts for logs of machines, persons or periods: the split, and the history features."""

from node.app.authoring.drafts.series.log import Log, SeriesOptions, read_log
from node.app.authoring.drafts.series.plan import SeriesPlan, plan_series

__all__ = ["Log", "SeriesOptions", "SeriesPlan", "plan_series", "read_log"]
