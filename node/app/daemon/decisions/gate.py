"""Submits the operator's transactions, except for decisions that lack an approver."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from node.app.consent.entries.approvals import name_of, terms_of
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.registry import method_of
from node.app.consent.lifecycle.decisions import decision_of, drop_taken_back, is_open, proposal_of
from node.app.consent.lifecycle.in_progress import approving
from node.app.consent.lifecycle.seen_terms import SeenTerms
from node.app.consent.lifecycle.sign_off import AwaitsSecond, SignOff, person_of
from node.app.consent.lifecycle.store import JournalFile
from node.app.consent.lifecycle.withdrawals import withdrawal_of
from node.app.daemon.consent.delivery import Withdrawals
from node.app.daemon.transactions import Transactions
from node.app.daemon.vote_first import is_new_work, require_vote
from node.app.folder.first_approvals import Decision, FirstApproval
from node.app.folder.vaults import own_records
from node.base.ports import StateReader
from node.base.shielding import shielded
from node.base.types import Digest, OrgId
from node.edge.rpc import OperatorRefusal, Outcome
from node.edge.rpc.actor import caller
from node.engine.capability import Capability
from node.engine.loop import SubmissionRefused
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import JobView

APPROVAL_WAIT_S = 60.0


@dataclass(frozen=True, eq=False)
class DecisionGate(Capability):
    """Methods raise `OperatorRefusal`."""

    org: OrgId
    state: StateReader
    journal: JournalFile
    sign_off: SignOff
    transactions: Transactions
    withdrawals: Withdrawals
    seen: SeenTerms

    def status(self) -> Mapping[str, Any]:
        waiting = self.sign_off.first_approvals.all() if self.sign_off.needs_two else []
        listed = [_summary(first) for first in waiting if self._is_open(first.decision)]
        return {"approvers": 2 if self.sign_off.needs_two else 1, "first_approvals": listed}

    def approving(self, work: JobView | StudyView) -> AbstractContextManager[None]:
        """Begin the approval of a job, study or query. Its permit must be made from this view, within the block."""
        require_vote(self.state)
        self.seen.require(name_of(work), terms_of(work))
        return approving(self.journal)

    async def submit(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        """Sign and send any transaction; with `wait_s`, wait for its block."""
        if (held := self._hold(contract, method, payload)) is not None:
            return held
        if (withdrawal := withdrawal_of(contract, method, payload)) is not None:
            # A budget may be a raise.
            with approving(self.journal):
                return await self.withdrawals.submit(withdrawal, wait_s)
        if not method_of(contract, method).is_proposal:
            with approving(self.journal):
                return await self.transactions.submit(contract, method, payload, wait_s)
        # A caller that hangs up must not leave a proposal without its proposer.
        outcome = await shielded(self._propose(contract, method, payload))
        id_ = Digest(outcome.transaction)
        return outcome if wait_s is None else await self.transactions.wait(id_, contract, method, payload, wait_s)

    async def submit_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        """Sign and send transactions without waiting for a block."""
        held: list[Outcome | None] = []
        for call in calls:
            try:
                held.append(self._hold(*call))
            except OperatorRefusal as refusal:
                held.append(Outcome(b"", False, 0, False, "not-approved", str(refusal)))
        free = [call for call, outcome in zip(calls, held, strict=True) if outcome is None]
        with approving(self.journal):
            sent = iter(await shielded(self._send_many(free)) if free else ())
        return [outcome or next(sent) for outcome in held]

    async def submit_approved(self, subject: bytes, contract: str, method: str, payload: bytes) -> Outcome:
        """Submit the approval of a job, study or query that has passed `SignOff.require`, and wait for its block."""
        outcome = await self.transactions.submit(contract, method, payload, APPROVAL_WAIT_S)
        for first in self.sign_off.first_approvals.all():
            if first.decision.subject == subject.hex() and first.decision.kind != "allow-without":
                self.sign_off.first_approvals.remove(first.decision)
        return outcome

    def _hold(self, contract: str, method: str, payload: bytes) -> Outcome | None:
        """The outcome of a call that waits for a second person; None if it may be sent."""
        if is_new_work(contract, method, payload):
            require_vote(self.state)
        approvals = self.sign_off.first_approvals
        if (decided := decision_of(self._shown(), contract, method, payload)) is not None:
            decision, findings = decided
            approvals.drop(lambda first: not self._is_open(first.decision), "it has ended", by_daemon=True)
            if self.sign_off.needs_two and not self._is_open(decision):
                raise OperatorRefusal(f"{decision.title} does not wait for this member's approval")
            if method_of(contract, method).permits and (proposal := proposal_of(decision)):
                self.seen.require(proposal)
            try:
                self.sign_off.require(decision, findings)
            except AwaitsSecond as first:
                return first.outcome
            approvals.remove(decision)
        elif (withdrawal := withdrawal_of(contract, method, payload)) is not None:
            drop_taken_back(approvals, withdrawal)
        return None

    def _is_open(self, decision: Decision) -> bool:
        return is_open(self._shown(), decision)

    def _shown(self) -> Shown:
        return Shown(self.org, self.state, self.journal.read(), own_records(self.sign_off.folder, self.org))

    async def _propose(self, contract: str, method: str, payload: bytes) -> Outcome:
        outcome = await self.transactions.submit(contract, method, payload, None)
        self._remember_proposer(outcome.transaction)
        return outcome

    async def _send_many(self, calls: Sequence[tuple[str, str, bytes]]) -> list[Outcome]:
        try:
            results = await self.transactions.submit_many(calls)
        except SubmissionRefused as refused:
            raise OperatorRefusal(f"{refused} ({refused.code})") from refused
        for (contract, method, _), result in zip(calls, results, strict=True):
            if method_of(contract, method).is_proposal and not isinstance(result, SubmissionRefused):
                self._remember_proposer(result)
        return [
            Outcome(b"", False, 0, False, result.code, str(result))
            if isinstance(result, SubmissionRefused)
            else Outcome(result, False, 0, False, "", "")
            for result in results
        ]

    def _remember_proposer(self, transaction: bytes) -> None:
        """Not in a thread: nobody may approve the proposal before this write."""
        try:
            self.sign_off.proposers.put(transaction, person_of(caller()))
        except OSError as error:
            raise OperatorRefusal(
                f"{transaction.hex()[:16]} was proposed, but its proposer cannot be stored ({error}); withdraw it"
            ) from error


def _summary(first: FirstApproval) -> dict[str, Any]:
    """Without the person, the terms and the comment, because every role reads the status."""
    decision = first.decision
    fields = {"id": decision.id, "kind": decision.kind, "subject": decision.subject, "what": decision.title}
    return {**fields, "since_ms": first.time_ms}
