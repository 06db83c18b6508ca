"""Performs the effects of the cores: they become inputs of other cores, or effects of the replica."""

from itertools import islice
from typing import assert_never

from node.base.types import OrgId, PeerFault, SendTo, Transaction
from node.core import consensus, gossip, mempool
from node.core.mempool import Refused
from node.engine.replica_blocks import ReplicaBlocks
from node.engine.replica_io import AppendVotes, Send, SubmissionAccepted

REPEATED_MAX = 100
"""Pending transactions that are repeated at one time."""


class ReplicaEffects(ReplicaBlocks):
    """Runs the cores until none has an input left."""

    def _drain(self) -> None:
        """Give the cores their inputs, until no effect creates another one."""
        self._build_deferred_proposal()
        while self._queue or self._admitted:
            if not self._queue:
                self._forward_admitted()
            self._queue.popleft()()

    def _step_consensus(self, item: consensus.Input) -> None:
        for effect in self._consensus.step(item, now=self._now):
            self._perform_consensus(effect)

    def _step_gossip(self, item: gossip.Input) -> None:
        for effect in self._gossip.step(item, now=self._now):
            self._perform_gossip(effect)

    def _step_mempool(self, item: mempool.Input) -> None:
        for effect in self._mempool.step(item, now=self._now):
            self._perform_mempool(effect)

    def _perform_consensus(self, effect: consensus.Effect) -> None:
        match effect:
            case consensus.PersistVotes(messages):
                entries = tuple(self._encode(message) for message in messages)
                self._permit.record_signature(self._consensus.height)
                self._twins.record_votes(messages)
                self._effects.append(AppendVotes(self._consensus.height, entries))
            case consensus.Broadcast(message):
                data = self._encode(message)
                self._effects.extend(Send(org, data) for org in self._head.audience)
            case SendTo(peer, message):
                self._send(peer, message)
            case consensus.BuildBlock():
                self._deferred_proposal = effect
                self._build_deferred_proposal()
            case consensus.ExecuteProposal(proposal):
                self._begin_assembly(proposal)
            case consensus.ExecuteBlock(block):
                self._execute(block, self._org)
            case consensus.Decide(block, certificate):
                if self._committing is None:
                    self._commit(self._head.execute(block), certificate, durable=True)
            case PeerFault():
                self._effects.append(effect)
            case consensus.Equivocated(first, second):
                self._evidence.add(first, second, self._head.members, self._now)
            case _:
                assert_never(effect)

    def _perform_gossip(self, effect: gossip.Effect) -> None:
        match effect:
            case SendTo(peer, message):
                self._send(peer, message)
            case gossip.SendPending(peer, own_only):
                for batch in gossip.batches(self._pending_of(self._org if own_only else None)):
                    self._send(peer, gossip.message_of(batch))
            case gossip.ApplyBlock():
                self._apply(effect)
            case PeerFault():
                self._effects.append(effect)
            case _:
                assert_never(effect)

    def _perform_mempool(self, effect: mempool.Effect) -> None:
        match effect:
            case mempool.Admitted(transaction):
                self._admitted.append(transaction)
            case Refused() | PeerFault():
                self._effects.append(effect)
            case _:
                assert_never(effect)

    def _forward_admitted(self) -> None:
        """Send newly pending transactions to the peers, and add them to a proposal that lacks them."""
        admitted, self._admitted = tuple(self._admitted), []
        self._effects.extend(
            SubmissionAccepted(transaction.id) for transaction in admitted if transaction.body.org == self._org
        )
        self._tell_gossip(gossip.NewTransactions(admitted))
        if self._assembly.add(admitted):
            self._assemble()

    def _pending_of(self, org: OrgId | None) -> list[Transaction]:
        chosen = (waiting for waiting in self._mempool.candidates() if org is None or waiting.body.org == org)
        return list(islice(chosen, REPEATED_MAX))
