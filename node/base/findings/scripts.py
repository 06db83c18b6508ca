"""The findings about the training of scripts."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("accountant-not-restored", Outcome.INFORMS, "TODO"),
    Declaration("accountant-reset", Outcome.INFORMS, "TODO"),
    Declaration("average-differs", Outcome.INFORMS, "TODO"),
    Declaration("buffers-differ", Outcome.INFORMS, "TODO"),
    Declaration("copy-discards-model", Outcome.INFORMS, "TODO"),
    Declaration("data-not-opened", Outcome.INFORMS, "TODO"),
    Declaration("examples-differ", Outcome.INFORMS, "TODO"),
    Declaration("kept-modules-of-last-round", Outcome.INFORMS, "TODO"),
    Declaration("model-unchanged", Outcome.INFORMS, "TODO"),
    Declaration("new-process-failed", Outcome.INFORMS, "TODO"),
    Declaration("optimizer-discards-model", Outcome.INFORMS, "TODO"),
    Declaration("outputs-not-finite", Outcome.INFORMS, "TODO"),
    Declaration("parameter-from-sum", Outcome.INFORMS, "TODO"),
    Declaration("private-model-changed", Outcome.INFORMS, "TODO"),
    Declaration("private-optimizer-changed", Outcome.INFORMS, "TODO"),
    Declaration("round-result", Outcome.INFORMS, "TODO"),
    Declaration("score-not-repeated", Outcome.INFORMS, "TODO"),
    Declaration("score-undefined", Outcome.INFORMS, "TODO"),
    Declaration("seed-replaced", Outcome.INFORMS, "TODO"),
    Declaration("weights-reloaded", Outcome.INFORMS, "TODO"),
)
