"""Runs a query in one process, with the arithmetic of a federated run."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.registry import AnyComputation, computation_for, procedure_for
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result
from node.analytics.sums.state import Outcome, Withheld
from node.analytics.sums.vetoes import find_veto
from node.base.messages import Message


def run_locally(analysis: Analysis, frames: Sequence[Frame], *, rules: bool = True) -> Result:
    """The result for one frame per site. Without `rules`, no disclosure rule applies: use that for one's own rows.

    Raises:
        Blocked: A rule withholds the result.
        AnalyticsError: The query is invalid, or has no answer.
    """
    if not rules:
        analysis = replace(analysis, plan=analysis.plan.model_copy(update={"k": 1}), is_protected=False)
        if not any(frame.rows for frame in frames):
            if analysis.query.where:
                raise AnalyticsError(
                    Message.of("No row meets the conditions and is complete in the query's columns. Check {--where}.")
                )
            raise AnalyticsError(
                Message.of("Cohort {cohort} has no rows. Choose another with {--cohort}.", cohort=analysis.query.cohort)
            )
        procedure = procedure_for(analysis)
        for frame in frames:
            if find_veto(procedure, frame, own_cells=False) is Rule.DOMAIN:
                # A veto keeps only the rule, but the check's own message describes the rows.
                procedure.check_site(frame, own_cells=False)
    outcome = run_rounds(computation_for(analysis), frames)
    if not isinstance(outcome, Withheld):
        return outcome.result
    if outcome.rule in tuple(Rule):
        raise Blocked(Rule(outcome.rule), outcome.message)
    raise AnalyticsError(outcome.message)


def run_rounds(computation: AnyComputation, frames: Sequence[Frame]) -> Outcome:
    """Sum the sites' words until the query ends. Raises `Blocked` if a site leaves."""
    state = computation.initial()
    while (outcome := computation.outcome(state)) is None:
        total = np.zeros(computation.length, np.int64)
        for frame in frames:
            total += computation.contribute(state, frame, None)
        state = computation.advance(state, total)
    return outcome
