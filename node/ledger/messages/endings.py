"""The codes of the reasons for which a job ends. The ledger's state has only their text, which can never change."""

from typing import Final

JOB_ENDINGS: Final = {
    "job-withdrawn": "withdrawn by its proposer",
    "job-stopped": "stopped by its proposer",
    "job-stopped-before-training": "stopped by its proposer before any training round was done",
    "job-stopped-without-model": "stopped by its proposer, who did not wait for a model",
    "job-data-unprepared": "the data cannot be prepared: {reason}",
    "job-preparations-differ": "the members derived different preparations from the same statistics",
    "job-models-differ": "the members derived different models from the same results",
    "job-too-few-participants": "only {count} of the participants can still take part and the job asks for {minimum}",
    "job-sum-lost": "every member that holds one of the round's sums has left",
    "job-cannot-unmask": "too many contributors have left to unmask the round's sum",
    "job-members-left": "{who} left and the job asks for {minimum}",
    "job-checkpoints-differ": "the members report different checkpoints",
    "job-endings-differ": "the members disagree on whether and how the job ends",
    "job-sum-unavailable": "a sum of {member} cannot be had, and nobody is left to make it again",
    "job-too-few-contributors": (
        "{count} contributors are left in training round {round} and the job asks for {minimum}"
    ),
    "job-unmasking-failed": "the sum cannot be unmasked; {member} reports: {why}",
    "job-sums-differ": "no {count} members derived the same sum from the same updates",
    "job-refused-because": "{member} refused: {why}",
    "job-refused": "{member} refused",
    "job-member-departed": "{member} left the network",
    "job-member-left-because": "{member} left: {rule}",
}
UNEXPLAINED_LEAVE: Final = {"job-member-left": "{member} left"}
"""The contract derives this reason from that of `job-member-left-because`."""
JOB_DEPARTURES: Final = {
    "departure-unapproved": "it had not approved when the proposer started the job",
    "departure-from-network": "it left the network",
    "departure-because": "it left: {why}",
    "departure": "it left",
    "departure-false-sum": "it signed a false sum in training round {round}",
}
"""Why a participant no longer takes part."""
