"""A site's reasons to veto any query, and what the analyst is told about a veto."""

from node.analytics.errors import Blocked, Rule
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure

VETO_ADVICE = {
    Rule.COHORT_SIZE: (
        "Cohort {cohort} is empty, or it includes or excludes fewer than {k} of a site's rows. Choose another with "
        "--cohort. If an owner has turned trimming off, it can approve a `lepton study amend` with --trim-cohorts."
    ),
    Rule.COHORT_DIFFERENCE: (
        "At one or more sites, cohort {cohort} differs from an earlier cohort by fewer than {k} rows, and the owner "
        "has turned trimming off. Use that cohort, or have the owners approve a `lepton study amend` with "
        "--trim-cohorts."
    ),
    Rule.MISSING: (
        "Cohort {cohort} has missing values in a column that this query needs complete ({columns}). "
        "Omit --cohort, or add a cohort that is complete in these columns with `lepton study amend`."
    ),
    Rule.CELL_SIZE: (
        "A site has a cell with fewer than {k} rows. Each site checks its own cells if the query uses `site`, fewer "
        "than three sites have rows, or the study requires it. Use fewer or coarser variables, or a larger cohort."
    ),
    Rule.PARAMETERS: "A site has too few rows for this many parameters. Remove terms, or use a larger cohort.",
    Rule.WEIGHTS: "A few of a site's rows would dominate the sums. Remove terms, or transform skewed columns.",
    Rule.DOMAIN: "A site has values for which the query is undefined. Change the query, or exclude them by a cohort.",
    Rule.CONTRIBUTORS: (
        "The cohort, or a group or cell of the result, has rows at fewer sites than an owner's egress policy requires. "
        "Use fewer or coarser variables, or a cohort without the levels that few sites have."
    ),
}


def find_veto(procedure: Procedure, frame: Frame, *, own_cells: bool) -> Rule | None:
    """The first rule that stops this site from answering."""
    analysis = procedure.analysis
    if analysis.is_guarded and 0 < frame.rows < analysis.k:
        return Rule.COHORT_SIZE
    if not all(frame.present(column).all() for column in procedure.complete_columns):
        return Rule.MISSING
    try:
        procedure.check_site(frame, own_cells=own_cells)
    except Blocked as blocked:
        return blocked.rule
    return None


def explain_veto(procedure: Procedure, rule: Rule) -> str:
    """What to change. It depends only on the query, so it cannot point to a site."""
    query = procedure.analysis.query
    columns = ", ".join(query.complete_columns)
    return procedure.explain_veto(rule) or VETO_ADVICE[rule].format(
        cohort=query.cohort, k=procedure.analysis.k, columns=columns
    )
