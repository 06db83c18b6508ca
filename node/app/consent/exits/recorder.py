"""Writes the permits and stops of this member's own transactions, before they are signed.

Every way to submit a transaction passes here. A transaction that others made in this member's name does not.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from node.app.consent.datasets.attachments import Attachments
from node.app.consent.datasets.beneficiaries import why_model_withheld
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.stops import requested_budget
from node.app.consent.exits.methods import why_not_signed
from node.app.consent.kinds.registry import KINDS, method_of
from node.app.consent.lifecycle.gate import Gate
from node.app.consent.lifecycle.in_progress import later_stops, require_not_stopped
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.seen_terms import SeenTerms
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_stops import withdraw
from node.app.consent.lifecycle.withdrawals import Withdrawal, missed_permits, stops_of, withdrawal_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import own_records
from node.base.ports import Clock
from node.base.types import OrgId, Signature, Transaction, TransactionBody
from node.core.permits import Entry, Journal, Kind, Name, Permit, Stop, gate
from node.edge.rpc import OperatorRefusal
from node.engine.loop import SubmissionRefused
from node.ledger.audit import payload_of
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.overlay import Overlay
from node.ledger.system import later_ms


@dataclass(frozen=True, slots=True)
class Recorder:
    """The calls have all their approvers. Methods block, so that nothing is sent between a stop and its entry."""

    org: OrgId
    folder: Folder
    pending: PendingState
    gate: Gate
    attachments: Attachments
    clock: Clock
    seen: SeenTerms

    def record(self, bodies: Sequence[TransactionBody]) -> None:
        """Raises `Deferred`, and `SubmissionRefused` if the journal forbids a call or cannot be written."""
        try:
            self._record(bodies)
        except OSError as error:
            raise SubmissionRefused("no-journal", f"nothing was sent: {error}") from error
        except OperatorRefusal as refusal:
            raise SubmissionRefused("not-approved", str(refusal)) from refusal

    def withdraw(self, withdrawal: Withdrawal) -> None:
        """Put a withdrawal into force, and queue it. A budget may also be higher than before. Raises `OSError`."""
        budget = self._budget_of(withdrawal)
        withdraw(self.folder, self.org, self.pending.committed, withdrawal)
        if budget and self.pending.is_valid(withdrawal):
            journal_of(self.folder).append(*budget)

    def record_accepted(self, withdrawal: Withdrawal) -> None:
        """Put a withdrawal into force that looked like a mistake, but that a block has accepted. Raises `OSError`."""
        budget = self._budget_of(withdrawal)
        journal_of(self.folder).update(lambda journal: [*stops_of(self._before(journal), withdrawal), *budget])

    def is_request_to_finish(self, withdrawal: Withdrawal) -> bool:
        """Whether the call only asks an exact job to end."""
        return self.pending.is_request_to_finish(withdrawal, journal_of(self.folder).read())

    def warnings(self, withdrawal: Withdrawal) -> tuple[str, ...]:
        """What the call will leave in force, against the operator's likely intent."""
        return missed_permits(self._before(journal_of(self.folder).read()), withdrawal, self.clock.now().wall_ms)

    def ends_a_permit(self, withdrawal: Withdrawal) -> bool:
        """Whether the call ends or lowers a permit in force. It then counts, whatever the ledger shows."""
        if withdrawal.declared.is_conditional:
            return False
        journal, now_ms = journal_of(self.folder).read(), self.clock.now().wall_ms
        stops = stops_of(self._before(journal), withdrawal)
        return any(gate.why_ended(journal, stop.name, now_ms) is None for stop in stops)

    def _record(self, bodies: Sequence[TransactionBody]) -> None:
        file = journal_of(self.folder)
        journal = file.read()
        for body in bodies:
            if refusal := why_not_signed(self.gate, self.pending.committed, body):
                raise SubmissionRefused("no-permit", f"nothing was sent: {refusal.value}")
        if not any(self._is_relevant(journal, body) for body in bodies):
            return
        self._require_usable_files(journal, bodies)
        # A call that the ledger would reject is a mistake, and permits nothing. It may depend on earlier ones.
        state = Overlay(self.pending.committed)
        own_stops: set[Name] = set()
        for body in bodies:
            transaction = Transaction(body, Signature(bytes(64)))
            is_accepted = self.pending.run(state, transaction)
            if not self._is_relevant(journal, body):
                continue
            entries: Sequence[Entry] = ()
            withdrawal = withdrawal_of(body.contract, body.method, body.payload)
            if withdrawal is not None and not withdrawal.declared.is_budget:
                if is_accepted or self.ends_a_permit(withdrawal):
                    entries = stops_of(self._before(journal), withdrawal)
            elif is_accepted:
                entries = self._permitted(journal, state, transaction)
            if entries:
                file.update(partial(self._checked, entries, own_stops))
                own_stops.update(entry.name for entry in entries if isinstance(entry, Stop))

    def _permitted(self, journal: Journal, after: Overlay, transaction: Transaction) -> list[Entry]:
        body = transaction.body
        permits = method_of(body.contract, body.method).permits
        if permits is None:
            return []
        call = payload_of(body.contract, body.method, body.payload)
        shown = Shown(self.org, after, journal, own_records(self.folder, self.org))
        return list(permits(shown, transaction.id, call))

    def _require_usable_files(self, journal: Journal, bodies: Sequence[TransactionBody]) -> None:
        """Refuse a proposal whose files or initial model may not leave, before it has become public.

        It precedes all permits of the batch, because a deferred batch is repeated with other ids.
        """
        if not any(body.method.startswith("propose") for body in bodies):
            return
        state = Overlay(self.pending.committed)
        for body in bodies:
            transaction = Transaction(body, Signature(bytes(64)))
            if not self.pending.run(state, transaction):
                continue
            job = training.job(view(state, training.CONTRACT), transaction.id)
            if job is not None and (why := why_model_withheld(state, job)):
                raise OperatorRefusal(f"nothing was proposed. {why}")
            entries = self._permitted(journal, state, transaction)
            for permit in (entry for entry in entries if isinstance(entry, Permit)):
                status = self.attachments.of_proposal(permit, transaction.id, state)
                if not status.is_usable:
                    raise OperatorRefusal(f"nothing was proposed, because {status.reason}")

    def _checked(self, entries: Sequence[Entry], own_stops: set[Name], journal: Journal) -> list[Entry]:
        """`own_stops` are those of the batch's earlier calls, which a later one may undo. Raises `OperatorRefusal`."""
        stops = [stop for stop in later_stops() if stop.name not in own_stops]
        for permit in (entry for entry in entries if isinstance(entry, Permit)):
            require_not_stopped(journal, permit, stops)
            if permit.name.kind is Kind.GRANT:
                # Its terms lack the request's further operations. It was just made from the ledger's current record.
                self.seen.require(permit.name)
            elif KINDS[permit.name.kind].is_proposed:
                self.seen.require(permit.name, permit.terms)
        return [self._dated(entry) for entry in entries]

    def _is_relevant(self, journal: Journal, body: TransactionBody) -> bool:
        withdrawal = withdrawal_of(body.contract, body.method, body.payload)
        if withdrawal is None:
            method = method_of(body.contract, body.method)
            return method.permits is not None and method.may_permit(journal)
        # A queued one has its entries, and is submitted many times.
        is_queued = any(stored.withdrawal == withdrawal for stored in self.pending.stored)
        return not (is_queued or self._carries_out_refusal(withdrawal) or self.is_request_to_finish(withdrawal))

    def _carries_out_refusal(self, withdrawal: Withdrawal) -> bool:
        """Refusing an approved amendment withdraws from it. Unlike a person's withdrawal, that spares the study."""
        queued = [stored.withdrawal for stored in self.pending.stored]
        refusals = [one for one in queued if (one.contract, one.method) == ("studies", "refuse")]
        return any(withdrawal in self.pending.follow_ups(refusal) for refusal in refusals)

    def _budget_of(self, withdrawal: Withdrawal) -> list[Entry]:
        """The permit for the budget that the call sets, unless a stop has overtaken it."""
        if not withdrawal.declared.is_budget:
            return []
        call = payload_of(withdrawal.contract, withdrawal.method, withdrawal.payload)
        budget = requested_budget(self._before(journal_of(self.folder).read()), call)
        if any(stop.name == budget.name for stop in later_stops()):
            return []
        return [self._dated(budget)]

    def _before(self, journal: Journal) -> Shown:
        return Shown(self.org, self.pending.committed, journal)

    def _dated(self, entry: Entry) -> Entry:
        """With the time from which its transaction's validity is counted."""
        return replace(entry, time_ms=later_ms(self.pending.committed, self.clock.now().wall_ms))
