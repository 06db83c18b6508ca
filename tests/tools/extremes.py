"""A member that runs the real engines, but signs transactions with extreme field values."""

import dataclasses
import enum
import random
import typing
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from node.base.codec import decode, encode
from node.base.codec.hints import fields, item, optional, union
from node.base.crypto import verify
from node.base.types import Digest, Height, OrgId, PublicKey, Signature, Transaction, TransactionBody
from node.engine.loop import SubmissionRefused
from node.ledger import apply, system
from node.ledger.contracts.contract import Frame
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.overlay import Overlay
from node.testing.cluster import ClusterMember
from tests.tools.fuzz.values import draw

Call = tuple[str, str, bytes]
INTEGERS = (-(2**63), -9, -1, 0, 1, 2**31, 2**53 + 1, 2**63 - 1)
TEXTS = ("", "x" * 64, "x" * 300, "ä€😀", "../../x", "a/b", "[/bold]", "{0}%s", "\x1b[31m")
BYTES = (b"", b"{}", b"null", b"\xff" * 64, b"[" * 5_000)
DRAWS = 8
"""Random payloads for each method in one `probe`, and random items for an empty tuple or a missing value."""


class ExtremeMember:
    """Replaces calls of a member by variants that differ in one field and that the contract accepts.

    Engines only act on deep states, such as a task with reported ranges, which random payloads never reach. So the
    variants start from what the member's own engines send, and the least tried field goes first.
    """

    def __init__(self, member: ClusterMember, orgs: Sequence[str], rng: random.Random) -> None:
        self._member = member
        self._rng = rng
        self._orgs = tuple(OrgId(org) for org in (*orgs, "stranger"))
        self._seen: dict[Any, list[Any]] = defaultdict(list)
        self._send = member.up.submitter.submit_many
        member.up.submitter.submit_many = self._send_variants  # type: ignore[method-assign]
        # A modified daemon signs even what its own gate refuses.
        member.up.submitter._record = partial(_record_if_permitted, member.up.submitter._record)
        self.rate = 1.0
        """The fraction of calls that are replaced."""
        self.tried = Counter[tuple[str, str, str]]()
        """How often each (contract, method, field) was sent with an extreme value that a dry run accepted."""
        self.sent: list[str] = []
        self.faults: list[str] = []
        """Payloads on which a contract raised an exception instead of refusing."""

    async def probe(self, *, skip: Sequence[str] = ()) -> None:
        """Call every method with random values, preferring an accepted payload. `skip` names `contract.method`s."""
        calls = []
        for name, contract in CONTRACTS.items():
            for method, spec in contract.methods.items():
                if f"{name}.{method}" not in skip:
                    drawn = [(name, method, data) for data in self._encoded(spec.payload, self._drawn(spec.payload))]
                    calls += [call for call in drawn if self._is_accepted(call)][:1] or drawn[:1]
        self.sent += map(_describe, calls)
        await self._send(calls)

    def learn(self, hint: Any, value: Any) -> None:
        """Remember a value and its parts, so that random payloads name things that exist."""
        if value is None:
            return
        hint = optional(hint) or (type(value) if union(hint) else hint)
        if dataclasses.is_dataclass(hint):
            for name, field in fields(hint):
                self.learn(field, getattr(value, name))
        elif (entry := item(hint)) is not None:
            for one in value:
                self.learn(entry, one)
        elif hint in (Digest, str) and value not in self._seen[hint]:
            self._seen[hint].append(value)

    async def _send_variants(self, calls: Sequence[Call]) -> Any:
        return await self._send([self._variant(call) for call in calls])

    def _variant(self, call: Call) -> Call:
        contract, method, payload = call
        hint = CONTRACTS[contract].methods[method].payload
        honest = decode(hint, payload)
        self.learn(hint, honest)
        if self._rng.random() >= self.rate:
            return call
        variants = [(path, value) for path, value in self._variants(hint, honest, "") if value != honest]
        self._rng.shuffle(variants)
        for path, value in sorted(variants, key=lambda variant: self.tried[contract, method, variant[0]]):
            for data in self._encoded(hint, [value]):
                if self._is_accepted(changed := (contract, method, data)):
                    self.tried[contract, method, path] += 1
                    self.sent.append(_describe(changed))
                    return changed
        return call

    def _variants(self, hint: Any, value: Any, path: str) -> Iterator[tuple[str, Any]]:
        """Copies of `value` with one extreme part, each with that part's path."""
        if (inner := optional(hint)) is not None:
            yield path, None
            for one in self._drawn(inner)[:1] if value is None else [value]:
                yield from self._variants(inner, one, path)
        elif union(hint):
            yield from self._variants(type(value), value, path)
        elif dataclasses.is_dataclass(hint):
            for name, field in fields(hint):
                for where, part in self._variants(field, getattr(value, name), f"{path}.{name}"):
                    yield where, dataclasses.replace(value, **{name: part})
        elif (entry := item(hint)) is not None:
            yield from ((path, changed) for changed in ((), value * 2, value[::-1]))
            for first in value[:1] or self._drawn(entry):
                for where, part in self._variants(entry, first, f"{path}[]"):
                    yield where, (part, *value[1:])
        else:
            yield from ((path, extreme) for extreme in self._extremes(hint))

    def _extremes(self, hint: Any) -> Sequence[Any]:
        if hint is OrgId:
            return self._orgs
        if hint is Digest:
            return [bytes(32), b"\xff" * 32, *self._seen[Digest][-4:]]
        if isinstance(hint, typing.NewType):
            return self._extremes(hint.__supertype__)
        if issubclass(hint, enum.IntEnum):
            return list(hint)
        return {int: INTEGERS, str: TEXTS, bytes: BYTES, bool: (False, True)}[hint]

    def _drawn(self, hint: Any) -> list[Any]:
        known: dict[Any, Any] = {
            OrgId: lambda rng: rng.choice(self._orgs),
            Digest: lambda rng: rng.choice(self._seen[Digest][-12:] or [bytes(32)]),
            PublicKey: lambda rng: rng.randbytes(32),
            Signature: lambda rng: rng.randbytes(64),
            str: lambda rng: rng.choice(rng.choice((TEXTS, self._seen[str] or TEXTS))),
            int: lambda rng: rng.choice(rng.choice((INTEGERS, (0, 1, 2)))),
        }
        return [draw(hint, known, self._rng) for _ in range(DRAWS)]

    def _encoded(self, hint: Any, values: Sequence[Any]) -> Iterator[bytes]:
        for value in values:
            try:
                yield encode(value, hint)
            except ValueError:
                continue

    def _is_accepted(self, call: Call) -> bool:
        node = self._member.up
        state = node.store.state
        head, members = system.head(state), apply.members_at_head(state)
        frame = Frame(
            node.chain, Height(head.height + 1), head.time_ms + 1, members, members, system.parameters(state), verify
        )
        transaction = Transaction(TransactionBody(node.chain, node.org, 0, 0, *call), Signature(bytes(64)))
        # The mempool calls this on unchecked payloads, outside the guard that protects block execution.
        apply.companions(state, transaction)
        receipt = apply.run_transaction(Overlay(state), CONTRACTS, frame, transaction)
        if receipt.code == "contract-failed":
            self.faults.append(_describe(call))
        return receipt.accepted


def _describe(call: Call) -> str:
    contract, method, payload = call
    return f"{contract}.{method} {decode(CONTRACTS[contract].methods[method].payload, payload)!r:.600}"


def _record_if_permitted(record, bodies):
    with suppress(SubmissionRefused):
        record(bodies)
