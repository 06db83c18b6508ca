"""Finds the protections that a job's terms weaken, compared with a job that this member has approved."""

import math
from collections.abc import Iterator

from node.app.text.keep_until import last_day
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.spec.columns import Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import has_small_batches, trained_batch_rows
from node.ledger.contracts.about import keep_until_of
from node.ledger.contracts.training import JobView


def weakened_protections(approved: JobView, job: JobView) -> list[str]:
    """A sentence for each. It reads only `terms` and `options`, which are what a permit's digest covers."""
    return [
        *_aggregation(approved, job),
        *_masked_sums(approved, job),
        *_privacy(approved, job),
        *_disclosure(approved, job),
        *_groups(approved, job),
    ]


def _aggregation(approved: JobView, job: JobView) -> Iterator[str]:
    if approved.options.aggregation.secure and not job.options.aggregation.secure:
        yield Message.of("Updates are no longer masked.")
    if job.terms.minimum < approved.terms.minimum:
        template = "The minimum of contributors falls from {before} to {after}."
        yield Message.of(template, before=approved.terms.minimum, after=job.terms.minimum)
    if approved.options.aggregation.is_robust and not job.options.aggregation.is_robust:
        yield Message.of("Aggregation is no longer robust.")
    elif job.options.aggregation.max_byzantine < approved.options.aggregation.max_byzantine:
        yield Message.of("The robust rule tolerates fewer malicious participants.")


def _masked_sums(approved: JobView, job: JobView) -> Iterator[str]:
    """What reveals more about one member although both jobs have masks. In a private job, noise covers it."""
    before, after = approved.options.aggregation, job.options.aggregation
    if not (before.secure and after.secure) or job.options.privacy_cost is not None:
        return
    if job.terms.weight_cap_permille > approved.terms.weight_cap_permille:
        yield Message.of("One member's update can make up more of a masked sum.")
    if after.has_scales and not before.has_scales:
        yield Message.of("Narrow updates publish the total of the participants' largest changes.")


def _privacy(approved: JobView, job: JobView) -> Iterator[str]:
    if approved.options.privacy_cost is None:
        return
    if job.options.privacy_cost is None:
        yield Message.of("Differential privacy is off.")
        return
    # The cost covers ε and δ, so a larger δ cannot make up for a smaller ε.
    if job.options.privacy_cost > approved.options.privacy_cost:
        yield Message.of("Its ε and δ give a weaker guarantee.")
    if approved.privacy_unit not in (None, job.privacy_unit):
        yield Message.of("Differential privacy no longer has the same unit.")


def _disclosure(approved: JobView, job: JobView) -> Iterator[str]:
    before, after = JobSpec.of(approved), JobSpec.of(job)
    if _publishes_scores(job) and not _publishes_scores(approved):
        yield Message.of("Each participant's validation score is published.")
    if after.is_reproducible and not before.is_reproducible and job.options.privacy_cost is None:
        yield Message.of("The program's random seeds are public.")
    if after.computes_sums:
        yield Message.of("The job asks for new exact sums over your rows.")
    until_ms = keep_until_of(approved.options.about)
    new_until_ms = keep_until_of(job.options.about)
    if until_ms is not None and (new_until_ms is None or new_until_ms > until_ms):
        yield Message.of("The model is kept beyond {date}.", date=last_day(approved.options.about))


def _publishes_scores(job: JobView) -> bool:
    is_pooled = job.exact or bool(job.options.pooled_metrics)
    return JobSpec.of(job).holds_out and job.options.privacy_cost is None and not is_pooled


def _groups(approved: JobView, job: JobView) -> Iterator[str]:
    """The protections of small groups, as in `waived_protections`."""
    try:
        after = JobSpec.of(job).recipe
    except LearnerError:
        return  # A job with an invalid recipe cannot be approved.
    try:
        before = JobSpec.of(approved).recipe
    except LearnerError:
        yield Message.of("The approved recipe cannot be read, so small groups may be less protected.")
        return
    if before.privacy is not None or after.privacy is not None:
        return  # Noise replaces these protections, and `_privacy` reports its loss.
    if has_small_batches(after) and not has_small_batches(before):
        yield Message.of("A batch can be so small that one example dominates it.")
    if _fewest_rows(after) < _fewest_rows(before):
        yield Message.of("An update can come from fewer rows, and reveal a rare category among them.")
    if _trains_on_rare_labels(after) and not _trains_on_rare_labels(before):
        yield Message.of("Rare classes or events are no longer excluded from training.")
    if after.weight not in (None, before.weight):
        yield Message.of("A new column of sample weights can let a few rows dominate an update.")


def _fewest_rows(recipe: Recipe) -> float:
    """The fewest rows that an update may come from. Infinite if it has all rows."""
    steps_min = None if recipe.time_limit is None else recipe.time_limit.steps_min
    if recipe.family.owns_loop:
        # A script chooses its own batches, so only this limit can be compared.
        return steps_min or math.inf
    steps = steps_min or recipe.training.steps_per_round
    batch_rows = trained_batch_rows(recipe)
    if steps is None or batch_rows is None:
        return math.inf
    return steps * batch_rows


def _trains_on_rare_labels(recipe: Recipe) -> bool:
    return recipe.label is None or isinstance(recipe.label, Survival)
