"""Formats the progress and results of a tree job, whose hundreds of rounds must fit on a screen."""

import math
from typing import Final, Literal

from node.api.shapes import Boosting, Job
from node.app.jobs.progress import early_stop, format_loss, loss_name, pooled_losses, round_count
from node.app.text.units import counted
from node.cli.basics import print_table
from node.cli.jobs.metrics import local_metric_rows, own_score

LINES_MAX: Final = 20
"""How many of a job's rounds `job watch` prints after the first."""
LINE_ROUNDS_MIN: Final = 10
ONLY_PARTICIPANTS: Final = "only participants see the progress and the losses"


class RoundLines:
    """Turns successive states of a tree job into a line for every few boosting rounds."""

    def __init__(self) -> None:
        self._next = 0

    def new(self, job: Job, boosting: Boosting) -> list[str]:
        """A line, if one is due."""
        rounds, losses = boosting["rounds"], pooled_losses(boosting)
        if job["state"] != "training" or not rounds or not losses or rounds < self._next:
            return []
        if rounds == boosting["rounds_max"]:
            # Its own loss comes with the result. Until then, the latest is that of the round before.
            return []
        step = LINE_ROUNDS_MIN * math.ceil(boosting["rounds_max"] / (LINE_ROUNDS_MIN * LINES_MAX))
        self._next = (rounds // step + 1) * step
        here = boosting["here"]
        name, key = own_metric(boosting)
        own = f"; your {name} {own_score(job, here, key)}" if here and here[key] is not None else ""
        if here and own and here["round"] != rounds:
            own += f" (round {here['round']})"
        return [f"round {rounds:>3}: {losses}{own}"]


def own_metric(boosting: Boosting) -> tuple[str, Literal["r_squared", "auc"]]:
    """The title and key of the metric that shows how trees do on this member's rows."""
    return ("R²", "r_squared") if boosting["loss"] == "rmse" else ("AUC", "auc")


def activity(job: Job, boosting: Boosting) -> str:
    """What a tree job is doing. It changes only a few times."""
    if job["state"] != "training" or (job["training_round"] <= 1 and not boosting["stage"]):
        return ""
    return boosting["stage"] or ONLY_PARTICIPANTS


def progress_cells(job: Job, boosting: Boosting) -> dict[str, str]:
    """The columns of the live table of `job watch`."""
    rows = "training" if boosting["validation_loss"] is None else "validation"
    loss_label = f"weighted {rows} loss" if boosting["is_weighted"] else f"{rows} loss"
    return {
        "boosting round": round_count(job, " of "),
        "stage": boosting["stage"] or "",
        "best round": "" if boosting["best_round"] is None else str(boosting["best_round"]),
        loss_label: format_loss(boosting["training_loss"] if rows == "training" else boosting["validation_loss"]),
    }


def outcome_lines(job: Job, boosting: Boosting) -> list[str]:
    """Sentences on how a tree job that is done has ended, and on its model."""
    lines = []
    if reason := job["reason"] or early_stop(boosting):
        after = "" if boosting["rounds"] is None else f" after round {round_count(job, ' of ')}"
        how, _, why = reason.partition(": ")
        lines.append(f"{how[:1].upper()}{how[1:]}{after}{why and f': {why}'}.")
    elif boosting["rounds"] is not None:
        lines.append(f"The job reached its last boosting round, {boosting['rounds_max']}.")
    if (kept := boosting["best_round"]) is not None:
        losses, inherited = pooled_losses(boosting), boosting["inherited"] or 0
        rounds = counted(inherited + kept, "boosting round")
        if inherited:
            rounds += f", {kept} of them from this job"
        lines.append(f"The model keeps {rounds}{losses and f': {losses}'}.")
    return lines


def print_losses(job: Job, boosting: Boosting) -> None:
    """Print the pooled losses and this member's own metrics, of the result or else of the latest round."""
    is_done = job["state"] == "done"
    losses = {"training": boosting["training_loss"], "validation": boosting["validation_loss"]}
    if rows := [(name, format_loss(loss)) for name, loss in losses.items() if loss is not None]:
        title = "final model" if is_done else f"boosting round {boosting['rounds']}"
        name = loss_name(boosting["loss"], is_weighted=boosting["is_weighted"])
        print_table(title, ["all members' rows", f"{name} (lower is better)"], rows)
    here = next((entry["here"] for entry in job["figures"]), None) if is_done else boosting["here"]
    if here is not None:
        model = "final" if is_done else f"round {here['round']}"
        print_table(f"{model} model on your {here['rows']:,} held-out rows", ["", ""], local_metric_rows(job, here))
