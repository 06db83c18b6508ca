"""The findings about the drafts, evaluations and exports of scripts."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("adapter-lacks-tensors", Outcome.INFORMS, "TODO"),
    Declaration("argument-replaced", Outcome.INFORMS, "TODO"),
    Declaration("environment-used", Outcome.REPAIRS, "TODO"),
    Declaration("examples-not-scored", Outcome.INFORMS, "TODO"),
    Declaration("excluded-layers-missing", Outcome.INFORMS, "TODO"),
    Declaration("excluded-layers-untrained", Outcome.INFORMS, "TODO"),
    Declaration("few-scored-in-class", Outcome.INFORMS, "TODO"),
    Declaration("kept-modules-unmatched", Outcome.INFORMS, "TODO"),
    Declaration("no-selection-metric", Outcome.INFORMS, "TODO"),
    Declaration("pins-differ", Outcome.INFORMS, "TODO"),
    Declaration("pins-dropped", Outcome.INFORMS, "TODO"),
    Declaration("rows-changed-alone", Outcome.INFORMS, "TODO"),
    Declaration("scores-unavailable", Outcome.INFORMS, "TODO"),
    Declaration("selection-not-evident", Outcome.INFORMS, "TODO"),
    Declaration("state-not-in-file", Outcome.INFORMS, "TODO"),
    Declaration("tables-shared", Outcome.INFORMS, "TODO"),
    Declaration("variables-not-set", Outcome.INFORMS, "TODO"),
    Declaration("versions-unsupported", Outcome.INFORMS, "TODO"),
)
