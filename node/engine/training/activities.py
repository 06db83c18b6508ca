"""The codes of the progress lines that members send each other.

Every release sends them as bare text, so their wording is part of the protocol. A test compares it with the senders.
"""

from typing import Final

ACTIVITIES: Final = {
    "preparing": "preparing",
    "training": "training",
    "loading-data": "loading its data",
    "waiting-in-queue": "waiting in the queue",
    "waiting-for-ledger": "waiting for the ledger",
    "waiting-for-members": "waiting for {members}",
    "evaluating-final-model": "evaluating the final model",
    "computing-histograms": "computing its histograms",
    "training-epoch": "epoch {number} of {count}",
    "receiving": "receiving from {org}",
    "computing-model": "computing the model of round {number}",
}
