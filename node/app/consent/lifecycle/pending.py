"""The ledger as it will be once it has this member's pending withdrawals.

The contracts themselves compute it, so every permission check that reads this state obeys a withdrawal at once.
"""

from collections.abc import Iterator

from node.app.consent.entries.approvals import has_other_terms
from node.app.consent.lifecycle.withdrawals import Stored, Withdrawal, WithdrawalFiles
from node.base.codec import DecodeError
from node.base.crypto import verify
from node.base.ports import StateReader
from node.base.top_levels import TopLevels
from node.base.types import Digest, Height, OrgId, Signature, Transaction, TransactionBody
from node.core.permits import Journal
from node.ledger import system
from node.ledger.apply import members_at_head, run_transaction
from node.ledger.audit import payload_of
from node.ledger.contracts import membership, training
from node.ledger.contracts.contract import Frame, view
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.errors import Unacceptable
from node.ledger.overlay import Overlay
from node.ledger.state import Readable


class PendingState:
    """Implements `StateReader`. Its tree is that of the committed state, so it must not be used for proofs."""

    def __init__(self, org: OrgId, chain: Digest, committed: StateReader, files: WithdrawalFiles) -> None:
        self._org = org
        self._chain = chain
        self._files = files
        self._names: frozenset[str] = frozenset()
        self._overlay: tuple[object, Overlay] | None = None
        self._removal: tuple[object, bool] | None = None
        self.committed = committed
        self.stored: list[Stored] = []
        """Oldest first."""
        self.damaged: list[str] = []
        """The paths of files that cannot be read."""
        self.refresh()

    def refresh(self) -> None:
        """Notice added and removed files. Raises `OSError`."""
        if (names := self._files.names()) == self._names and not self.damaged:
            return
        self._names, self.stored, self.damaged = names, [], []
        for name in sorted(names):
            try:
                self.stored.append(self._files.read(name))
            except OSError, ValueError, DecodeError:
                self.damaged.append(str(self._files.directory / name))
        self.stored.sort(key=lambda stored: stored.time_ms)

    def add(self, withdrawal: Withdrawal) -> None:
        """Queue a call whose stops the journal already has. Raises `OSError`."""
        self._files.add(withdrawal)
        self.refresh()

    @property
    def revision(self) -> object:
        return self.committed.revision, self._names

    @property
    def top_levels(self) -> TopLevels:
        return self.committed.top_levels

    def page(self, number: int) -> bytes | None:
        return self.committed.page(number)

    def get(self, key: bytes) -> bytes | None:
        return self._current().get(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._current().scan(prefix)

    def is_being_removed(self) -> bool:
        """Whether the committed state has scheduled this member's removal. Cached, because every chunk asks."""
        revision = self.committed.revision
        if self._removal is None or self._removal[0] != revision:
            members = members_at_head(self.committed)
            coming = membership.coming_members(view(self.committed, membership.NAME), members)
            self._removal = revision, self._org in members.keys and self._org not in coming.keys
        return self._removal[1]

    def is_valid(self, withdrawal: Withdrawal) -> bool:
        """Whether the committed state would accept the call."""
        return self.apply(Overlay(self.committed), withdrawal)

    def has_effect(self, withdrawal: Withdrawal) -> bool:
        """Whether the committed state has anything that the call takes back."""
        return any(map(self.is_valid, (withdrawal, *self.follow_ups(withdrawal))))

    def is_request_to_finish(self, withdrawal: Withdrawal, journal: Journal) -> bool:
        """Whether the call stops an exact job. That needs more of this member's sums."""
        if (withdrawal.contract, withdrawal.method) != ("training", "stop"):
            return False
        call = payload_of(withdrawal.contract, withdrawal.method, withdrawal.payload)
        job = training.job(view(self.committed, training.CONTRACT), call.job)
        return job is not None and job.exact and not has_other_terms(journal, job)

    def follow_ups(self, withdrawal: Withdrawal) -> Iterator[Withdrawal]:
        """Further calls that carry out the same decision, where they are valid.

        The ledger may move on before it has a withdrawal: a job starts, a grant lands or an amendment replaces a study.
        """
        return map(Withdrawal.of, withdrawal.declared.follow_ups(self.committed, self._org, withdrawal.call))

    def _current(self) -> Readable:
        if not self.stored:
            return self.committed
        if self._overlay is None or self._overlay[0] != self.revision:
            overlay = Overlay(self.committed)
            for stored in self.stored:
                for call in (stored.withdrawal, *self.follow_ups(stored.withdrawal)):
                    self.apply(overlay, call)
            self._overlay = self.revision, overlay
        return self._overlay[1]

    def frame(self) -> Frame:
        """That of the next block, at the time of the last one."""
        head, members = system.head(self.committed), system.quorums(self.committed).next
        parameters = system.parameters(self.committed)
        return Frame(self._chain, Height(head.height + 1), head.time_ms, members, members, parameters, verify)

    def apply(self, overlay: Overlay, call: Withdrawal) -> bool:
        """Run a call of this member on an overlay of the committed state. Returns whether it is accepted."""
        return self.run(overlay, self._unsigned(call.contract, call.method, call.payload))

    def rejection(self, contract: str, method: str, payload: bytes) -> tuple[str, str] | None:
        """The code and reason with which the next block would reject a call of this member, if that is known."""
        transaction = self._unsigned(contract, method, payload)
        try:
            receipt = run_transaction(Overlay(self.committed), CONTRACTS, self.frame(), transaction)
        except Unacceptable:
            return None
        return None if receipt.accepted else (receipt.code, receipt.reason)

    def _unsigned(self, contract: str, method: str, payload: bytes) -> Transaction:
        body = TransactionBody(self._chain, self._org, 0, self.frame().time_ms, contract, method, payload)
        return Transaction(body, Signature(bytes(64)))

    def run(self, overlay: Overlay, transaction: Transaction) -> bool:
        """Like `apply`, for a transaction whose id matters. Its signature is not checked."""
        try:
            return run_transaction(overlay, CONTRACTS, self.frame(), transaction).accepted
        except Unacceptable:
            return False
