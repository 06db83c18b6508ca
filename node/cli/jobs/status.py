"""Status messages about a job: which members it is waiting for, and which rounds did not use this member's rows."""

from collections.abc import Sequence
from itertools import groupby

from node.app.jobs import waits
from node.app.jobs.waits import is_failing
from node.app.text.member_lists import offline_members, some_of
from node.base.messages import ELSEWHERE, Message, as_note, is_detail
from node.cli.basics import adapt, stopped_here, suggest
from node.cli.verbose import is_verbose
from node.edge.rpc.shapes import Job, JobSummary, Status

UPGRADE_ADVICE = Message.of("The job waits for a vote on the protocol version. Run: {lepton network upgrade}")
WAITING_POLLS = 4
"""`job watch` reports a wait that it has seen this many times in a row. Every phase waits for a moment."""


class Notices:
    """Turns successive states of a job into messages for `job watch`, each when it becomes true."""

    def __init__(self) -> None:
        self._shown: set[str] = set()
        self._wait: object = None
        self._polls = 0
        self._last_unused = -1

    def new(self, job: Job, status: Status) -> list[str]:
        """The messages that did not apply at the last call."""
        notes = [*job["notes"], *(status["notes"] if status["worked_on"] == job["id"] else ())]
        # One message for each absence, however long it gets.
        for first, last in _spans(job["unused_rounds"]):
            if first > self._last_unused + 1:
                notes.append(f"Your rows were not used in training round {first}.")
            self._last_unused = max(self._last_unused, last)
        messages = [as_note(note) for note in dict.fromkeys(notes) if is_verbose() or not is_detail(note)]
        if reason := status["failing_jobs"].get(job["id"]):
            messages.append("This member cannot train: " + reason)
        messages += false_sums(job)
        holdups = (waits.no_quorum(job), waits.stopping(job), waits.failing(job), waits.paused(job))
        messages += [with_advice(job, sentence, status["org"]) for sentence in holdups if sentence]
        if advice := start_advice(job, status["org"]):
            messages.append(advice)
        wait = (job["training_round"], job["phase"], job["awaited"])
        self._polls = self._polls + 1 if wait == self._wait else 1
        self._wait = wait
        if job["awaited"] and not (job["queued_behind"] or is_failing(job)) and self._polls >= WAITING_POLLS:
            offline = offline_members(status)
            message = f"{waits.current_work(job)} is waiting for: {some_of(job['awaited'], first=offline)}."
            if disconnected := [org for org in job["awaited"] if org in offline]:
                message += f" Not connected: {some_of(disconnected)}."
            # Each of a tree job's hundreds of sums may take a while, so only an outage is worth a message.
            if disconnected or not job.get("boosting"):
                messages.append(message)
            if job["upgrade_helps"]:
                messages.append(UPGRADE_ADVICE)
        shown, self._shown = self._shown, set(messages)
        return [message for message in dict.fromkeys(messages) if message not in shown]


def job_state(job: JobSummary) -> str:
    """The state to display: for a job whose participants are busy, the jobs that it waits behind."""
    if job.get("stopped_here"):
        return stopped_here(job["state"])
    state = waits.shown_state(job)
    if state != "queued":
        return state
    ahead = [f"{other['name']} ({other['id'][:16]})" for other in job["queued_behind"]]
    return f"queued behind {', '.join(ahead)}"


def local_error(job: JobSummary, status: Status) -> str:
    """Why this member cannot train in the job; empty if it can."""
    # A remote user's status has neither.
    failing_jobs = status.get("failing_jobs", {})
    worked_on = status.get("worked_on")
    if error := failing_jobs.get(job["id"]):
        return error
    if worked_on == job["id"]:
        return status["trouble"] or ""
    return ""


def with_advice(job: JobSummary, wait: str, org: str) -> str:
    """A sentence of `waits`, with the commands that help. Empty if the sentence is."""
    if not wait:
        return ""
    return f"{adapt(wait)} {_advice(job, Message(wait).code, org)}".rstrip()


def _advice(job: JobSummary, code: str, org: str) -> str:
    id_ = job["id"][:16]
    match code:
        case "job-stopping" if job["offline"]:
            return f"To give up the trees instead, {_proposer_can_run(job, 'job abandon', org)}"
        case "job-awaits-vote":
            return f"Run: {suggest('network upgrade')}"
        case "job-needs-program":
            return f"To review it, run: {suggest('program show')} {id_}"
        case "job-round-paused":
            return f"To end the job instead, {_proposer_can_run(job, 'job stop', org)}"
        case "job-failing":
            advice = f"See yours with `{suggest('status')}` and `{suggest('job logs')} {id_}`."
            if is_failing(job):
                advice += f" To end the job, {_proposer_can_run(job, 'job stop', org)}"
            return advice
    return ""


def can_start_early(job: JobSummary) -> bool:
    """Whether a proposed job has enough approvals for an early start."""
    return job["state"] == "proposed" and job["start_with"] is not None and len(job["approved"]) >= job["start_with"]


def start_advice(job: JobSummary, org: str) -> str:
    """How to start a job early, for a reader at `org`; empty if that is not possible."""
    if not can_start_early(job):
        return ""
    return f"To start with those who approved, {_proposer_can_run(job, 'job start', org)}"


def _proposer_can_run(job: JobSummary, command: str, org: str) -> str:
    """`org` is the reader's member."""
    if job["proposer"] != org:
        command += ELSEWHERE
    return f"{job['proposer']} can run: {suggest(command)} {job['id'][:16]}"


def false_sums(job: Job) -> list[str]:
    """One message for each reducer that was outvoted."""
    return [
        (
            f"{entry['org']} signed a false sum in training round {entry['training_round']}. It was outvoted and is "
            "excluded from this job. Its machine is faulty or malicious: contact its operator, and consider: "
            f"{suggest('network suspend')} {entry['org']}"
        )
        for entry in job["false_sums"]
    ]


def unused_rows(job: Job) -> str:
    """A sentence that lists the training rounds without this member's rows; empty if there are none."""
    if not job["unused_rounds"]:
        return ""
    spans = [str(first) if first == last else f"{first}-{last}" for first, last in _spans(job["unused_rounds"])]
    plural = "s" if len(job["unused_rounds"]) > 1 else ""
    return f"Your rows were not used in training round{plural} {', '.join(spans)}."


def _spans(numbers: Sequence[int]) -> list[tuple[int, int]]:
    """The first and last number of each consecutive run."""
    runs = ([number for _, number in run] for _, run in groupby(enumerate(numbers), lambda pair: pair[1] - pair[0]))
    return [(run[0], run[-1]) for run in runs]
