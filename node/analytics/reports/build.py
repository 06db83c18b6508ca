"""Builds the report of any result, in the latest format."""

from collections.abc import Collection

from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4 import build as format4
from node.analytics.reports.format4.inputs import read_analysis
from node.analytics.spec.query import Analysis
from node.analytics.sums.procedure import Result


def build_report(result: Result, analysis: Analysis, incomplete: Collection[str] = ()) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed.

    `incomplete` names the columns that have missing values at any site, according to the owners' approvals.
    """
    plan = analysis.plan.model_dump(exclude_defaults=True)
    query = {"kind": analysis.query.kind, **analysis.query.model_dump(exclude_defaults=True)}
    return format4.build_report(result, read_analysis(plan, query, analysis.k), incomplete)
