"""A recipient's signed statement that it has deleted the rows of a grant that has ended. Nobody can verify it."""

from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.access import store
from node.ledger.contracts.access.permissions import basis, grant_refusal
from node.ledger.contracts.contract import Context, Rejected, View
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class ReportDeletion:
    """`report-deletion`: the recipient's vault has no version of this grant, and nothing that is derived from one."""

    basis: Digest


@dataclass(frozen=True, slots=True)
class Deletion:
    """A recorded statement. It doesn't cover exported files, backups or models."""

    basis: Digest
    data: str
    recipient: OrgId
    transaction: Digest
    """It has the recipient's signature."""
    time_ms: int


def report_deletion(context: Context, call: ReportDeletion) -> None:
    """Record the statement. The grant must have ended, so that no later fetch can outdate it."""
    grant = basis(context.ledger, call.basis)
    if grant is None:
        raise Rejected("unknown-basis", "No request or authorisation of this id is on the ledger.")
    if grant.recipient != context.org:
        raise Rejected("not-recipient", f"Only {grant.recipient} can report that it has deleted these rows.")
    if not store.fetches(context, grant.id):
        raise Rejected("not-fetched", "Nothing was fetched under this grant.")
    if grant_refusal(context.ledger, grant.id, time_ms=context.time_ms) is None:
        raise Rejected("not-ended", "The grant is still in force; cancel it first.")
    if context.get(_key(grant.id)) is not None:
        raise Rejected("already-reported", "The deletion is already on the ledger.")
    context.store(_key(grant.id), Deletion(grant.id, grant.data, context.org, context.transaction, context.time_ms))
    store.emit(context, "deleted", grant)


def deletion(ledger: Readable, basis_id: Digest) -> Deletion | None:
    """The recipient's statement for this grant, if it has made one."""
    return View(ledger, store.NAME).load(Deletion, _key(basis_id))


def _key(basis_id: Digest) -> str:
    return f"deleted/{basis_id.hex()}"
