"""Maps a private query to its procedure."""

from collections.abc import Callable, Mapping
from dataclasses import replace

from node.analytics.private.cells import PrivateCrosstab, PrivateHistogram, PrivateKaplanMeier
from node.analytics.private.count import PrivateCount
from node.analytics.private.procedure import PrivateProcedure
from node.analytics.private.regression.glm import PrivateGlm
from node.analytics.private.support import check_supported
from node.analytics.private.table1 import PrivateTable1
from node.analytics.spec.derived import with_expressions
from node.analytics.spec.query import Analysis

_PROCEDURES: Mapping[str, Callable[[Analysis], PrivateProcedure]] = {
    "count": PrivateCount,
    "crosstab": PrivateCrosstab,
    "histogram": PrivateHistogram,
    "km": PrivateKaplanMeier,
    "table1": PrivateTable1,
    "glm": PrivateGlm,
}


def private_procedure_for(analysis: Analysis) -> PrivateProcedure:
    """Validate a query against its private plan. Raises `AnalyticsError`."""
    analysis.check_version()
    check_supported(analysis.query)
    analysis.check_cost()
    analysis.check_names()
    plan = with_expressions(analysis.plan, analysis.query.computed_columns)
    return _PROCEDURES[analysis.query.kind](replace(analysis, plan=plan))
