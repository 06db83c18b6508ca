"""The sentences of the advice for a blocked query, by code. All releases word it alike, so it has no structure."""

from typing import Final

ADVICE: Final = {
    "advice-few-rows": "All sites together have fewer than {k} rows for this query.",
    "advice-small-crosstab": (
        "The table of {row} by {column} has a cell with fewer than {k} {rows}, and any other cell would reveal it."
    ),
    "advice-small-model-cell": "A site has a cell with fewer than {k} rows, in the outcome or a term.",
    "advice-own-cells": "Each site checks its own cells if fewer than three sites have rows, or the study requires it.",
    "advice-own-rows": "Each site checks its own rows if fewer than three sites have rows, or the study requires it.",
    "advice-remove-terms": "Remove terms, or use a larger cohort.",
    "advice-parameters": "The model has {count} parameters for {rows} rows, and the limit is {limit} per row.",
    "advice-fit-on-few": "The fit would rest on fewer than 3 of a site's rows.",
    "advice-fit-on-few-through": "The fit would rest on fewer than {k} of a site's rows, mainly through {terms}.",
    "advice-separation": "A term may separate the outcomes, or a column may have extreme values.",
    "advice-remove-or-transform": "Remove such a term, or use log() or sqrt() of a skewed column.",
    "advice-if-skewed": "If that is skewed, use its log() or sqrt().",
    "advice-if-determines": "If it almost determines the outcome, remove it.",
    "advice-leverage": (
        "One row is so extreme in {terms} that the fit would reproduce its outcome (leverage above {limit})."
    ),
    "advice-transform-term": "Use log() or sqrt() of the column, or remove the term.",
    "advice-risk-on-few": "An adjusted risk would rest on fewer than {k} of a site's rows.",
    "advice-transform-column": "Use log() or sqrt() of a skewed column, or remove it.",
    "advice-group-dominated": (
        "In a group of {label}, one or two rows have most of the sum of {outcome}, so the fit would reveal their "
        "values."
    ),
    "advice-larger-groups-or-transform": "Remove that term, use larger groups, or use log() or sqrt() of the outcome.",
    "advice-dominated": (
        "One or two rows have most of the sum of a numeric column, so its mean or SD would reveal their values."
    ),
    "advice-describe-otherwise": "Remove the skewed column, and describe it by a histogram or by its logarithm.",
    "advice-larger-groups": "Larger groups can also help.",
    "advice-too-large": "A site has values too large to sum.",
    "advice-larger-units": "Record them in larger units, or declare them as missing codes.",
    "advice-sum-undefined": "A sum is undefined or above {limit}.",
    "advice-lower-power": "Use larger units, a logarithm or a lower power.",
    "advice-egress-sites": (
        "An owner's egress policy requires each group and cell to have rows at {least} sites, or none."
    ),
    "advice-coarser": "Use fewer or coarser variables, or a cohort without the levels that few sites have.",
    "advice-few-events-at-site": "A site has a group with fewer than {k} events or too few rows.",
    "advice-no-own-curve": "A site has too few events for a curve of its own, which needs {k}.",
    "advice-negative-times": "A site has negative times in column {column}.",
    "advice-piece": "Fewer than {k} rows have {piece}, so comparing {name} with its inputs would reveal them.",
    "advice-use-input": "Use an input in place of {name}, change its limit or condition, or use a larger cohort.",
    "advice-none-dropped": "No row is dropped silently.",
    "advice-no-rule-if-exact": "An exact study has no such rule.",
    "advice-few-held-out": "A site held out fewer than {k} rows.",
    "advice-few-held-out-of-class": "A site has fewer than {k} held-out rows of one class.",
    "advice-train-on-more": "Train a job on more rows.",
    "advice-huge-predictions": "Some predictions or labels are huge or not finite.",
    "advice-lower-rate": "Train with a lower learning rate.",
    "advice-infinite-argument": "{term} is infinite or too large in some rows.",
    "advice-make-missing": "Make them NA with ifelse().",
    "advice-few-to-summarize": "Fewer than {k} rows have a value of {term} to summarize.",
    "advice-delayed-entry": "Delayed entry needs 0 <= {entry} < {time}, which fails in some rows.",
    "advice-correct-or-exclude": "Correct them, or exclude them with --where.",
    "advice-infinite-times": "Column {column} has infinite times.",
    "advice-imputed-undefined": (
        "{term} is undefined for some imputed values, which can lie outside the observed range."
    ),
    "advice-define-everywhere": "Define it for all numbers, such as with -Inf and Inf as the outer breaks of cut().",
    "advice-leave-out": "Leave it out.",
    "advice-model-undefined": "The model is undefined for some rows: {needs}.",
    "advice-leave-out-or-declare": "Leave those rows out with --where, or declare a missing code.",
    "advice-rare-event-level": "Or another level of {column} is rare there, and the event is the first common one.",
    "advice-other-curves-reveal": "Curves for the other levels would reveal their number.",
    "advice-few-scores": (
        "The model has only a few distinct scores, and its rare ones single out fewer than {k} rows."
    ),
    "advice-more-columns": "Train a model with more columns, or without the rare categories.",
    "advice-too-large-for-model": "A site has values that are too large for this model.",
    "advice-declare-in-study": "Declare them as `missing` codes in the study.",
    "advice-infinite-term": "{term} is infinite in some rows, such as after a division by 0 or log(0).",
    "advice-change-or-exclude": "Change it, or exclude those rows with --where.",
    "advice-constant-outcome": (
        "The outcome varies within no site, or cohort {cohort} is empty, or it includes or excludes fewer than {k} of"
        " a site's rows."
    ),
    "advice-count-cohort": "Check it with `{command}`.",
    "advice-high-leverage": "One row has so high a leverage that HC{kind} would reveal it.",
    "advice-own-fit-on-few": "A site's own fit would rest on fewer than {k} of its rows.",
    "advice-no-meta-analysis": "Remove terms, use log() or sqrt() of a skewed column, or omit --meta-analysis.",
    "advice-other-weights": "Choose another column with --weights.",
    "advice-hidden-mean": "Table 1 hides the mean of {column}, which scale() would reveal.",
    "advice-fewer-conditions": "Use fewer conditions, or omit the columns with many missing values.",
    "advice-more-rows": "Train on more rows.",
    "advice-larger-cohort": "Choose a larger cohort with --cohort.",
    "advice-exclude-where": "Exclude them with --where.",
    "advice-other-column": "Use a larger cohort or another column; `{command}` shows the totals.",
    "advice-pooled-curve": "Omit --by for the pooled curve, or compare the other sites in a study without it.",
    "advice-cohort-few-events": "The cohort has fewer than {k} events or censored rows.",
    "advice-group-few-events": "A group of {column} has fewer than {k} events or censored rows.",
}
