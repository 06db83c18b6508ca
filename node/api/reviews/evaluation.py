"""The parts of a job's review that differ for an evaluation."""

from node.api.reviews.summary import Answers
from node.api.shapes import Job
from node.app.jobs import evaluation_text as text
from node.base.messages import Message
from node.learning.spec.job import JobSpec


def evaluation_answers(job: Job, spec: JobSpec, columns: str) -> Answers:
    """`columns` says which columns are read."""

    def filled(*sentences: str) -> list[str]:
        return [Message.of(sentence, **text.text_values(job)) for sentence in sentences]

    risks = [text.RISK, text.RISK_PROGRAM] if spec.claims_program else [text.RISK]
    if spec.claims_program and job["aggregation"]["secure"]:
        risks.append(text.RISK_RATIO)
    return Answers(
        used=[columns, *filled(text.examples(spec))],
        leaves=filled(text.LEAVES),
        seen=filled(text.visibility(job), text.COUNTS),
        until=filled(text.UNTIL),
        risk=filled(*risks),
    )
