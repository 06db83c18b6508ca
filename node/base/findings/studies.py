"""The findings about studies."""

from typing import Final

from node.base.findings.declaration import Declaration, Outcome

_STOPPING: Final = (
    Declaration(
        "approval-record-lost",
        Outcome.STOPS,
        "The record of an earlier approval is lost, such as after a restore, and with it options such as `--omit`. "
        "Repeat the options that you still need, and then accept this.",
    ),
    Declaration(
        "code-among-values",
        Outcome.STOPS,
        "A number that the study reads as missing lies among your other values, and may be one of them. Confirm it "
        "with `--missing`, or have it removed from the study.",
        subject="column",
    ),
    Declaration(
        "extracts-too-similar",
        Outcome.STOPS,
        "The table differs in fewer than k rows from one that another study uses, so subtracting guarded results "
        "reveals those rows. Use the earlier table. Accept this only if the tables are of other persons.",
    ),
    Declaration(
        "ids-spelled-differently",
        Outcome.STOPS,
        "Ids such as `007` and `7`, or `p1` and `P1`, would count as different persons. Write each id in one way.",
        subject="column",
    ),
    Declaration(
        "levels-guessed",
        Outcome.STOPS,
        "A rehearsal without a study file would read several spellings as one level, or empty cells as no. If that is "
        "wrong, draft a study file, correct it, and pass `--study`.",
        subject="column",
    ),
    Declaration(
        "levels-may-be-respelled",
        Outcome.STOPS,
        "Many of your values would be read as `(other)`, while a level of the study has none of your rows. If they are "
        "that level in another spelling, recode them.",
        subject="column",
    ),
    Declaration(
        "levels-published",
        Outcome.STOPS,
        "The approval would add your levels to an open column, permanently and for all members to read. Recode other "
        "spellings, or keep a level private with `--missing`.",
        subject="column",
    ),
    Declaration(
        "omissions-changed",
        Outcome.STOPS,
        "You omit other columns than when the study had queries, so repeating one can reveal your own sums. Keep your "
        "earlier choice.",
    ),
    Declaration(
        "options-dropped",
        Outcome.STOPS,
        "Options of your earlier approval, such as `--missing` or `--drop-incomplete`, don't carry over to other data "
        "or to a column that is gone. Repeat those that the data needs.",
    ),
    Declaration(
        "other-form-or-event",
        Outcome.STOPS,
        "A study has had queries on another form or event of this REDCap export, so subtracting guarded results can "
        "reveal a few patients' values. Use the same form and event.",
    ),
    Declaration(
        "other-rows-of-sheet",
        Outcome.STOPS,
        "A study has had queries on other rows of this sheet, so subtracting guarded results reveals the rows that "
        "differ. Read the same rows.",
    ),
    Declaration(
        "owners-in-other-studies",
        Outcome.STOPS,
        "Some of the other owners have a study of the same columns without you. If they use the same tables, "
        "subtracting its results reveals your sums.",
    ),
    Declaration(
        "persons-unprotected",
        Outcome.STOPS,
        "A private job or study protects single rows, but ids repeat in your table. Use one row per person, or ask for "
        "a proposal with a privacy unit.",
        subject="column",
    ),
    Declaration(
        "repeated-persons",
        Outcome.STOPS,
        "Persons have several rows, but a guarded study's rules and standard errors count rows. Use a table with one "
        "row per person, an exact study, or a private one with `--unit`.",
        subject="column",
    ),
    Declaration(
        "repeated-persons-suspected",
        Outcome.STOPS,
        "A guarded study's table has no ids, but consecutive rows share a value such as an age or a height, as one "
        "person's visits do. Use a table with one row per person.",
        subject="column",
    ),
    Declaration(
        "similar-groups",
        Outcome.STOPS,
        "A group of a derived column and one of another column differ by fewer than k of your rows, whose values two "
        "queries could reveal. Pass `--omit` for the derived column.",
        subject="column",
    ),
    Declaration(
        "site-column-hidden",
        Outcome.STOPS,
        "Your table has its own column `site`, but in a query that name stands for the data owners. Rename the column. "
        "Accept this only if no analyst could mean it.",
    ),
    Declaration(
        "study-is-exact",
        Outcome.STOPS,
        "The analysts of an exact study could compute individual values. `--accept-exact` accepts this too.",
    ),
    Declaration(
        "study-needs-unit",
        Outcome.STOPS,
        "The draft of a private study would protect single rows, although persons have several. Pass `--unit`.",
        subject="column",
    ),
    Declaration(
        "study-not-exclusive",
        Outcome.STOPS,
        "The study has `exclusive = false`, so the other owners may use the same tables in studies without you, which "
        "can reveal your sums. Have that line removed.",
    ),
    Declaration(
        "versions-not-compared",
        Outcome.STOPS,
        "Lepton cannot count the rows in which this data differs from data that a guarded study has used. Accept this "
        "only if none or at least k rows differ.",
    ),
)

# One row can cause each of these, and the other members would see a stop. So only the owner is told.
_PRIVATE: Final = (
    Declaration(
        "columns-all-missing",
        Outcome.INFORMS,
        "A column has no value at this site, so models with it use none of the site's rows.",
    ),
    Declaration(
        "doubtful-cells",
        Outcome.INFORMS,
        "Cells may be misread in a private study, which must not stop because of one row. Correct them, or "
        "pass the option that the message names, before you approve.",
    ),
    Declaration(
        "rows-without-id", Outcome.INFORMS, "A private study that protects persons uses no row that lacks their id."
    ),
    Declaration(
        "similar-ids",
        Outcome.INFORMS,
        "Two ids in a private study may be spellings of one, but count as two persons. Write them alike before you "
        "approve.",
    ),
    Declaration(
        "study-clips-values",
        Outcome.INFORMS,
        "A private study clips values to their column's public range. If that distorts them, have the range widened.",
    ),
)

_INFORMING: Final = (
    Declaration(
        "budget-may-be-used-up", Outcome.INFORMS, "The study can spend all that remains of the data set's budget."
    ),
    Declaration(
        "columns-nearly-constant",
        Outcome.INFORMS,
        "All but fewer than k of your rows have the same value in a column, so guarded results could single out the "
        "others. `--omit` leaves the column out.",
    ),
    Declaration(
        "exclusion-exposes-persons",
        Outcome.INFORMS,
        "Comparing results from before and after an opt-out can expose the excluded persons. Only ending the study "
        "avoids that.",
    ),
    Declaration(
        "following-ends",
        Outcome.INFORMS,
        "This version has other terms or data than you follow, so later refreshes need an approver. To go on "
        "following, pass `--follow`.",
    ),
    Declaration("levels-respelled", Outcome.INFORMS, "Other spellings in your table are read as the study's levels."),
    Declaration(
        "newer-version-unused",
        Outcome.INFORMS,
        "The approval uses an earlier version of the data set. To use the latest, name the data set.",
    ),
    Declaration(
        "numbers-read-as-missing",
        Outcome.INFORMS,
        "Your table has numbers that the study declares as missing codes. If one is a value, have the study amended.",
    ),
    Declaration(
        "omission-reveals-sums",
        Outcome.INFORMS,
        "Queries of a column that you omit lack your rows, so comparing them with others can reveal your own sums.",
    ),
    Declaration(
        "other-version-in-use",
        Outcome.INFORMS,
        "A guarded study uses another version of the data set. At least k rows differ, and comparing results reveals "
        "their sums.",
    ),
    Declaration(
        "owners-lack-columns",
        Outcome.INFORMS,
        "Some owners' registered data sets lack a column of the study. They can approve with other data, or omit it.",
    ),
    Declaration(
        "repeated-persons-exact",
        Outcome.INFORMS,
        "Persons have several rows in an exact study. Tables and curves count rows, and models need `cluster()`.",
    ),
    Declaration(
        "separate-study",
        Outcome.INFORMS,
        "The amendment is not a version of your other studies of this table, so it shares no options with them.",
    ),
    Declaration(
        "site-too-small",
        Outcome.INFORMS,
        "Your table has fewer than k rows, so a guarded study uses none of them. The ledger still shows their number.",
    ),
    Declaration("small-counts-printed", Outcome.INFORMS, "The exact study's results print every count, even 1."),
    Declaration(
        "stops-other-study",
        Outcome.INFORMS,
        "After this exclusive study's first query, your daemon stops answering another study of the same table, until "
        "the owners that it lacks consent.",
    ),
    Declaration(
        "study-followed",
        Outcome.INFORMS,
        "With `--follow`, your daemon approves refreshes by itself. Comparing versions reveals the rows that changed.",
    ),
    Declaration(
        "study-owners-changed",
        Outcome.INFORMS,
        "Earlier queries pooled other owners, so comparing results can reveal their sums. Each site therefore applies "
        "the cell rules to its own rows.",
    ),
    Declaration(
        "table-in-non-private-studies",
        Outcome.INFORMS,
        "The table is also in studies that are not private. A private study's guarantee doesn't cover their results.",
    ),
    Declaration(
        "table-in-other-studies",
        Outcome.INFORMS,
        "The table is in both guarded and exact studies. No rule protects it from those who get exact results.",
    ),
)

_ROUTINE: Final = (
    Declaration(
        "cohorts-trimmed",
        Outcome.REPAIRS,
        "A cohort would isolate fewer than k of your rows, so it loses a few more. `--no-trim-cohorts` vetoes it "
        "instead.",
    ),
    Declaration(
        "draft-assumes",
        Outcome.REPAIRS,
        "The draft of a study declares a likely missing code or a checkbox, merges spellings, or leaves a rare value "
        "or a column out of the public plan. The note says how to change that.",
    ),
    Declaration(
        "levels-read-as-other",
        Outcome.REPAIRS,
        "Values that the study doesn't list are read as its level `(other)`, and are not published.",
    ),
    Declaration("options-kept", Outcome.REPAIRS, "The options of your earlier approval apply to this one too."),
    Declaration(
        "accepted-for-study", Outcome.DETAIL, "You accepted this finding for an earlier version, and need not again."
    ),
    Declaration(
        "column-left-out",
        Outcome.DETAIL,
        "The draft of a study lacks a column, such as an identifier or free text. A comment in the file says why.",
    ),
    Declaration("draft-fewer-cuts", Outcome.REPAIRS, "To fit a plan's size, a draft's histograms have wider bins."),
    Declaration(
        "draft-without-cohorts",
        Outcome.REPAIRS,
        "To fit a plan's size, a guarded draft has only the cohort `all`. Before protocol version 8, add the cohorts "
        "that your queries need.",
    ),
    Declaration("columns-omitted", Outcome.DETAIL, "Queries see the columns that you omit as missing."),
    Declaration("no-cohort-trimmed", Outcome.DETAIL, "No cohort has isolated fewer than k of your rows so far."),
    Declaration(
        "owners-without-table",
        Outcome.DETAIL,
        "Some owners have registered no table, so the catalog cannot tell whether they have the study's columns.",
    ),
    Declaration("read-as-missing", Outcome.DETAIL, "A declared missing code occurs in your table."),
    Declaration(
        "too-few-owners-to-mask",
        Outcome.DETAIL,
        "With fewer than three owners, masks cannot hide your sums, so the cell rules also apply to your own rows.",
    ),
)

DECLARED: Final = (*_STOPPING, *_PRIVATE, *_INFORMING, *_ROUTINE)
