"""Shows how good a job's models are: by member, over the training rounds, and beside another job's."""

from collections.abc import Mapping, Sequence
from typing import Any

from node.cli.common import print_table

_BARS = "▁▂▃▄▅▆▇█"
CURVE_ROUNDS_MAX = 40
"""A longer curve would not fit on a line."""
INTERVAL = 1.96
"""Standard errors to each side, of a confidence interval of 95%."""


def measure_of(job: Mapping[str, Any]) -> str:
    """What the members' figures are of."""
    recipe = job.get("recipe")
    label = recipe.get("label") if isinstance(recipe, dict) else None
    return "R²" if isinstance(label, dict) and label.get("kind") == "numeric" else "AUC"


def figure_of(entry: Mapping[str, Any]) -> float | None:
    """The figure that the members have together, or else this member's own."""
    together: float | None = entry["together"]
    if together is not None or entry["here"] is None:
        return together
    own: float | None = entry["here"]["headline"]
    return own


def curve(values: Sequence[float | None]) -> str:
    """A line of bars, from the lowest to the highest value."""
    known = [value for value in values if value is not None]
    if not known:
        return ""
    low, spread = min(known), max(known) - min(known)
    return "".join(
        " " if value is None else _BARS[round((value - low) / spread * (len(_BARS) - 1)) if spread else 0]
        for value in values[-CURVE_ROUNDS_MAX:]
    )


def round_line(job: Mapping[str, Any], entry: Mapping[str, Any]) -> str:
    """One training round's figure, and the curve up to it."""
    before = [figure_of(other) for other in job["figures"] if other["training_round"] <= entry["training_round"]]
    found = figure_of(entry)
    whose = "" if entry["together"] is not None else ", here alone"
    figure = "undefined" if found is None else f"{found:.3f}"
    return f"model of training round {entry['training_round']:>3}: {measure_of(job)} {figure}{whose}  {curve(before)}"


def print_figures(job: Mapping[str, Any]) -> None:
    """Tables of the members' figures and of this member's own; nothing if no model was judged."""
    entries = job["figures"]
    if not entries:
        return
    result = next((entry for entry in entries if entry["training_round"] == job["model_round"]), entries[-1])
    shown = {entry["training_round"]: entry for entry in (entries[0], result, entries[-1])}
    columns = [f"round {number}{' (the result)' if entry is result else ''}" for number, entry in shown.items()]
    orgs = [org for org in job["participants"] if any(org in entry["members"] for entry in shown.values())]
    rows = [
        (org, f"{job['rows'][org]:,}", *(number(entry["members"].get(org)) for entry in shown.values())) for org in orgs
    ]
    total = sum(job["rows"][org] for org in orgs)
    rows.append(("together", f"{total:,}", *(number(entry["together"]) for entry in shown.values())))
    if orgs:
        print_table(f"{measure_of(job)} on held-out rows", ["member", "training rows", *columns], rows)
    if result["here"] is not None:
        title = (
            f"the model of round {result['training_round']} on this member's {result['here']['rows']:,} held-out rows"
        )
        print_table(title, ["", ""], own_rows(result["here"]))


def own_rows(here: Mapping[str, Any]) -> list[tuple[str, str]]:
    """This member's own figures in full, with a confidence interval where the counts allow one."""
    rows = [
        ("AUC", _with_interval(here["auc"], here["auc_error"])),
        ("right", _with_interval(here["accuracy"], share_error(here["accuracy"], here["rows"]))),
        ("F1", number(here["f1"])),
        ("log loss", number(here["log_loss"])),
        ("calibration error", number(here["calibration_error"])),
        ("R²", number(here["r_squared"])),
        ("off by, on average", "" if here["mean_error"] is None else f"{here['mean_error']:.4g}"),
    ]
    return [(name, text) for name, text in rows if text]


def share_error(share: float | None, rows: int) -> float | None:
    """The standard error of a share of so many rows; None where it is 0 or 1, of which it says nothing."""
    return None if share is None or not 0 < share < 1 else float((share * (1 - share) / rows) ** 0.5)


def compared(jobs: Sequence[Mapping[str, Any]]) -> list[tuple[str, ...]]:
    """The lines of a table with a column for each job."""
    results = [
        next((entry for entry in job["figures"] if entry["training_round"] == job["model_round"]), None) for job in jobs
    ]
    orgs = sorted({org for entry in results if entry is not None for org in entry["members"]})
    here = [{} if entry is None or entry["here"] is None else dict(own_rows(entry["here"])) for entry in results]
    lines = [
        ("id", *(job["id"][:16] for job in jobs)),
        ("state", *(job["state"] for job in jobs)),
        ("training rounds", *(f"{job['training_round']} of {job['rounds']}" for job in jobs)),
        ("the result is of round", *("" if job["model_round"] is None else str(job["model_round"]) for job in jobs)),
        ("measure", *(measure_of(job) for job in jobs)),
        ("together", *(number(None if entry is None else entry["together"]) for entry in results)),
        *((org, *(number(None if entry is None else entry["members"].get(org)) for entry in results)) for org in orgs),
    ]
    names = dict.fromkeys(name for own in here for name in own)
    return [*lines, *((f"{name}, here", *(own.get(name, "") for own in here)) for name in names)]


def number(value: float | None) -> str:
    """Three decimals; empty for what is undefined."""
    return "" if value is None else f"{value:.3f}"


def _with_interval(value: float | None, error: float | None) -> str:
    if value is None or error is None:
        return number(value)
    low, high = max(0.0, value - INTERVAL * error), min(1.0, value + INTERVAL * error)
    return f"{value:.3f} (95%: {low:.2f} to {high:.2f})"
