"""Maps a query to its procedure."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TypeAlias

from node.analytics.private.computation import PrivateComputation
from node.analytics.private.registry import private_procedure_for
from node.analytics.queries.correlation import CorrelationProcedure
from node.analytics.queries.count import CountProcedure
from node.analytics.queries.crosstab import CrosstabProcedure
from node.analytics.queries.exact_km import ExactKaplanMeierProcedure
from node.analytics.queries.exact_table1 import ExactTable1Procedure
from node.analytics.queries.histogram import HistogramProcedure
from node.analytics.queries.km import KaplanMeierProcedure
from node.analytics.queries.regression.cox import CoxProcedure
from node.analytics.queries.regression.glm import GlmProcedure
from node.analytics.queries.table1 import Table1Procedure
from node.analytics.queries.validate import ValidateProcedure
from node.analytics.spec.derived import with_expressions
from node.analytics.spec.query import Analysis
from node.analytics.sums.computation import Computation
from node.analytics.sums.procedure import Procedure

AnyComputation: TypeAlias = Computation | PrivateComputation

_PROCEDURES: Mapping[str, Callable[[Analysis], Procedure]] = {
    "count": CountProcedure,
    "glm": GlmProcedure,
    "cox": CoxProcedure,
    "km": lambda analysis: (KaplanMeierProcedure if analysis.is_guarded else ExactKaplanMeierProcedure)(analysis),
    "validate": ValidateProcedure,
    "table1": lambda analysis: (Table1Procedure if analysis.is_guarded else ExactTable1Procedure)(analysis),
    "correlation": CorrelationProcedure,
    "crosstab": CrosstabProcedure,
    "histogram": HistogramProcedure,
}


def procedure_for(analysis: Analysis) -> Procedure:
    """Validate a query against its guarded or exact plan. Raises `AnalyticsError`."""
    assert not analysis.is_private, "these procedures add no noise"
    analysis.check_version()
    analysis.check_cost()
    analysis.check_names()
    plan = with_expressions(analysis.plan, analysis.query.computed_columns)
    return _PROCEDURES[analysis.query.kind](replace(analysis, plan=plan))


def computation_for(analysis: Analysis, *, own_cells: bool = False) -> AnyComputation:
    """The rounds of a query. Raises `AnalyticsError` if the plan doesn't permit it."""
    if analysis.is_private:
        return PrivateComputation(private_procedure_for(analysis))
    return Computation(procedure_for(analysis), own_cells=own_cells)
