"""Finds a job whose participants would see each other's updates, although there are enough of them for masks."""

from typing import Final

from node.base.messages import Message
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.validation import SECURE_MINIMUM

UNMASKED: Final = "updates-unmasked"


def mask_findings(job: JobView) -> tuple[str, ...]:
    """What an approver must know of missing masks. It follows from the terms on the ledger, whoever proposed them."""
    count = len(job.terms.participants)
    if job.aggregation.secure or count < SECURE_MINIMUM:
        return ()
    if not JobSpec.of(job).is_training:
        return ()
    if job.aggregation.is_robust:
        finding = Message.finding(
            "robust-rule-unmasked",
            "this job's robust rule must compare the updates, so they are not masked, and the other participants see "
            "parts of yours",
        )
        return (finding,)
    finding = Message.finding(
        "updates-unmasked",
        "this job has {count} participants but no secure aggregation, so the others would see parts of your updates, "
        "which can reveal rows. To add masks, {proposer} must propose it again with secure = true",
        count=count,
        proposer=job.proposer,
    )
    return (finding,)
