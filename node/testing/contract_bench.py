"""Tests a contract's methods against in-memory state, without blocks, nonces or signatures.

A test sets the state, makes a call, and names the writes and events that it expects: see `ContractBench.expect` and
`ContractBench.refused`. `node/ledger/contracts/README.md` explains how to write a contract and its test.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.ports import Writes
from node.base.types import Digest, Event, Height, Member, MemberSet, OrgId, Parameters, PublicKey
from node.ledger.apply import NO_METHOD
from node.ledger.contracts.contract import Context, Contract, Frame, Rejected, View
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.ledger.protocol import LATEST, entries
from node.testing.signing import verify_hash

CHAIN = Digest(bytes(32))


class ContractBench:
    """A contract and its state. Each call is executed as a block of its own, one second after the last."""

    def __init__(
        self, contract: Contract, orgs: Sequence[str], state: Mapping[str, Any] | None = None, *, protocol: int = LATEST
    ) -> None:
        """`orgs` are the members, `state` the contract's initial entries, `protocol` the ledger's protocol version."""
        self.contract = contract
        self.state = MemoryState()
        self.members = MemberSet(tuple(Member(OrgId(org), PublicKey(bytes(32))) for org in sorted(orgs)))
        self.height = 0
        self.time_ms = 1_000_000
        self.state.apply(Writes(self._stored(state or {}), ()))
        self.upgrade(protocol)

    def upgrade(self, protocol: int = LATEST) -> None:
        """Execute later calls under this protocol version, as after a vote."""
        self.state.apply(Writes(entries(protocol), ()))

    def expect(
        self, org: str, method: str, payload: Any, *, writes: Mapping[str, Any], events: Sequence[tuple[str, Any]]
    ) -> Digest:
        """Call a method and check that it makes exactly these writes and events. Returns the transaction's id.

        `writes` maps keys to new values, or to None for deleted entries. Values and bodies of events are dataclasses or
        bytes.
        """
        before = dict(self.state.values)
        id_, emitted = self.call(org, method, payload)
        after = self.state.values
        written = {key: after.get(key) for key in before.keys() | after.keys() if before.get(key) != after.get(key)}
        assert written == dict(self._stored(writes)), f"unexpected keys or values; the call wrote {sorted(written)}"
        expected = [Event(self.contract.name, name, _bytes(body)) for name, body in events]
        assert list(emitted) == expected, f"unexpected events: {[(event.contract, event.name) for event in emitted]}"
        return id_

    def refused(self, org: str, method: str, payload: Any) -> str:
        """Call a method and check that it refuses and changes nothing. Returns the refusal's code."""
        before = dict(self.state.values)
        try:
            self.call(org, method, payload)
        except Rejected as refusal:
            rejection = refusal
        else:
            raise AssertionError(f"{self.contract.name}.{method} was accepted")
        assert self.state.values == before, "a refused call changed the state"
        assert len(rejection.reason) > 10, "the reason for a refusal must be longer than 10 characters"
        return rejection.code

    def call(
        self, org: str, method: str, payload: Any, *, contract: Contract | None = None
    ) -> tuple[Digest, tuple[Event, ...]]:
        """Call a method. Returns the transaction's id and events, or raises `Rejected` and changes nothing.

        `contract` calls another contract on the same state, to prepare entries that the tested one reads.
        """
        target = contract or self.contract
        id_ = self.next_id(org, payload)
        self.height += 1
        self.time_ms += 1_000
        overlay = Overlay(self.state)
        frame = Frame(
            chain=CHAIN,
            height=Height(self.height),
            time_ms=self.time_ms,
            members=self.members,
            next_members=self.members,
            parameters=Parameters(),
            verify=verify_hash,
        )
        context = Context(overlay, target.name, frame, org=OrgId(org), transaction=id_)
        handler = target.methods[method]
        if handler.since > context.protocol:
            raise Rejected("unknown-method", NO_METHOD)
        handler.run(context, decode(handler.payload, encode(payload, handler.payload)))
        self.state.apply(Writes(tuple(overlay.changes()), ()))
        return id_, context.events

    def next_id(self, org: str, payload: Any) -> Digest:
        """The id that this call's transaction will have if it is the next one."""
        return Digest(digest("bench", (self.height + 1).to_bytes(8, "big"), org.encode(), encode(payload)))

    @property
    def view(self) -> View:
        """The contract's entries in the state."""
        return View(self.state, self.contract.name)

    def _stored(self, values: Mapping[str, Any]) -> tuple[tuple[bytes, bytes | None], ...]:
        """Keys with the contract's prefix, sorted, and values in canonical encoding."""
        prefixed = {f"{self.contract.name}/{key}".encode(): value for key, value in values.items()}
        return tuple((key, None if prefixed[key] is None else _bytes(prefixed[key])) for key in sorted(prefixed))


def _bytes(value: Any) -> bytes:
    return value if isinstance(value, bytes) else encode(value)
