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
}
