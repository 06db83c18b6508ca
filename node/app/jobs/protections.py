"""Describes a job's protections, as its terms on the ledger define them."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from node.app.jobs import evaluation_text
from node.app.text.disclosures import (
    LEARN_CATEGORIES,
    LEARN_HISTOGRAMS,
    LEARN_ROWS,
    LEARN_SPLIT,
    LEARN_TREE_WEIGHT,
    LEARN_TREES,
    PRIVACY_OFF,
    ROBUST_OFF,
    ROBUST_OFF_MASKED,
    SINGLE_PARTICIPANT,
    TREES_MASKED,
    TREES_SMALL_GROUPS,
    TREES_UNMASKED,
)
from node.base.ml.accounting import DEFAULT_DELTA, epsilon_of
from node.base.sandbox.output import printable
from node.edge.rpc import shapes
from node.learning.spec.job import JobSpec
from node.learning.spec.open_categories import limits_of
from node.learning.spec.privacy import counted_noun
from node.learning.spec.shared_tables import SHARED_TABLES, declared_tables
from node.learning.spec.statistics import CATEGORY_ROWS_MIN
from node.ledger.contracts.training import JobView

TOPICS: Final = {
    "secure": "Secure aggregation",
    "robust": "Robust aggregation",
    "privacy": "Differential privacy",
    "reproducible": "Reproducible training",
    "learned": "What others learn",
    "tables": "Embedding tables",
    "sums": "Sums",
    "groups": "Small groups",
    "dropouts": "Dropouts",
    "start": "Early start",
    "budget": "Privacy budget",
    "examples": "Scored examples",
}

# The dashboard translates these sentences; each needs an entry in its catalogues.
SECURE_ON: Final = (
    "On. Participants see only sums of at least {minimum} updates, unless {colluders} participants collude."
)
SIXTEEN_BITS: Final = (
    "With 16-bit updates, the rounding noise in a sum can show how many members changed a parameter, such as a rare "
    "word's embedding, and sometimes which members."
)
ROTATED: Final = "With {bits}-bit updates, each round adds rounding noise, usually under a tenth of the average update."
MEASURED: Final = (
    "Every member of the network learns the total of the participants' largest changes (peaks) in each part of the "
    "model. If you alone train a part, that shows your peak within 25%. A job with bits = 32 sends no peaks."
)
SECURE_OFF: Final = "Off. Each participant sees about {share} of every raw update, and more if some are offline."
SECURE_OFF_NOISY: Final = (
    "Off. Each participant sees about {share} of every update with its noise, and more if some are offline."
)
ONE_CONTRIBUTOR: Final = "A round with one or two contributors reveals whole updates."
TWO_CONTRIBUTORS: Final = "In a round with two contributors, each can compute the other's whole update."
ROBUST_ON: Final = (
    "On ({rule}). Up to {faults} of the {count} participants may be malicious, and {signers} must agree on each sum."
)
PRIVACY_ON: Final = "On. ε = {epsilon} and δ = {delta} for each row over the whole job, even if all others collude."
PRIVACY_PER_PERSON: Final = (
    "On. ε = {epsilon} and δ = {delta} for all rows of each person, as the column {unit} identifies them, over the "
    "whole job, even if all others collude. A person who appears at several members is protected at each separately."
)
PRIVACY_PER_GROUP: Final = (
    "On. ε = {epsilon} and δ = {delta} for each group that the program's group_ids defines, over the whole job, even "
    "if all others collude. Review the program: nothing else checks that a group is a person."
)
LARGE_DELTA: Final = "At the usual δ = {usual_delta}, this is ε = {usual_epsilon}."
CUSTOM_PROGRAM: Final = "This holds only if the job's program is honest and treats examples independently."
PRIVATE_SCRIPT: Final = (
    "ε rests on your review of the script. Check that it trains only with lepton.private, and doesn't tamper with "
    "Lepton. Each example must depend on one record: is any scaler or vocabulary fitted to your rows? The loss, the "
    "optimizer's settings and the frozen layers must not depend on them, and no filter on contents may change the "
    "number of examples or the split."
)
STARTING_MODEL: Final = "ε excludes whatever the starting model already reveals."
PRIVACY_INVALID: Final = "Invalid. The job's privacy terms contradict each other. Do not approve it."
REPRODUCIBLE: Final = (
    "On. The program's random numbers can be replayed, so any noise that it adds, such as with Opacus or Flower's "
    "LocalDpMod, gives no differential privacy."
)
LEARN_ROWS_AND_SCORES: Final = (
    "All members learn your row count, your validation scores and the rounds that you contribute to."
)
LEARN_POOLED: Final = (
    "Participants get the weighted means of the validation scores, if they cover 50 examples in total. All members "
    "learn the best model's, rounded. Your own scores are masked, but a mean can reveal them if few members have "
    "validation data, or when you join or leave."
)
LEARN_PERSONS: Final = "All members learn your number of persons and the rounds that you contribute to."
LEARN_GROUPS: Final = "All members learn your number of groups and the rounds that you contribute to."
LEARN_SIZE: Final = "If your data set is registered, they also know its size in bytes."
LEARN_MODELS: Final = "Participants also get every round's model."
LEARN_MODELS_AND_STATISTICS: Final = "Participants also get every round's model and coarse statistics of your columns."
LEARN_WEIGHT: Final = "Your column {weight} weights the rows, so an update can be dominated by the heaviest ones."
LEARN_WEIGHTLESS: Final = "Your row count omits the rows with weight 0, so it can reveal how many there are."
LEARN_UPDATES: Final = "Other participants see parts of your raw updates."
LEARN_NOISY_UPDATES: Final = "Other participants see parts of your updates, but only after you have added noise."
SUMS_COMPUTED: Final = "Before round 1, the script sums these values over all participants: {sums}."
SUMS_EXACT: Final = "The totals are exact, outside any ε, and stored in the model."
SUMS_MASKED: Final = "Your values are masked, unless all other participants collude."
SUMS_UNMASKED: Final = "Between two members, sums are unmasked: each can compute the other's values from the totals."
SUMS_ALONE: Final = "With one participant, the totals are its own values."
SUMS_REUSED: Final = "The script uses the totals in the model that it continues, and you add nothing to them: {sums}."
EARLY_START: Final = (
    "The proposer may start the job once {start_with} of the {count} participants have approved it, without the others."
)
BUDGET: Final = (
    "Approving charges the data set's budget. For a file or a data set without a budget, nothing is charged."
)
TREES_DROPOUTS: Final = (
    "Not tolerated. Every sum needs all participants, so the job waits while one is offline, and fails if one leaves."
)


@dataclass(frozen=True, slots=True)
class Protection:
    """One line of a job's summary."""

    topic: str
    """A key of `TOPICS`."""
    sentences: tuple[str, ...]
    """English format strings, filled in from `values`."""
    values: Mapping[str, object] = field(default_factory=dict)

    def text(self, translate: Callable[[str], str] = str) -> str:
        """The sentences with their values."""
        return " ".join(translate(sentence).format_map(self.values) for sentence in self.sentences)


def privacy_as_json(job: JobView) -> shapes.Privacy | None:
    """The job's differential privacy guarantee; None if it has none, or if its terms contradict each other."""
    spec = JobSpec.of(job)
    privacy = None if spec.family.is_exact else spec.privacy
    if privacy is None or privacy.rounds < job.terms.rounds:
        return None
    if (privacy.cost, privacy.unit) != (job.privacy_cost, job.privacy_unit):
        return None
    return {"epsilon": privacy.epsilon, "delta": privacy.delta, "max_grad_norm": privacy.max_grad_norm}


def describe(job: shapes.Job) -> list[Protection]:
    """Say which protections a job has, and what the other members will learn."""
    spec = JobSpec.from_json(job["recipe"])
    if "evaluation" in job:
        return _describe_evaluation(job, spec)
    if spec.family.sums_histograms:
        return _describe_trees(job, spec)
    lines = [_secure(job), _robust(job), _private(job, spec)]
    if spec.is_reproducible and spec.claims_program and not job["privacy"]:
        lines.append(Protection("reproducible", (REPRODUCIBLE,)))
    lines.append(_learned(job, spec))
    if (tables := _shared_tables(spec)) and not job["privacy"]:
        lines.append(Protection("tables", (SHARED_TABLES,), {"tables": ", ".join(tables)}))
    if spec.sums:
        lines.append(_sums(job, spec))
    if job["state"] == "proposed" and job["start_with"] is not None:
        values = {"start_with": job["start_with"], "count": len(job["participants"])}
        lines.append(Protection("start", (EARLY_START,), values))
    return [*lines, Protection("budget", (BUDGET,))] if job["privacy"] else lines


def _describe_evaluation(job: shapes.Job, spec: JobSpec) -> list[Protection]:
    text = evaluation_text
    lines = {
        "examples": (text.examples(spec), *text.caveats(job)),
        "secure": (text.visibility(job),),
        "learned": (text.LEAVES, text.COUNTS),
        "groups": (text.NO_MINIMUM,),
        "dropouts": (text.WAITS,),
    }
    return [Protection(topic, sentences, text.text_values(job)) for topic, sentences in lines.items()]


def _describe_trees(job: shapes.Job, spec: JobSpec) -> list[Protection]:
    """Trees apply neither a robust rule nor noise, whatever the terms claim."""
    count, is_masked = len(job["participants"]), job["aggregation"]["secure"]
    secure = SINGLE_PARTICIPANT if count == 1 else TREES_MASKED if is_masked else TREES_UNMASKED
    claims_privacy = job["privacy_cost"] is not None or spec.claims_privacy
    learned = [LEARN_ROWS, LEARN_HISTOGRAMS, LEARN_TREES]
    if spec.has_open_columns and not spec.claims_start:
        learned.append(LEARN_CATEGORIES)
    if spec.split_column is not None:
        learned.append(LEARN_SPLIT)
    if spec.weight_column is not None:
        learned += [LEARN_TREE_WEIGHT, LEARN_WEIGHTLESS]
    added = limits_of(spec.trees).per_column
    values = {"count": count, "colluders": count - 1, "rows": CATEGORY_ROWS_MIN, "categories": added}
    lines = {
        "secure": [secure],
        "robust": [ROBUST_OFF_MASKED if is_masked else ROBUST_OFF],
        "privacy": [PRIVACY_INVALID if claims_privacy else PRIVACY_OFF],
        "learned": learned,
        "groups": [TREES_SMALL_GROUPS],
        "dropouts": [TREES_DROPOUTS],
    }
    columns = {"split": spec.split_column, "weight": spec.weight_column}
    return [Protection(topic, tuple(sentences), {**values, **columns}) for topic, sentences in lines.items()]


def _rounding(job: shapes.Job) -> tuple[str, ...]:
    if job.get("measures"):
        return (ROTATED, MEASURED)
    if job.get("rotates"):
        return (ROTATED,)
    return (SIXTEEN_BITS,) if job["aggregation"]["bits"] == 16 else ()


def _secure(job: shapes.Job) -> Protection:
    count, minimum, aggregation = len(job["participants"]), job["minimum"], job["aggregation"]
    if aggregation["secure"]:
        values = {"minimum": minimum, "colluders": minimum - 1, "bits": aggregation["bits"]}
        return Protection("secure", (SECURE_ON, *_rounding(job)), values)
    if count == 1:
        return Protection("secure", (SINGLE_PARTICIPANT,))
    if job["state"] == "proposed":
        # An approval also covers the smallest group, in which each participant sees the most.
        count = job["start_with"] or count
    share = (aggregation["max_byzantine"] + 1) / count
    few = {1: (ONE_CONTRIBUTOR,), 2: (TWO_CONTRIBUTORS,)}.get(minimum, ())
    return Protection("secure", (SECURE_OFF_NOISY if job["privacy"] else SECURE_OFF, *few), {"share": f"{share:.0%}"})


def _robust(job: shapes.Job) -> Protection:
    aggregation = job["aggregation"]
    if aggregation["rule"] == "fedavg":
        return Protection("robust", (ROBUST_OFF_MASKED if aggregation["secure"] else ROBUST_OFF,))
    faults = aggregation["max_byzantine"]
    values = {"rule": aggregation["rule"], "faults": faults, "count": len(job["participants"]), "signers": faults + 1}
    return Protection("robust", (ROBUST_ON,), values)


def _private(job: shapes.Job, spec: JobSpec) -> Protection:
    privacy, cost = job["privacy"], job["privacy_cost"]
    if privacy is None or cost is None:
        is_claimed = cost is not None or spec.claims_privacy
        return Protection("privacy", (PRIVACY_INVALID if is_claimed else PRIVACY_OFF,))
    unit = job.get("privacy_unit")
    sentences = [{"rows": PRIVACY_ON, "persons": PRIVACY_PER_PERSON, "groups": PRIVACY_PER_GROUP}[counted_noun(unit)]]
    values = {"epsilon": f"{privacy['epsilon']:g}", "delta": f"{privacy['delta']:g}", "unit": unit}
    if privacy["delta"] > DEFAULT_DELTA:
        # A large δ would let a proposer advertise a small ε with little noise.
        sentences.append(LARGE_DELTA)
        values |= {"usual_epsilon": f"{epsilon_of(cost):g}", "usual_delta": f"{DEFAULT_DELTA:g}"}
    if spec.claims_program:
        sentences.append(PRIVATE_SCRIPT if spec.family.is_resident else CUSTOM_PROGRAM)
    if spec.claims_program or spec.claims_start:
        sentences.append(STARTING_MODEL)
    return Protection("privacy", tuple(sentences), values)


def _shared_tables(spec: JobSpec) -> list[str]:
    """Those that the proposer has declared. A member's approval stops if the model has others."""
    if spec.program is None:
        return []
    return [printable(name) for name in declared_tables(spec.program.config)]


def _sums(job: shapes.Job, spec: JobSpec) -> Protection:
    values = {"sums": ", ".join(one.describe() for one in spec.sums)}
    if not spec.computes_sums:
        return Protection("sums", (SUMS_REUSED,), values)
    count = len(job["participants"])
    # An approval also covers the smallest group with which the job may start.
    fewest = (job["state"] == "proposed" and job["start_with"]) or count
    sentences = [SUMS_COMPUTED, SUMS_EXACT]
    if fewest > 2:
        sentences.append(SUMS_MASKED)
    if fewest <= 2 <= count:
        sentences.append(SUMS_UNMASKED)
    if fewest == 1:
        sentences.append(SUMS_ALONE)
    return Protection("sums", tuple(sentences), values)


def _learned(job: shapes.Job, spec: JobSpec) -> Protection:
    if job["privacy"]:
        counts = {"rows": [LEARN_ROWS], "persons": [LEARN_PERSONS, LEARN_SIZE], "groups": [LEARN_GROUPS, LEARN_SIZE]}
        public = counts[counted_noun(job.get("privacy_unit"))]
        models, updates = LEARN_MODELS, LEARN_NOISY_UPDATES
    else:
        public = [LEARN_ROWS_AND_SCORES if spec.holds_out else LEARN_ROWS]
        if job.get("pooled_metrics"):
            public = [LEARN_ROWS, LEARN_POOLED]
        models, updates = LEARN_MODELS_AND_STATISTICS if spec.has_columns else LEARN_MODELS, LEARN_UPDATES
    hides_updates = job["aggregation"]["secure"] or len(job["participants"]) == 1
    sentences = [*public, models]
    if spec.has_open_columns and not spec.claims_start:
        sentences.append(LEARN_CATEGORIES)
    if not hides_updates:
        sentences.append(updates)
    columns = {} if job["privacy"] else {"split": spec.split_column, "weight": spec.weight_column}
    named = {use: name for use, name in columns.items() if name is not None}
    uses = (("split", LEARN_SPLIT), ("weight", LEARN_WEIGHT), ("weight", LEARN_WEIGHTLESS))
    sentences += [sentence for use, sentence in uses if use in named]
    values = {"rows": CATEGORY_ROWS_MIN, "categories": limits_of(None).per_column, **named}
    return Protection("learned", tuple(sentences), values)
