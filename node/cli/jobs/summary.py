"""The first lines of `lepton job show`: the state, the score, who is missing, the next command and the protections."""

from typing import Final

from node.api.shapes import Job, Status
from node.app.jobs.progress import reason_of, round_count
from node.app.jobs.repeating import NEVER_STARTED, refuser, why_not_again
from node.app.jobs.selection import has_run_out_of_patience
from node.app.jobs.waits import missing_approvals, waits
from node.app.text.member_lists import some_of
from node.app.text.units import counted
from node.base.messages import as_note, has_code, is_detail, is_warning
from node.cli.basics import adapt, suggest
from node.cli.jobs import status as notices
from node.cli.jobs.metrics import DIFFERENT_SCORERS, has_different_scorers
from node.cli.jobs.pooled_scores import membership_change
from node.cli.jobs.protections import protections_line, suggest_job_data
from node.cli.jobs.results import result_lines, usage_lines
from node.engine.training.missed_rounds import MISSED_CODE

LINES_MAX: Final = 14
"""`job show` adds one, which points to `--verbose`."""


def summary_lines(job: Job, status: Status, *, is_remote: bool) -> list[str]:
    """At most `LINES_MAX` lines. If there are too many notes, warnings come first."""
    results = result_lines(job)
    lines = [_headline(job), *results[:2], _members(job, status), *_next_steps(job, status, is_remote=is_remote)]
    lines += [*results[2:], _parent_line(job), protections_line(job)]
    lines = [_one_line(line) for line in lines if line]
    notes = [_one_line(note) for note in _notes(job, status)]
    room = LINES_MAX - len(lines)
    if len(notes) > room:
        shown = notes[: room - 1]
        notes = [*shown, f"... and {counted(len(notes) - len(shown), 'more note')}."]
    return [*lines, *notes]


def awaits_approval(job: Job, status: Status) -> bool:
    """Whether this member has yet to decide on the job."""
    return job["state"] == "proposed" and status["org"] in missing_approvals(job)


def _one_line(text: str) -> str:
    """Other members' text may contain line breaks."""
    return " ".join(adapt(text).split())


def _headline(job: Job) -> str:
    state = notices.job_state(job)
    if job["state"] == "proposed":
        state += f" by {job['proposer']}"
    elif "evaluation" not in job and job["state"] != "preparing":
        unit = "boosting round" if job.get("boosting") else "round"
        state += f", {unit} {round_count(job, ' of ')}"
    if job["state"] != "done" and (reason := reason_of(job)):
        state += f": {reason.rstrip('.')}"
    elif has_run_out_of_patience(job):
        state += ": it stopped early, because the score no longer improved"
    return f"{job['name']} ({job['id'][:16]}): {state}."


def _members(job: Job, status: Status) -> str:
    sentences = [notices.with_advice(job, wait, status["org"]) for wait in waits(job, status["org"])]
    if job["state"] == "proposed":
        return " ".join(sentences)
    if job["left_out"]:
        sentences.append(f"Removed: {some_of(f'{org} ({why})' for org, why in job['left_out'].items())}.")
    absences = [note for note in job["notes"] if has_code(note, MISSED_CODE)]
    sentences += absences[-1:]
    if sentences or job["state"] in ("failed", *NEVER_STARTED):
        return " ".join(sentences)
    if absent := sorted({*job["absent"], *job["missing"]}):
        return f"Missing: {some_of(absent)}."
    return f"Participants: {some_of(job['participants'])}. None is missing."


def _next_steps(job: Job, status: Status, *, is_remote: bool) -> list[str]:
    id_ = job["id"][:16]
    if awaits_approval(job, status):
        return [f"To approve it, run: {suggest('job approve')} {id_} {suggest_job_data(job)}"]
    if job["state"] == "failed":
        return [f"For this member's log of the job, run: {suggest('job logs')} {id_}"]
    if job["state"] in NEVER_STARTED:
        return [_repeating_advice(job, status["org"])]
    if job["state"] != "done":
        return [notices.start_advice(job, status["org"]) or f"To follow it, run: {suggest('job watch')} {id_}"]
    return [] if "evaluation" in job else usage_lines(job, is_remote=is_remote)


def _repeating_advice(job: Job, org: str) -> str:
    if why := why_not_again(job, org):
        return why
    advice = f"To propose it again, run: {suggest('job propose-again')} {job['id'][:16]}"
    if refuser(job) in (None, org):
        return advice
    return f"{advice} [--without {refuser(job)}]"


def _parent_line(job: Job) -> str:
    parent = job.get("parent")
    if parent is None or "evaluation" in job:
        return ""
    return f"It continues job {parent['job'][:16]}."


def _comparability_notes(job: Job) -> list[str]:
    """Why the selected model may not be the best one."""
    figures = job["figures"]
    if job.get("pooled_metrics"):
        changes = (membership_change(figures, entry) for entry in figures)
        return [change for change in changes if change][-1:]
    selected = [entry for entry in figures if entry["training_round"] == job["model_round"]]
    return [DIFFERENT_SCORERS] if has_different_scorers([*figures[:1], *selected, *figures[-1:]]) else []


def _notes(job: Job, status: Status) -> list[str]:
    urgent = notices.false_sums(job)
    if error := notices.local_error(job, status):
        urgent.append(f"This member cannot train: {error}")
    urgent += _comparability_notes(job)
    latest_absence = [note for note in job["notes"] if has_code(note, MISSED_CODE)][-1:]
    notes = [note for note in (*job["notes"], notices.unused_rows(job)) if note and note not in latest_absence]
    # The terms that `--verbose` adds list the details.
    notes = [note for note in notes if not is_detail(note)]
    notes.sort(key=lambda note: not is_warning(note))
    return [*urgent, *map(as_note, notes)]
