"""Private set intersection as a strict alternation of messages, without I/O or randomness of its own.

`count` is Diffie-Hellman intersection with sorted evaluations (De Cristofaro, Gasti and Tsudik, 2012). `deduplicate`
and `match` follow Jarecki and Liu, "Fast Secure Computation of Set Intersection" (2010). Each role is a generator that
yields its messages and is sent the peer's. docs/internals/linkage.md has the equations, and what a modified peer gains.

- Every message is a sequence of 32-byte items. The two lists' sizes fix the number of messages and their lengths,
  which a relay sees.
- A member sends its ids in a secret random order.
- The answerer's own points leave only as hashes. Otherwise one evaluation could test a sum of several guesses.
- The proposer compares the lists only after the answerer's last item, so its pace reveals no match.
"""

import hashlib
from collections.abc import Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, assert_never

from node.analytics.linkage.errors import PeerError
from node.analytics.linkage.group import derive_key, hash_to_points, multiply, multiply_received
from node.analytics.linkage.messages import BATCH_IDS, ITEM_BYTES, KEY_BYTES, Step
from node.ledger.contracts.linkages import Purpose

_PADDING: Final = bytes(ITEM_BYTES)
"""Takes the place of a proof."""


@dataclass(frozen=True, slots=True, repr=False)
class Outcome:
    """What one member has learned."""

    shared: int | None = None
    """The number of ids in both lists. The answerer learns it only in `match`."""
    matches: Mapping[str, bytes] = field(default_factory=dict)
    """The shared ids, if this member learns them. In `match`, each has its common key."""


class Attempt:
    """One member's side of one run. It cannot be resumed after an error."""

    def __init__(
        self, purpose: Purpose, ids: Collection[str], *, is_proposer: bool, context: bytes, peer_ids: int, seed: bytes
    ) -> None:
        """`context` is the same at both members, and `seed` is 32 secret bytes. Both are fresh for each attempt.

        Exactly `peer_ids` ids are accepted from the peer, so that number bounds its guesses.
        """
        party = _Party(purpose, ids, context, peer_ids, seed)
        self._party = party
        self._exchange = _propose(party) if is_proposer else _answer(party)
        next(self._exchange)
        self.outcome: Outcome | None = None
        """Set by the last step."""

    def step(self, received: bytes) -> Step:
        """Take the peer's message, which is empty in the proposer's first step. Raises `PeerError`."""
        try:
            return Step(self._exchange.send(received), self._party.progress, is_done=False)
        except StopIteration as stop:
            if stop.value is None:
                raise PeerError("the peer sent a message after the end of the attempt") from None
            last, self.outcome = stop.value
            return Step(last, 1.0, is_done=True)


class _Party:
    """A member's ids and key, and the checks of what it receives."""

    def __init__(self, purpose: Purpose, ids: Collection[str], context: bytes, peer_ids: int, seed: bytes) -> None:
        assert all(ids), "blank ids would match each other"
        self.purpose = purpose
        self.key = derive_key(seed)
        self.ids = sorted(set(ids), key=lambda id_: _hash(b"order", seed, id_.encode()))
        self.peer_ids = peer_ids
        self.rounds = max(1, _batch_count(len(self.ids)), _batch_count(peer_ids))
        self.shared_max = min(len(self.ids), peer_ids)
        self.progress = 0.0
        self._salt = _hash(b"context", bytes(ITEM_BYTES), purpose.name.encode() + b"/" + context)

    def own_batch(self, round_: int) -> list[str]:
        """The ids of a round."""
        self.progress = round_ / self.rounds
        return self.ids[round_ * BATCH_IDS : (round_ + 1) * BATCH_IDS]

    def peer_batch_size(self, round_: int) -> int:
        """The number of the peer's ids in a round."""
        return max(0, min(BATCH_IDS, self.peer_ids - round_ * BATCH_IDS))

    def keyed_points(self, ids: Sequence[str]) -> list[bytes]:
        """H1(id) under this member's key."""
        digests = [_hash(b"id", self._salt, id_.encode()) for id_ in ids]
        return multiply(self.key.scalar, hash_to_points(digests))

    def tag(self, domain: bytes, point: bytes, id_: str = "") -> bytes:
        """Points have a fixed length, so the concatenation is unambiguous."""
        return _hash(domain, self._salt, point + id_.encode())

    def outcome(self, points: Mapping[str, bytes]) -> Outcome:
        """The outcome for the shared ids, given their points under the answerer's key."""
        if self.purpose is Purpose.DEDUPLICATE:
            return Outcome(len(points), dict.fromkeys(points, b""))
        return Outcome(len(points), {id_: self.tag(b"common", point, id_)[:KEY_BYTES] for id_, point in points.items()})


_Exchange = Generator[bytes, bytes, tuple[bytes | None, Outcome]]
"""Returns the last message, if this member sends it, and the outcome."""


def _propose(party: _Party) -> _Exchange:
    _items((yield b""), 0)
    match party.purpose:
        case Purpose.COUNT:
            return (yield from _propose_count(party))
        case Purpose.DEDUPLICATE | Purpose.MATCH:
            return (yield from _propose_intersection(party))
        case _:
            assert_never(party.purpose)


def _answer(party: _Party) -> _Exchange:
    match party.purpose:
        case Purpose.COUNT:
            return (yield from _answer_count(party))
        case Purpose.DEDUPLICATE | Purpose.MATCH:
            return (yield from _answer_intersection(party))
        case _:
            assert_never(party.purpose)


def _propose_count(party: _Party) -> _Exchange:
    peer_tags: set[bytes] = set()
    for round_ in range(party.rounds):
        response = yield b"".join(party.keyed_points(party.own_batch(round_)))
        _add_distinct(peer_tags, _items(response, party.peer_batch_size(round_)))
    own_tags: set[bytes] = set()
    for start in range(0, len(party.ids), BATCH_IDS):
        response = yield b""
        points = multiply_received(party.key.inverse, _items(response, min(BATCH_IDS, len(party.ids) - start)))
        _add_distinct(own_tags, [party.tag(b"count", point) for point in points])
    return None, Outcome(len(own_tags & peer_tags))


def _answer_count(party: _Party) -> _Exchange:
    answers: set[bytes] = set()
    response = b""
    for round_ in range(party.rounds):
        request = yield response
        _add_distinct(answers, multiply_received(party.key.scalar, _items(request, party.peer_batch_size(round_))))
        response = b"".join(party.tag(b"count", point) for point in party.keyed_points(party.own_batch(round_)))
    # Sorted as a whole: within batches, the proposer would learn how many of each batch are shared.
    ordered = sorted(answers)
    for start in range(0, len(ordered), BATCH_IDS):
        _items((yield response), 0)
        response = b"".join(ordered[start : start + BATCH_IDS])
    return response, Outcome()


def _propose_intersection(party: _Party) -> _Exchange:
    points: list[bytes] = []
    peer_tags: set[bytes] = set()
    for round_ in range(party.rounds):
        ids = party.own_batch(round_)
        response = yield b"".join(party.keyed_points(ids))
        items = _items(response, len(ids) + party.peer_batch_size(round_))
        points += multiply_received(party.key.inverse, items[: len(ids)])
        _add_distinct(peer_tags, items[len(ids) :])
    pairs = zip(party.ids, points, strict=True)
    shared = {id_: point for id_, point in pairs if party.tag(b"tag", point, id_) in peer_tags}
    if party.purpose is Purpose.MATCH:
        proofs = sorted(party.tag(b"proof", point, id_) for id_, point in shared.items())
        proofs += [_PADDING] * (party.shared_max - len(proofs))
        for start in range(0, party.shared_max, BATCH_IDS):
            _items((yield b"".join(proofs[start : start + BATCH_IDS])), 0)
    return None, party.outcome(shared)


def _answer_intersection(party: _Party) -> _Exchange:
    answered: set[bytes] = set()
    own_points: list[bytes] = []
    response = b""
    for round_ in range(party.rounds):
        request = yield response
        answers = multiply_received(party.key.scalar, _items(request, party.peer_batch_size(round_)))
        _add_distinct(answered, answers)
        ids = party.own_batch(round_)
        points = party.keyed_points(ids)
        own_points += points
        tags = [party.tag(b"tag", point, id_) for id_, point in zip(ids, points, strict=True)]
        response = b"".join(answers + tags)
    if party.purpose is Purpose.DEDUPLICATE:
        return response, Outcome()
    answered.clear()
    return (yield from _accept_proofs(party, own_points, response))


def _accept_proofs(party: _Party, points: Sequence[bytes], response: bytes) -> _Exchange:
    """Send the last tags. Then accept each id whose proof arrives, which needs both the id and its keyed point."""
    unproven = {party.tag(b"proof", points[at], id_): at for at, id_ in enumerate(party.ids)}
    shared: dict[str, bytes] = {}
    for start in range(0, party.shared_max, BATCH_IDS):
        request = yield response
        for proof in _items(request, min(BATCH_IDS, party.shared_max - start)):
            if proof == _PADDING:
                continue
            at = unproven.pop(proof, None)
            if at is None:
                raise PeerError("the peer claimed a match without a valid proof")
            shared[party.ids[at]] = points[at]
        response = b""
    return response, party.outcome(shared)


def _items(message: bytes, count: int) -> list[bytes]:
    if len(message) != count * ITEM_BYTES:
        raise PeerError("the peer sent a message of the wrong length")
    return [message[at : at + ITEM_BYTES] for at in range(0, len(message), ITEM_BYTES)]


def _add_distinct(seen: set[bytes], items: Collection[bytes]) -> None:
    """In a count, repeating one id twice and the next four times would reveal which of them are shared."""
    expected = len(seen) + len(items)
    seen.update(items)
    if len(seen) != expected:
        raise PeerError("the peer sent the same point or tag twice")


def _batch_count(ids: int) -> int:
    return -(-ids // BATCH_IDS)


def _hash(domain: bytes, salt: bytes, data: bytes) -> bytes:
    """`salt` has 32 bytes."""
    return hashlib.blake2b(salt + data, digest_size=ITEM_BYTES, person=b"lepton/" + domain).digest()
