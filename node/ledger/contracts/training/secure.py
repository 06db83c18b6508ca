"""Contract methods of secure jobs: job keys, commitments to masked updates, and reports that unmasking failed."""

from dataclasses import replace

from node.base.crypto import is_exchange_key
from node.base.types import ZERO_DIGEST, Digest, OrgId, PublicKey
from node.ledger.contracts.contract import Context, Rejected, View, is_text
from node.ledger.contracts.training.commitments import accept_commitment
from node.ledger.contracts.training.jobs import accept_approval, approval_companions, require_unsigned
from node.ledger.contracts.training.open_round import load_open, load_reported
from node.ledger.contracts.training.protected_store import job_keys, key_signatures, share_roots, takes_keys
from node.ledger.contracts.training.protected_types import (
    ApproveSecure,
    ApproveSigned,
    CommitMasked,
    JobKey,
    JobKeys,
    KeySignatures,
    ShareRoot,
    ShareRoots,
    UnableToUnmask,
)
from node.ledger.contracts.training.rounds import companions, is_model_impossible
from node.ledger.contracts.training.state_keys import key_signatures_key, keys_key, shares_key
from node.ledger.contracts.training.store import emit, has_signed_keys, options_of
from node.ledger.contracts.training.types import REASON_CHARACTERS_MAX, HaveBy, Phase


def approve_secure(context: Context, call: ApproveSecure) -> None:
    """Approve a secure job, and publish the key from which the others derive their pairwise masks."""
    id_ = call.approve.job
    require_unsigned(context, id_)
    accept_approval(context, call.approve)
    if not takes_keys(context, options_of(context, id_)):
        raise Rejected("not-secure", "this job does not use secure aggregation; approve it without a key")
    _add_key(context, id_, call.key)


def approve_signed(context: Context, call: ApproveSigned) -> None:
    """Approve a query, and publish a job key with the signature that the other owners require."""
    id_ = call.approve.job
    accept_approval(context, call.approve)
    if not has_signed_keys(context, id_):
        raise Rejected("not-signed", "this job has no signed job keys; approve it without a signature")
    _add_key(context, id_, call.key)
    context.store(key_signatures_key(id_), KeySignatures((*key_signatures(context, id_), call.signature)))


def _add_key(context: Context, id_: Digest, key: PublicKey) -> None:
    if not is_exchange_key(key):
        raise Rejected("bad-key", "the job key is not a valid X25519 public key")
    context.store(keys_key(id_), JobKeys((*job_keys(context, id_), JobKey(context.org, key))))


def secure_approval_companions(view: View, call: ApproveSecure | ApproveSigned) -> frozenset[OrgId]:
    """Members expected to approve soon."""
    return approval_companions(view, call.approve)


def commit_masked(context: Context, call: CommitMasked) -> None:
    """Commit to a masked update and to the shares of its seeds. Like `commit-from`, it may be submitted early."""
    id_, number = call.commit.commit.job, call.commit.commit.training_round
    if not load_open(context, id_).is_masked(number):
        raise Rejected("not-secure", "updates are not masked in this training round; commit without shares")
    accept_commitment(context, call.commit)
    # Only an early commitment can be replaced, so this never changes the shares of an open round.
    others = tuple(root for root in share_roots(context, id_, number).roots if root.org != context.org)
    context.store(shares_key(id_, number), ShareRoots(number, (*others, ShareRoot(context.org, call.shares))))


def masked_companions(view: View, call: CommitMasked) -> frozenset[OrgId]:
    """Members expected to commit soon."""
    return companions(view, call.commit)


def unable_to_unmask(context: Context, call: UnableToUnmask) -> None:
    """Report that the round's sum cannot be unmasked. The job fails once no model can reach a quorum.

    The round is never repeated without the suspect: two sums that differ by one update would reveal that update.
    """
    open_ = load_reported(context, call.job, call.training_round, Phase.CLOSING)
    if not open_.aggregation.secure:
        raise Rejected("not-secure", "this job does not use secure aggregation, so there is nothing to unmask")
    if not is_text(call.why, REASON_CHARACTERS_MAX):
        raise Rejected("bad-reason", f"give the reason in at most {REASON_CHARACTERS_MAX} printable characters")
    if any(report.org == context.org for report in open_.round.haves):
        raise Rejected("already", "you have reported the result of this training round")
    open_.round = replace(open_.round, haves=(*open_.round.haves, HaveBy(context.org, ZERO_DIGEST)))
    emit(context, "unable", call.job, call.training_round, context.org)
    if is_model_impossible(open_):
        open_.fail(f"the sum cannot be unmasked; {context.org} reports: {call.why}")
    open_.save()
