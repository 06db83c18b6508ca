"""Reads the entries that only secure and robust jobs, and others with job keys, have."""

from node.base.types import Digest, Signature
from node.ledger.contracts.contract import View
from node.ledger.contracts.training.options import JobOptions
from node.ledger.contracts.training.protected_types import (
    OPTIONAL_KEYS_SINCE,
    FalseSum,
    FalseSums,
    JobKey,
    JobKeys,
    KeySignatures,
    ShareRoots,
)
from node.ledger.contracts.training.state_keys import false_sums_key, key_signatures_key, keys_key, shares_key


def share_roots(view: View, id_: Digest, number: int) -> ShareRoots:
    """The commitments to shares in one round of a secure job."""
    return view.load(ShareRoots, shares_key(id_, number)) or ShareRoots(number, ())


def takes_keys(view: View, options: JobOptions) -> bool:
    """Whether an approval may have a job key. Without secure aggregation, it masks a training script's sums."""
    if options.aggregation.secure or options.signed_keys:
        return True
    return view.protocol >= OPTIONAL_KEYS_SINCE and not options.exact and not options.aggregation.is_robust


def job_keys(view: View, id_: Digest) -> tuple[JobKey, ...]:
    """The participants' public keys for a secure job, in order of approval."""
    return (view.load(JobKeys, keys_key(id_)) or JobKeys(())).keys


def key_signatures(view: View, id_: Digest) -> tuple[Signature, ...]:
    """The signatures of a query's job keys, in order of approval."""
    return (view.load(KeySignatures, key_signatures_key(id_)) or KeySignatures(())).signatures


def false_sums(view: View, id_: Digest) -> tuple[FalseSum, ...]:
    """The outvoted reducers of a robust job."""
    return (view.load(FalseSums, false_sums_key(id_)) or FalseSums(())).found
