"""Exact jobs, whose rounds sum integers over all participants instead of averaging updates.

Two sums that differ by one member would reveal that member's values, and a quorum that chose the state could steer what
the others contribute. So:

- Weights are 1, and every participant contributes to every round.
- Every round, including round 0, closes unanimously. Any disagreement fails the job.
- Nobody is dropped, and no range is reassigned: the job waits for a missing member. A member that leaves ends it.
- Sums are masked if the job has enough participants for that. Every leaf has random padding, which salts a sum's root.
- Members publish no metrics, and there is no evaluation round. They end the job early with `finish`.
- `stop` only asks the members to finish after the next round, because the ledger cannot turn a state into a result.
"""

from dataclasses import replace

from node.base.types import ZERO_DIGEST, Digest
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.training.aggregation import BILLION, Aggregation
from node.ledger.contracts.training.exact_types import Finish, Finished
from node.ledger.contracts.training.jobs import propose_with_leaves
from node.ledger.contracts.training.open_round import load_reported
from node.ledger.contracts.training.options import JobOptions
from node.ledger.contracts.training.payloads import Have, LeafTerms
from node.ledger.contracts.training.phases import ENDINGS_DIFFER
from node.ledger.contracts.training.rounds import have
from node.ledger.contracts.training.state_keys import aggregation_key, finished_key
from node.ledger.contracts.training.types import AggregationRecord, JobTerms, Phase
from node.ledger.contracts.training.validation import SECURE_MINIMUM


def exact_options(
    participants: int,
    study: Digest | None = None,
    cost: int | None = None,
    unit: str | None = None,
    *,
    signed_keys: bool = False,
) -> JobOptions:
    """The named terms of an exact job. The scale is fixed, so that commitments say nothing about the values.

    Queries have exactly these terms, and private ones a `cost` per `unit`. They keep SHA-256, because BLAKE3 gains
    little on their leaves of 1 KiB.
    """
    aggregation = Aggregation(secure=participants >= SECURE_MINIMUM, max_update_billionths=BILLION)
    options = JobOptions(aggregation, exact=True, study=study, privacy_cost=cost, privacy_unit=unit)
    # In a round of the ledger, a forged list of contributors could remove the masks despite the signatures.
    return replace(options, signed_keys=signed_keys, chained=signed_keys)


def propose_exact(context: Context, terms: JobTerms, options: JobOptions) -> None:
    """The part of `propose-job` for exact jobs."""
    count = len(terms.participants or context.members.orgs)
    privacy = () if options.study is None else (options.privacy_cost, options.privacy_unit)
    required = exact_options(count, options.study, *privacy, signed_keys=options.signed_keys)
    required = replace(required, about=options.about, chained=options.chained)
    if options != replace(required, leaf_hash=options.leaf_hash, leaf_values_max=options.leaf_values_max):
        raise Rejected(
            "bad-exact",
            f"an exact job is secure if it has at least {SECURE_MINIMUM} participants, has a max_update of 1, and "
            "has no other optional term than the size and hash of its leaves",
        )
    if terms.minimum != count:
        raise Rejected("bad-minimum", f"an exact job needs all its participants; set the minimum to {count}")
    propose_with_leaves(context, LeafTerms(replace(terms, exponent=0), options.leaf_values_max, None))
    # A private query pays when it is asked, so the rules for the cost of a training job don't apply to it.
    context.store(aggregation_key(context.transaction), AggregationRecord(options.aggregation, None))


def finish(context: Context, call: Finish) -> None:
    """Report that the caller has stored the job's last state. The job is done when all report the same."""
    open_ = load_reported(context, call.job, call.training_round, Phase.CLOSING)
    if not open_.is_exact:
        raise Rejected("not-exact", "only an exact job ends with `finish`; report the model with `have`")
    if any(report.org == context.org and report.model != ZERO_DIGEST for report in open_.round.haves):
        raise Rejected("already", "you have reported the result of this round")
    finished = context.load(Finished, finished_key(call.job)) or Finished(call.ending, ())
    if finished.ending is not call.ending:
        open_.fail(ENDINGS_DIFFER)
        open_.save()
        return
    context.store(finished_key(call.job), replace(finished, orgs=(*finished.orgs, context.org)))
    have(context, Have(call.job, call.training_round, call.model))
