"""Gives the members of an in-process cluster any state, as a dishonest quorum's snapshot could.

A temporary contract method writes the entries. The members run unchanged code otherwise.
"""

import os
from contextlib import aclosing, contextmanager
from dataclasses import dataclass, replace
from unittest.mock import patch

from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.base.codec import decode, encode
from node.base.ports import BulkRefused
from node.base.types import Transaction, TransactionBody
from node.engine.exchange.requests import ask_for
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import Method
from node.ledger.overlay import Overlay


@dataclass(frozen=True)
class Write:
    key: str
    value: bytes | None


@dataclass(frozen=True)
class Forged:
    writes: tuple[Write, ...]


class Forger:
    """Keys are `CONTRACT/...`. The member `org` submits the forgeries."""

    def __init__(self, cluster, org):
        self.cluster = cluster
        self.member = cluster[org]

    @property
    def state(self):
        return self.member.up.store.state

    def entries(self, *contracts, state=None):
        scans = ((state or self.state).scan(f"{contract}/".encode()) for contract in contracts)
        return {key.decode(): value for scan in scans for key, value in scan}

    async def write(self, entries):
        """Values are bytes or records. None deletes an entry."""
        writes = [Write(key, each if isinstance(each, bytes | None) else encode(each)) for key, each in entries.items()]
        record = await self.member.submit(sharing.NAME, "share", encode(Forged(tuple(writes))))
        assert record.receipt.accepted, record.receipt.reason
        await self.cluster.until_height(record.height)

    async def change(self, key, kind, **fields):
        await self.write({key: replace(decode(kind, self.state.get(key.encode())), **fields)})

    async def reset(self, entries, *contracts):
        """Make these the contracts' only entries."""
        now = self.entries(*contracts)
        await self.write({key: entries.get(key) for key in now | entries if entries.get(key) != now.get(key)})

    async def call(self, org, contract, method, payload):
        """Apply a valid call that `org` never made, to its own contract. Returns the transaction's id."""
        id_, state = self.run(org, contract, method, payload)
        assert id_ is not None
        await self.reset(self.entries(contract, state=state), contract)
        return id_

    def run(self, org, contract, method, payload, before=None):
        """The id that such a call would have, or None if it is invalid, and the state after it."""
        chain, nonce = self.member.up.chain, int.from_bytes(os.urandom(7))
        transaction = Transaction(TransactionBody(chain, org, nonce, 0, contract, method, encode(payload)), bytes(64))
        overlay = before or Overlay(self.state)
        is_valid = PendingState(org, chain, self.state, WithdrawalFiles(self.member.folder)).run(overlay, transaction)
        return transaction.id if is_valid else None, overlay


@contextmanager
def forging(cluster, org):
    with patch.dict(sharing.SHARING.methods, {"share": Method(Forged, _apply)}):
        yield Forger(cluster, org)


async def refusal(member, peer, request):
    """Why a member refuses a peer's request; None if it sends anything."""
    try:
        async with aclosing(member.up.exchange.serve(peer, encode(ask_for(request, wait_ms=0)))) as response:
            await anext(response)
    except BulkRefused as refused:
        return str(refused)
    return None


def _apply(context, call):
    for write in call.writes:
        contract, _, key = write.key.partition("/")
        if write.value is None:
            context.acting_on(contract).delete(key)
        else:
            context.acting_on(contract).put(key, write.value)
