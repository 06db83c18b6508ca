"""The findings about tables and data sets."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

DECLARED: Final = (
    Declaration("column-names-new", Outcome.INFORMS, "TODO"),
    Declaration("copy-loses-limits", Outcome.INFORMS, "TODO"),
    Declaration("copy-outdated", Outcome.INFORMS, "TODO"),
    Declaration("hidden-rows-read", Outcome.INFORMS, "TODO"),
    Declaration("join-no-match", Outcome.INFORMS, "TODO"),
    Declaration("join-outdated", Outcome.INFORMS, "TODO"),
    Declaration("labels-replace-codes", Outcome.REPAIRS, "TODO"),
    Declaration("linkage-join-unpadded", Outcome.INFORMS, "TODO"),
    Declaration("misread-as-approved", Outcome.INFORMS, "TODO"),
    Declaration("names-repeated", Outcome.REPAIRS, "TODO"),
    Declaration("partner-match-outdated", Outcome.INFORMS, "TODO"),
    Declaration("parts-differ", Outcome.INFORMS, "TODO"),
    Declaration("possible-total", Outcome.INFORMS, "TODO"),
    Declaration("qualtrics-header", Outcome.REPAIRS, "TODO"),
    Declaration("read-as-text", Outcome.REPAIRS, "TODO"),
    Declaration("redcap-events", Outcome.INFORMS, "TODO"),
    Declaration("redcap-forms-skipped", Outcome.INFORMS, "TODO"),
    Declaration("redcap-instances", Outcome.INFORMS, "TODO"),
    Declaration("relink-needed", Outcome.INFORMS, "TODO"),
    Declaration("relinks-needed", Outcome.INFORMS, "TODO"),
    Declaration("schema-dropped", Outcome.INFORMS, "TODO"),
    Declaration("summary-formula", Outcome.INFORMS, "TODO"),
    Declaration("table-range", Outcome.INFORMS, "TODO"),
)
