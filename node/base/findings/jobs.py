"""The findings about jobs and their drafts."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("job-protects-rows", Outcome.INFORMS, "TODO"),
    Declaration("keep-until", Outcome.REPAIRS, "TODO"),
    Declaration("private-weights-clipped", Outcome.INFORMS, "TODO"),
    Declaration("units-may-differ", Outcome.INFORMS, "TODO"),
    Declaration("update-clipped", Outcome.INFORMS, "TODO"),
    Declaration("zeros-get-noise", Outcome.INFORMS, "TODO"),
)
