"""The fixed text of a drafted job file. Fill in its fields with `node.base.toml_text`."""

HEAD = """\
# Drafted from {source}. Review every line before you propose the job.
# Proposing publishes these settings to all members permanently, including column names, categories, ranges
# and missing-value codes.
# Comments describe your data and are never published.
# Every participant's data must have all of these columns, but a column may be empty.
# A participant's approval stops if most values of a column are outside `typical`, as they are in another unit.
# Review it, then test it with: lepton job check {out} --data FILE
# If you are satisfied, propose it with: lepton job propose {out}
{options}name = {name}
purpose = {purpose}    # data granted for a different purpose cannot be used
rounds = {rounds}
{patience}{pooled}# participants = ["north", "south"]    # default: all members

{protections}
[recipe]
{label}
{split}
seed = 0

{history}{settings}"""

OPTIONS = "# To check or approve it with the same file, add: {options}\n"

UNCOMMENTED = "\n# The table is too wide for comments on its columns. Excluded columns: {count:,}.\n"

HELD_OUT = "each member holds out {part} to evaluate each round's model"
COLUMN_COMMENTS = {
    "open": "participants add their own categories, and share the names with each other",
    "checkbox": "remove it if an empty cell means unknown",
    "transform": "the values are heavily skewed",
}
HISTORY = """\
[recipe.history]    # each member computes these features from its own rows; see docs/time-series.md
step = {step}    # the usual time between two rows of a series
"""
SERIES_COMMENTS = {
    "group": "the machine, sensor or person that a row belongs to",
    "time": "orders the rows",
    "horizon": "how far ahead to forecast",
    "known": "the inputs that are known in advance, and are therefore not lagged",
    "every_step": "forecast each step up to the horizon from the newest rows",
    "naive": "the model corrects this rule, in units of its past error in the same series",
    "fold_groups": "ids that differ only in case or spacing are one group",
    "fallback": "predictions use the rule at the steps at which it beats the model on the log's latest rows",
    "minimum": "forecasts and their intervals are clipped to this; remove it if the label can be less",
    "last": "the last known value",
    "recent": "the values this long before the forecast is made",
    "lags": "the values this long before the row",
    "mean": "the windows of rolling means",
    "std": "the windows of rolling standard deviations",
    "drift": "the mean over the short window minus the mean over the long one",
}

AGGREGATION = """\
[aggregation]
secure = "auto"    # members see only the sum of the updates; "auto" means with 3 or more participants
# rule = "trimmed_mean"    # tolerates malicious updates, but turns secure aggregation off
# bits = 32    # full precision. By default, a secure model above 10 MB sends 8 or 12 bits for each value
# momentum = 0.5    # server momentum (FedAvgM)
# weighting = "rows"    # or "equal". By default, no member counts for more than 1.5 times an equal share

"""

PATIENCE = "patience = 10    # early stopping: end after this many rounds without improvement\n"

DEFAULT_MODEL = """\
[recipe.model]
kind = "{kind}"
"""
LOGISTIC = """\
[recipe.model]
kind = "logistic"    # suits small data sets. With thousands of rows per member, try kind = "mlp", hidden = [32, 16]

[recipe.training]    # local training, per member and round
epochs = 5
batch_rows = 16
optimiser = "sgd"
learning_rate = {rate}
learning_rate_decay = 0.95
weight_decay = 0.01
"""
COX = """\
[recipe.model]
kind = "logistic"    # linear, which with a survival label is the Cox model. For DeepSurv: kind = "mlp", hidden = [32]

[recipe.training]    # local training, per member and round
epochs = 10
batch_rows = 512    # the Cox loss compares the rows of a batch, so keep batches large
optimiser = "sgd"
learning_rate = 0.1
weight_decay = 0.01
"""
MLP = """\
[recipe.model]
kind = "mlp"    # a small neural network. For small data sets, use kind = "logistic" and remove the other fields
hidden = [128, 64]
bins = {bins}    # piecewise-linear encoding of each numeric column; 0 turns it off
bins_limit = {bins_limit}    # the bins cover this many standard deviations on each side of the mean
"""
LINEAR = """\
[recipe.model]
kind = "logistic"    # a linear model, also for a numeric label
"""
SIZED_TRAINING = """\
[recipe.training]    # local training, per member and round; chosen for the size of your table
epochs = {epochs}
batch_rows = {batch_rows}
optimiser = "adam"
learning_rate = {rate}
learning_rate_decay = 0.9
weight_decay = {decay}    # raise it if the held-out metric peaks early, and lower it if the model underfits
"""

NOT_PRIVATE = """\
# For differential privacy, draft the job again with --epsilon 4. See docs/privacy.md.
"""
PRIVACY = """\
[privacy]    # differential privacy for each row, over the whole job
# {warning}
epsilon = {epsilon}    # smaller values add more noise
delta = 1e-5    # keep it well below 1 / rows
max_grad_norm = 2.0    # each row's gradient is clipped to this norm
"""
PERSON_PRIVACY = """\
[privacy]    # differential privacy for each person, over the whole job
# {warning}
unit = {unit}    # epsilon covers all rows with the same id{counts}
epsilon = {epsilon}    # smaller values add more noise
delta = 1e-{digits}    # keep it well below 1 / persons
max_grad_norm = 2.0    # each person's mean gradient is clipped to this norm
"""
PUBLIC_KNOWLEDGE = (
    "The ranges, categories and missing-value codes are published without noise, so they must be public knowledge.\n"
    "# Replace any that come from your rows.\n"
    "# List every participant's categories: a private job cannot add any."
)
PRIVATE_LOGISTIC = """\
[recipe.model]
kind = "logistic"    # noise costs small models less accuracy
{bins}
[recipe.training]    # local training, per member and round
epochs = 5    # each epoch is one full-batch step with noise
optimiser = "sgd"
learning_rate = {rate}
{rate_max}learning_rate_decay = 0.95
momentum = 0.8
"""
PRIVATE_BINS = "bins = 16    # each numeric column gets a curve with this many segments; 0 makes it a straight line\n"
PRIVATE_RATE_MAX = "learning_rate_max = {rate}    # with many rows in total, the job raises the rate up to this\n"

TREE_PATIENCE = "patience = {rounds}    # early stopping: end after this many rounds without a lower validation loss\n"
TREE_PROTECTIONS = """\
# Trees grow from the sum of all participants' histograms, which is masked with 3 or more participants.
# Histograms reveal more than averaged updates do, including the labels of single rows. See docs/tabular.md.
"""
TREES = """\
[recipe.model]    # the settings have XGBoost's names; see docs/reference/job-file.md#trees
kind = "trees"    # gradient-boosted trees: each of the `rounds` adds a tree, or one per class
max_depth = {max_depth}    # each further level doubles what members send
learning_rate = {learning_rate}
colsample_bytree = {colsample_bytree}    # the share of the features that each tree may use
"""
SHARED_PLACES = "version = 2    # members share the 255 places for a column's categories\n"
POSITIVE_WEIGHT = "# scale_pos_weight = 5    # the weight of positive rows\n"
CLASS_WEIGHTS = "# class_weights = {{ {name} = 5 }}    # other classes have weight 1\n"
