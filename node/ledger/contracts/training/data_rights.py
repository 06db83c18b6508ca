"""Checks whether participants may train on their registered data sets, at the approval and before each training round.

A granted request permits training only in jobs whose purpose is exactly that of the request. An `authorize` permits any
purpose. Members may always use their own data.

An expired or revoked grant never becomes valid again, so exclusion from a job is permanent. A participant is also
excluded if its data set gets a privacy budget that the job has not paid.
"""

from collections.abc import Collection
from dataclasses import replace

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import access, privacy, sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Context, Refusal, Rejected, View
from node.ledger.contracts.training.options import JobOptions
from node.ledger.contracts.training.store import aggregation_of, emit, options_of
from node.ledger.contracts.training.types import USED_MAX, Job, LeftOut, Used
from node.ledger.state import Readable

PERMISSION_CHECK_STEPS = 1_000
"""Steps charged for checking one data set, which takes a tenth of a millisecond."""
CHARGED_MAX = 256
"""Limit on the data sets charged for when a round opens. The charge must fit in a block, or the job would stall."""


def why_not_used(ledger: Readable, used: tuple[Used, ...], org: OrgId, purpose: str, *, time_ms: int) -> Refusal | None:
    """Why the member may not train on these data sets for this purpose at this time; None if it may."""
    for dataset in used:
        if dataset.basis is None:
            continue
        reason = access.why_not_usable(ledger, dataset.basis, org, dataset.data, Operation.TRAIN, time_ms=time_ms)
        if reason is not None:
            return Refusal("not-usable", f"{dataset.data}: {reason}")
        basis = access.basis(ledger, dataset.basis)
        if basis is not None and basis.purpose not in ("", purpose):
            return Refusal(
                "purpose-outside",
                f"{dataset.data}: It was granted for the purpose {basis.purpose}, "
                f"and the job is for another: {purpose}.",
            )
    return None


def check_used(context: Context, used: tuple[Used, ...], purpose: str, members: Collection[OrgId]) -> None:
    """Raise `Rejected` if a data set does not exist, or may not serve this purpose or work among these members."""
    names = [(dataset.data, dataset.version) for dataset in used]
    if len(used) > USED_MAX or names != sorted(set(names)):
        raise Rejected("bad-used", f"name at most {USED_MAX} data sets, each once, in ascending order")
    # Each check may have to read a long agreement.
    context.frame.budget.spend(context.org, PERMISSION_CHECK_STEPS * len(used))
    for dataset in used:
        if sharing.version(context.other(sharing.NAME), dataset.data, dataset.version) is None:
            raise Rejected("unknown-data", "no such version of this data set is registered; list the data sets")
        if dataset.basis is None and data_owner(dataset.data) != context.org:
            raise Rejected("no-basis", "the data set is another's: name the grant that lets you train on it")
    if refusal := why_not_used(context.ledger, used, context.org, purpose, time_ms=context.time_ms):
        raise Rejected(*refusal)
    for dataset in used:
        if refusal := access.beneficiary_refusal(context.ledger, dataset.basis, dataset.data, members):
            raise Rejected(*refusal)


def charge_budgets(context: Context, id_: Digest, used: tuple[Used, ...]) -> None:
    """Charge the caller's approval to the privacy budgets of its data sets. Raises `Rejected`."""
    options = options_of(context, id_) if context.protocol >= privacy.UNITS_SINCE else JobOptions()
    if options.study is not None and options.privacy_cost is not None:
        # It was charged when it was asked.
        return
    for dataset in used:
        if refusal := why_without_rows(context.ledger, dataset, context.org):
            raise Rejected(*refusal)
    unit = options.privacy_unit
    privacy.charge(context, [dataset.data for dataset in used], id_, aggregation_of(context, id_).privacy_cost, unit)


def why_without_rows(ledger: Readable, dataset: Used, org: OrgId) -> Refusal | None:
    """Why a grantee cannot have the rows, and so could only waste their budget; None if it can."""
    refusal = None if dataset.basis is None else privacy.why_key_withheld(ledger, dataset.data, org)
    return (
        refusal if refusal and not access.store.counts(View(ledger, access.NAME), dataset.data, org).fetches else None
    )


def refund_budgets(context: Context, id_: Digest, job: Job) -> None:
    """Refund all approvals of a job that ends before it has started."""
    for approval in job.approvals:
        privacy.refund(context, [dataset.data for dataset in approval.used], id_, approval.org)


def leave_out(context: Context, id_: Digest, job: Job, purpose: str) -> Job:
    """Exclude participants that may no longer use their data, with an event for each. Returns the updated job."""
    excluded = {left.org for left in job.left_out}
    # Charge for this, because one member alone can open hundreds of training rounds in a block.
    checked = sum(dataset.basis is not None for approval in job.approvals for dataset in approval.used)
    context.frame.budget.spend(context.org, PERMISSION_CHECK_STEPS * min(checked, CHARGED_MAX))
    for approval in job.approvals:
        if approval.org in excluded:
            continue
        refusal = why_not_used(context.ledger, approval.used, approval.org, purpose, time_ms=context.time_ms)
        refusal = refusal or privacy.why_unpaid(context.ledger, [use.data for use in approval.used], id_, approval.org)
        if refusal is None:
            continue
        absent = tuple(org for org in job.absent if org != approval.org)
        job = replace(job, absent=absent, left_out=(*job.left_out, LeftOut(approval.org, refusal.reason)))
        emit(context, "left-out", id_, job.training_round, f"{approval.org}: {refusal.reason}")
    return job
