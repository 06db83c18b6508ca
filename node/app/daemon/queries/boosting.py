"""Describes a tree job in boosting rounds, of which the ledger knows nothing."""

from node.edge.rpc import shapes
from node.engine.training.results import Results
from node.learning.metrics.errors import own_metrics
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobState, JobView


def read_boosting(job: JobView, results: Results) -> shapes.Boosting | None:
    """The job's settings and its progress at this member; None unless it trains trees."""
    spec = JobSpec.of(job) if job.exact else None
    if spec is None or spec.trees is None:
        return None
    progress, is_done = results.boosting(job), job.state is JobState.DONE
    boosting: shapes.Boosting = {
        "rounds_max": spec.trees.n_estimators,
        "patience": spec.trees.early_stopping_rounds,
        "loss": spec.tree_loss,
        "is_weighted": spec.is_tree_loss_weighted,
        "stage": None,
        "rounds": None,
        "best_round": None,
        "inherited": None,
        "stopped_early": False,
        "training_loss": None,
        "validation_loss": None,
        "here": None,
    }
    if progress is None:
        return boosting
    rounds = progress.rounds
    if job.active and progress.training_loss:
        # A round's loss is part of a later sum than its trees, and must not be shown with another round's number.
        rounds = min(rounds, len(progress.training_loss) - 1)
    shown = progress.best_round if is_done and progress.best_round is not None else rounds
    evaluations = results.boosting_log(job.id).evaluations(latest=True) if job.active else {}
    if evaluations:
        boosting["here"] = {"round": max(evaluations), **own_metrics(evaluations[max(evaluations)])}
    boosting["stage"] = progress.stage
    boosting["rounds"] = rounds
    if job.state is JobState.FAILED:
        # It has no model to score, and each member got to another round.
        return boosting
    boosting["best_round"] = progress.best_round
    boosting["inherited"] = progress.inherited
    boosting["stopped_early"] = is_done and not job.reason and progress.rounds < spec.trees.n_estimators
    boosting["training_loss"] = _after(shown, progress.training_loss)
    boosting["validation_loss"] = _after(shown, progress.validation_loss)
    return boosting


def _after(rounds: int, losses: tuple[float, ...]) -> float | None:
    """The loss after this many rounds, or the latest one if the job has ended before that was known."""
    return losses[min(rounds, len(losses) - 1)] if losses else None
