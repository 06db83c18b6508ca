"""A job's displayed state and what it waits for, from its JSON. The commands and the dashboard both show these.

The sentences name no command and no control. Each interface adds its own.
"""

from typing import Final

from node.app.text.member_lists import some_of
from node.app.text.units import counted
from node.base.messages import Message
from node.edge.rpc.shapes import JobSummary

RUNNING: Final = ("preparing", "training")
NOT_AN_OUTAGE: Final = Message.of("The cause is probably the job's program or settings, not an outage.")


def shown_state(job: JobSummary) -> str:
    """The ledger's state, or for a running job: stopping, failing, queued, paused or evaluating."""
    if job["state"] not in RUNNING:
        return job["state"]
    if job["is_stopping"]:
        return "stopping"
    if is_failing(job):
        return "failing"
    if job["queued_behind"]:
        return "queued"
    if job["lacks_quorum"] or job["shortfall"] or job["upgrade_helps"] or _lacks_participant(job):
        return "paused"
    if "evaluation" in job and job["state"] == "training":
        return "evaluating"
    return job["state"]


def is_stuck(job: JobSummary) -> bool:
    """Whether the pace of earlier rounds says nothing about the time that remains."""
    return shown_state(job) not in (*RUNNING, "evaluating") or bool(_awaited_offline(job))


def waits(job: JobSummary, org: str) -> list[str]:
    """Everything that a job waits for, as the member `org` sees it. Empty if it runs normally or has ended."""
    if job["state"] == "proposed":
        sentences = [no_quorum(job), *_approvals(job, org)]
    elif job["state"] in RUNNING:
        sentences = [no_quorum(job), stopping(job), _queued(job), vote(job), failing(job), paused(job), _outage(job)]
    else:
        sentences = []
    return [sentence for sentence in sentences if sentence]


def is_failing(job: JobSummary) -> bool:
    """Whether a running job cannot continue even with all members online, because too many of them fail to train."""
    return job["state"] in RUNNING and bool(job.get("failing")) and len(_unaffected(job)) < job["minimum"]


def fails_everywhere(job: JobSummary) -> bool:
    """Whether the last attempt to train failed at every participant."""
    return bool(job.get("failing")) and not _unaffected(job)


def missing_approvals(job: JobSummary) -> list[str]:
    """The participants that have not approved the job."""
    return [org for org in job["participants"] if org not in job["approved"]]


def no_quorum(job: JobSummary) -> str:
    """Empty unless the job waits for a quorum."""
    if not job["lacks_quorum"]:
        return ""
    return Message.note(
        "job-no-quorum",
        "No quorum: this member is connected to too few others, so the job cannot go on here until more reconnect.",
    )


def stopping(job: JobSummary) -> str:
    """Empty unless a stopped tree job has yet to finish its model."""
    if not job["is_stopping"]:
        return ""
    return Message.note(
        "job-stopping",
        "Stopping; waiting for {members}. The trees so far become the model after a few more sums of all participants.",
        members=some_of(job["offline"] or job["awaited"] or job["participants"]),
    )


def vote(job: JobSummary) -> str:
    """Empty unless the job waits for the members to upgrade the protocol."""
    if not job["upgrade_helps"]:
        return ""
    return Message.note("job-awaits-vote", "The job waits for a vote on the protocol version.")


def failing(job: JobSummary) -> str:
    """Where training fails; empty if it fails nowhere."""
    if not job.get("failing"):
        return ""
    if fails_everywhere(job):
        sentences = [Message.of("Training failed at every participant."), NOT_AN_OUTAGE]
    else:
        sentences = [Message.of("Training failed at {members}.", members=some_of(job["failing"]))]
    sentences.append(Message.of("Each can see only its own error."))
    if is_failing(job):
        sentences.append(Message.of("They retry less and less often."))
    return Message.note("job-failing", "{sentences}", sentences=Message(" ").join(sentences))


def paused(job: JobSummary) -> str:
    """Why a round waits for more members; empty if it has enough, or if `failing` is the reason."""
    if not job["shortfall"] or is_failing(job):
        return ""
    absent = [org for org in job["missing"] if org not in job.get("failing", ())]
    return Message.note(
        "job-round-paused",
        "{work} is paused: it needs {count}.{missing} It resumes when enough are back.",
        work=current_work(job),
        count=counted(job["shortfall"], "more participant"),
        missing=" " + Message.of("Missing: {members}.", members=some_of(absent)) if absent else "",
    )


def current_work(job: JobSummary) -> str:
    """The subject of a sentence about the open round."""
    if "evaluation" in job:
        return Message.of("The evaluation")
    if job.get("boosting"):
        return Message.of("Training")
    return Message.of("Training round {number}", number=job["training_round"])


def _approvals(job: JobSummary, org: str) -> list[str]:
    missing = missing_approvals(job)
    sentences = [Message.of("Waiting for approval from {members}.", members=some_of(missing, first=(org,)))]
    if org == job["proposer"] and org in missing:
        sentences.append(Message.of("Your organisation proposed this job, and must approve it too."))
    if job["needs_program"]:
        sentences.append(Message.note("job-needs-program", "Your organisation must first allow the job's program."))
    return sentences


def _queued(job: JobSummary) -> str:
    if not job["queued_behind"]:
        return ""
    names = ", ".join(other["name"] for other in job["queued_behind"])
    return Message.of("Queued behind {jobs}, because a member trains one job at a time.", jobs=names)


def _outage(job: JobSummary) -> str:
    if job["is_stopping"] or job["queued_behind"]:
        return ""
    if _lacks_participant(job):
        return Message.note(
            "job-lacks-participant",
            "Offline: {members}. Every sum needs all participants, so the job waits until they are back.",
            members=some_of(job["offline"]),
        )
    if awaited := _awaited_offline(job):
        return Message.of("Offline, and awaited: {members}.", members=some_of(awaited))
    return ""


def _lacks_participant(job: JobSummary) -> bool:
    """Trees and evaluations close no round without a participant."""
    needs_all = bool(job.get("boosting")) or "evaluation" in job
    return needs_all and bool(job["offline"])


def _awaited_offline(job: JobSummary) -> list[str]:
    return [org for org in job["offline"] if org in job["awaited"]]


def _unaffected(job: JobSummary) -> list[str]:
    return [org for org in job["participants"] if org not in job["failing"] and org not in job["left_out"]]
