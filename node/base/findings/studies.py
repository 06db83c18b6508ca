"""The findings about studies."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("cohorts-trimmed", Outcome.INFORMS, "TODO"),
    Declaration("no-cohort-trimmed", Outcome.REPAIRS, "TODO"),
    Declaration("approval-record-lost", Outcome.INFORMS, "TODO"),
    Declaration("budget-may-be-used-up", Outcome.INFORMS, "TODO"),
    Declaration("columns-all-missing", Outcome.INFORMS, "TODO"),
    Declaration("columns-omitted", Outcome.REPAIRS, "TODO"),
    Declaration("doubtful-cells", Outcome.INFORMS, "TODO"),
    Declaration("exclusion-exposes-persons", Outcome.INFORMS, "TODO"),
    Declaration("following-ends", Outcome.INFORMS, "TODO"),
    Declaration("ids-spelled-differently", Outcome.INFORMS, "TODO"),
    Declaration("levels-published", Outcome.INFORMS, "TODO"),
    Declaration("levels-respelled", Outcome.REPAIRS, "TODO"),
    Declaration("newer-version-unused", Outcome.INFORMS, "TODO"),
    Declaration("omissions-changed", Outcome.INFORMS, "TODO"),
    Declaration("options-dropped", Outcome.INFORMS, "TODO"),
    Declaration("options-kept", Outcome.REPAIRS, "TODO"),
    Declaration("other-form-or-event", Outcome.INFORMS, "TODO"),
    Declaration("other-rows-of-sheet", Outcome.INFORMS, "TODO"),
    Declaration("other-version-in-use", Outcome.INFORMS, "TODO"),
    Declaration("owners-in-other-studies", Outcome.INFORMS, "TODO"),
    Declaration("read-as-missing", Outcome.REPAIRS, "TODO"),
    Declaration("repeated-persons", Outcome.INFORMS, "TODO"),
    Declaration("repeated-persons-exact", Outcome.INFORMS, "TODO"),
    Declaration("rows-without-id", Outcome.INFORMS, "TODO"),
    Declaration("separate-study", Outcome.INFORMS, "TODO"),
    Declaration("similar-groups", Outcome.INFORMS, "TODO"),
    Declaration("similar-ids", Outcome.INFORMS, "TODO"),
    Declaration("small-counts-printed", Outcome.INFORMS, "TODO"),
    Declaration("stops-other-study", Outcome.INFORMS, "TODO"),
    Declaration("study-followed", Outcome.INFORMS, "TODO"),
    Declaration("study-not-exclusive", Outcome.INFORMS, "TODO"),
    Declaration("study-protects-rows", Outcome.INFORMS, "TODO"),
    Declaration("table-in-non-private-studies", Outcome.INFORMS, "TODO"),
    Declaration("table-in-other-studies", Outcome.INFORMS, "TODO"),
    Declaration("too-few-owners-to-mask", Outcome.REPAIRS, "TODO"),
    Declaration("versions-not-compared", Outcome.INFORMS, "TODO"),
)
