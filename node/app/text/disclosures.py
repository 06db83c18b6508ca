"""What the participants of a job or a study learn, in the sentences that approval prompts and tree cards share.

Model cards of format 3 are verified against this wording. To change a sentence after a release, leave the old one here
for that format.
"""

from typing import Final

SINGLE_PARTICIPANT: Final = "Off. The job has only one participant."
ROBUST_OFF: Final = "Off. One malicious participant can corrupt the model."
ROBUST_OFF_MASKED: Final = "Off. One malicious participant can corrupt the model without being identified."
PRIVACY_OFF: Final = "Off. Nothing bounds what the sums and the model reveal about a row."
LEARN_ROWS: Final = "All members learn your row count and the rounds that you contribute to."
LEARN_CATEGORIES: Final = (
    "The job has open columns: participants see the names of your categories with at least {rows} rows, up to "
    "{categories} per column, even with secure aggregation. The names are also stored in the model."
)
LEARN_SPLIT: Final = (
    "Your column {split} decides which rows are held out, so all of this can reveal something about that column."
)
TREES_MASKED: Final = (
    "On. Participants see only the sum of all {count} members' histograms, unless {colluders} of them collude. Masks "
    "hide which member a row belongs to, not what it contains. A value that only you have gives you away, and so "
    "does comparing this job with one that lacks only you."
)
TREES_UNMASKED: Final = (
    "Off. Masks need three participants. With two, each sees the other's histograms, so nothing hides whose rows they "
    "describe."
)
LEARN_HISTOGRAMS: Final = (
    "Participants see exact histograms of the pooled rows for every node of every tree, which reveal more than "
    "averaged updates do. In tests, a fifth of the non-empty cells held a single row, whose gradient reveals its "
    "label. Over many trees, participants can piece together rows."
)
LEARN_TREES: Final = (
    "They also get the model, the pooled losses, quantiles and category counts, and coarse statistics of your columns."
)
LEARN_TREE_WEIGHT: Final = "Your column {weight} weights the rows, so the histograms can reveal its values too."
TREES_SMALL_GROUPS: Final = (
    "Not protected. FedAvg jobs leave out labels and values that fewer than {rows} of your rows have, but histograms "
    "count every row."
)
EXACT_RISKS: Final = (
    "This study is exact: its analysts could compute individual values from its results, also by comparing them with "
    "those of other studies of the same table. Approve only analysts that you would trust with the rows.",
    "Rank tests and survival curves show the pooled values to the data owners' daemons, and a curve prints every event "
    "time. Daemons also see the small counts that a result hides.",
)
