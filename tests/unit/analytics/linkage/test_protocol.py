"""Private set intersection against Python's sets, and with peers that don't cooperate."""

import hashlib
import itertools
import random
import secrets
from collections.abc import Callable

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from nacl import bindings

from node.analytics.linkage import protocol
from node.analytics.linkage.errors import PeerError
from node.analytics.linkage.group import FIELD, derive_key, hash_to_points, multiply, multiply_received
from node.analytics.linkage.protocol import Attempt
from node.ledger.contracts.linkages import Purpose

pytestmark = pytest.mark.tier("ci")

BATCH = 4
ORDER_8 = bytes.fromhex("e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800")
SHARED, OURS, THEIRS = ([f"{name}-{n}" for n in range(3)] for name in ("shared", "ours", "theirs"))

Tamper = Callable[[int, bytes], bytes]


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(protocol, "BATCH_IDS", BATCH)


def side(purpose, ids, peer_ids, *, is_proposer, context=b"attempt", seed=None) -> Attempt:
    seed = seed or secrets.token_bytes(32)
    return Attempt(purpose, ids, is_proposer=is_proposer, context=context, peer_ids=peer_ids, seed=seed)


def pair(purpose, ours=SHARED + OURS, theirs=SHARED + THEIRS) -> tuple[Attempt, Attempt]:
    proposer = side(purpose, ours, len(set(theirs)), is_proposer=True)
    return proposer, side(purpose, theirs, len(set(ours)), is_proposer=False)


def run(proposer: Attempt, answerer: Attempt, tamper: Tamper = lambda _, message: message) -> list[bytes]:
    """The messages. The proposer's have even positions."""
    messages: list[bytes] = []
    received = b""
    while (message := (proposer, answerer)[len(messages) % 2].step(received).message) is not None:
        received = tamper(len(messages), message)
        messages.append(received)
    return messages


def at(position: int, change: Callable[[bytes], bytes]) -> Tamper:
    return lambda now, message: change(message) if now == position else message


def items(message: bytes) -> list[bytes]:
    return [message[start : start + 32] for start in range(0, len(message), 32)]


def encoded(number: int) -> bytes:
    return number.to_bytes(32, "little")


def is_on_curve(u: int) -> bool:
    return pow(u**3 + 486662 * u**2 + u, (FIELD - 1) // 2, FIELD) == 1


def with_small_component(point: bytes) -> bytes:
    """Adding the point of order 2 inverts u."""
    return encoded(pow(int.from_bytes(point, "little"), -1, FIELD))


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize(
    ("both", "only_ours", "only_theirs"),
    [(0, 1, 1), (1, 0, 0), (0, 0, 5), (0, 5, 0), (4, 0, 0), (8, 4, 0), (5, 1, 12), (3, 14, 2), (0, 9, 9)],
)
def test_results_equal_set_intersection(purpose, both, only_ours, only_theirs):
    shared = {f"é{n}" for n in range(both)}
    ours = [*shared, *(f"a{n}" for n in range(only_ours)), *shared]
    theirs = [*shared, *(f"b{n}" for n in range(only_theirs))]
    proposer, answerer = pair(purpose, ours, theirs)

    run(proposer, answerer)

    assert proposer.outcome.shared == both
    assert set(proposer.outcome.matches) == (set() if purpose is Purpose.COUNT else shared)
    if purpose is Purpose.MATCH:
        assert answerer.outcome == proposer.outcome
        assert len({key for key in proposer.outcome.matches.values() if len(key) == 16}) == both
    else:
        assert (answerer.outcome.shared, answerer.outcome.matches) == (None, {})


def test_points_equal_those_of_other_implementations():
    digests = [secrets.token_bytes(32) for _ in range(9)]
    key = derive_key(secrets.token_bytes(32))
    openssl = X25519PrivateKey.from_private_bytes(key.scalar)

    points = hash_to_points(digests)
    keyed = multiply_received(key.scalar, points)

    edwards = map(bindings.crypto_core_ed25519_from_uniform, digests)
    assert points == list(map(bindings.crypto_sign_ed25519_pk_to_curve25519, edwards))
    assert keyed == [openssl.exchange(X25519PublicKey.from_public_bytes(point)) for point in points]


def test_every_key_has_an_inverse():
    points = hash_to_points([bytes(range(32))])

    for seed in range(40):
        key = derive_key(encoded(seed))
        assert multiply(key.inverse, multiply(key.scalar, points)) == points


def test_validation_equals_the_curve_equation_at_each_position():
    scalar = derive_key(bytes(32)).scalar
    valid = hash_to_points([encoded(n + 1) for n in range(2)])
    chance = random.Random(1)

    for position in [0, 1, 2] * 20:
        u = chance.randrange(FIELD)
        points = [*valid[:position], encoded(u), *valid[position:]]
        if is_on_curve(u):
            multiply_received(scalar, points)
        else:
            with pytest.raises(PeerError, match="invalid point"):
                multiply_received(scalar, points)


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("position", [0, 1], ids=["request", "response"])
@pytest.mark.parametrize(
    "point",
    [encoded(0), encoded(1), ORDER_8, encoded(FIELD - 1), encoded(2), encoded(FIELD + 9), encoded(2**255 + 9)],
    ids=["order-2", "order-4", "order-8", "minus-1", "twist", "unreduced", "top-bit"],
)
def test_invalid_points_are_rejected(purpose, position, point):
    if purpose is Purpose.COUNT and position == 1:
        position = 5  # The earlier responses have only tags.
    with pytest.raises(PeerError, match="invalid point"):
        run(*pair(purpose), at(position, lambda message: point + message[32:]))


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize(
    "change", [lambda message: message[:-1] or b"x", lambda message: message + bytes(32 * (BATCH + 1))]
)
def test_every_message_of_a_wrong_length_is_rejected(purpose, change):
    for position in range(len(run(*pair(purpose)))):
        with pytest.raises(PeerError, match="wrong length"):
            run(*pair(purpose), at(position, change))


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("is_proposer", [True, False], ids=["proposer", "answerer"])
@pytest.mark.parametrize("size", [5, 7, 8, 12])
def test_a_peer_sends_exactly_the_ids_that_were_charged(purpose, is_proposer, size):
    honest = side(purpose, SHARED + OURS, 6, is_proposer=not is_proposer)
    cheat = side(purpose, [f"guess-{n}" for n in range(size)], 6, is_proposer=is_proposer)

    with pytest.raises(PeerError, match="wrong length"):
        run(*((cheat, honest) if is_proposer else (honest, cheat)))

    assert honest.outcome is None


@pytest.mark.parametrize("purpose", Purpose)
def test_nothing_is_answered_after_the_end_or_an_error(purpose):
    proposer, finished = pair(purpose)
    request = run(proposer, finished)[0]
    _, failed = pair(purpose)
    with pytest.raises(PeerError):
        failed.step(b"x")

    for answerer in (finished, failed):
        with pytest.raises(PeerError, match="after the end"):
            answerer.step(request)


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("position", [0, 1], ids=["request", "response"])
def test_a_replayed_batch_is_rejected(purpose, position):
    ids = [f"id-{n}" for n in range(2 * BATCH)]
    sent = []

    def replay(now: int, message: bytes) -> bytes:
        sent.append(message)
        return sent[position] if now == position + 2 else message

    with pytest.raises(PeerError, match="twice"):
        run(*pair(purpose, ids, ids), replay)


@pytest.mark.parametrize("purpose", Purpose)
def test_a_repeat_with_a_small_order_component_is_rejected(purpose):
    with pytest.raises(PeerError, match="twice"):
        run(*pair(purpose), at(0, lambda message: with_small_component(message[32:64]) + message[32:]))


def test_repeated_evaluations_cannot_raise_a_count():
    with pytest.raises(PeerError, match="twice"):
        run(*pair(Purpose.COUNT), at(5, lambda message: message[:32] * BATCH))


@pytest.mark.parametrize("claim", ["points", "tags", "random"])
def test_a_proposer_cannot_claim_ids_that_it_does_not_know(claim):
    proposer, answerer = pair(Purpose.MATCH, OURS, THEIRS)
    response = answerer.step(proposer.step(b"").message).message
    claims = {"points": response[:96], "tags": response[96:], "random": secrets.token_bytes(96)}

    with pytest.raises(PeerError, match="without a valid proof"):
        answerer.step(claims[claim])

    assert answerer.outcome is None


def test_a_proof_needs_an_evaluation_that_was_charged():
    answerer = side(Purpose.MATCH, THEIRS, 3, is_proposer=False)
    answerer.step(side(Purpose.MATCH, OURS, 3, is_proposer=True).step(b"").message)
    earlier_proofs = run(*pair(Purpose.MATCH, THEIRS, THEIRS))[2]

    with pytest.raises(PeerError, match="without a valid proof"):
        answerer.step(earlier_proofs)


def test_a_repeated_proof_is_rejected():
    with pytest.raises(PeerError, match="without a valid proof"):
        run(*pair(Purpose.MATCH), at(4, lambda proofs: proofs[:32] * BATCH))


def test_a_proposer_can_withhold_matches():
    proposer, answerer = pair(Purpose.MATCH)

    run(proposer, answerer, at(4, lambda proofs: proofs[:32].ljust(len(proofs), b"\0")))

    assert (proposer.outcome.shared, answerer.outcome.shared) == (3, 1)
    assert answerer.outcome.matches.items() < proposer.outcome.matches.items()


@pytest.mark.parametrize("purpose", [Purpose.DEDUPLICATE, Purpose.MATCH])
def test_an_answerer_cannot_claim_ids_that_it_does_not_know(purpose):
    # It knows every hash function, and echoes the points, which makes its key 1.
    proposer = side(purpose, OURS, 3, is_proposer=True)
    points = items(proposer.step(b"").message)
    hashes = protocol._Party(purpose, THEIRS, b"attempt", 3, bytes(32))

    step = proposer.step(b"".join(points + [hashes.tag(b"tag", point) for point in points]))

    assert not any(step.message or b"")
    if purpose is Purpose.MATCH:
        proposer.step(b"")
    assert proposer.outcome.shared == 0


def test_a_modified_proposer_can_turn_a_count_into_the_list():
    guesses = [*SHARED[:2], *OURS[:2]]
    blinders = {id_: protocol._Party(Purpose.COUNT, [id_], b"attempt", 3, secrets.token_bytes(32)) for id_ in guesses}
    answerer = side(Purpose.COUNT, SHARED, len(guesses), is_proposer=False)

    tags = set(items(answerer.step(b"".join(own.keyed_points([id_])[0] for id_, own in blinders.items())).message))
    points = items(answerer.step(b"").message)

    found = [
        id_ for id_, own in blinders.items() if tags & {own.tag(b"count", p) for p in multiply(own.key.inverse, points)}
    ]
    assert found == SHARED[:2]


def test_one_item_of_a_count_cannot_test_two_guesses():
    hashes = protocol._Party(Purpose.COUNT, ["any"], b"attempt", 3, bytes(32))
    digests = [protocol._hash(b"id", hashes._salt, id_.encode()) for id_ in SHARED[:2]]
    both = bindings.crypto_core_ed25519_add(*map(bindings.crypto_core_ed25519_from_uniform, digests))
    answerer = side(Purpose.COUNT, SHARED, 1, is_proposer=False)

    received = items(answerer.step(bindings.crypto_sign_ed25519_pk_to_curve25519(both)).message)
    received += items(answerer.step(b"").message)

    # The guesses are confirmed if any item, or any sum or difference of two, is another item or has it as its tag.
    us = [u for item in received if (u := int.from_bytes(item, "little")) < FIELD and is_on_curve(u)]
    edwards = [encoded((u - 1) * pow(u + 1, -1, FIELD) % FIELD) for u in us]
    operations = (bindings.crypto_core_ed25519_add, bindings.crypto_core_ed25519_sub)
    combined = [operation(*two) for two in itertools.combinations(edwards, 2) for operation in operations]
    ys = [int.from_bytes(point, "little") % 2**255 for point in combined]
    sums = [encoded((1 + y) * pow(1 - y, -1, FIELD) % FIELD) for y in ys]
    assert not {*sums, *(hashes.tag(b"count", point) for point in sums + received)} & set(received)


@pytest.mark.parametrize("purpose", Purpose)
def test_attempts_with_different_contexts_match_nothing(purpose):
    proposer = side(purpose, SHARED, 3, is_proposer=True, context=b"earlier")

    run(proposer, side(purpose, SHARED, 3, is_proposer=False))

    assert proposer.outcome.shared == 0


@pytest.mark.parametrize("purpose", Purpose)
def test_attempts_have_no_item_in_common_and_no_id_or_key(purpose):
    first, second = pair(purpose), pair(purpose)

    sent, sent_again = (b"".join(run(*sides)) for sides in (first, second))

    assert set(items(sent)) & set(items(sent_again)) <= {bytes(32)}, "only the padding repeats"
    for id_ in SHARED + OURS + THEIRS:
        assert id_.encode() not in sent
        assert hashlib.sha256(id_.encode()).digest() not in sent
    for id_, key in first[0].outcome.matches.items():
        assert not key or (key not in sent and key != second[0].outcome.matches[id_])


@pytest.mark.parametrize("purpose", Purpose)
def test_messages_do_not_depend_on_the_order_of_rows(purpose):
    def messages(ids: list[str]) -> list[bytes]:
        proposer = side(purpose, ids, len(ids), is_proposer=True, seed=encoded(1))
        return run(proposer, side(purpose, ids, len(ids), is_proposer=False, seed=encoded(2)))

    ids = [f"id-{n}" for n in range(10)]

    assert messages(ids) == messages(ids[::-1])


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize(("ours", "theirs"), [(8, 8), (9, 14), (14, 3)])
def test_the_number_and_lengths_of_messages_do_not_depend_on_the_result(purpose, ours, theirs):
    def lengths(shared: int) -> tuple[int, ...]:
        first = ours - shared
        sides = pair(purpose, [f"id-{n}" for n in range(ours)], [f"id-{first + n}" for n in range(theirs)])
        messages = run(*sides)
        assert sides[0].outcome.shared == shared
        return tuple(map(len, messages))

    assert len({lengths(shared) for shared in range(min(ours, theirs) + 1)}) == 1


def test_the_order_of_ids_depends_on_the_secret_seed():
    ids = [f"id-{n:02}" for n in range(30)]

    orders = [protocol._Party(Purpose.MATCH, ids, b"attempt", 1, encoded(seed)).ids for seed in range(3)]

    assert len({tuple(order) for order in [ids, *orders]}) == 4


def test_the_evaluations_of_a_count_are_sorted_across_batches():
    points = items(b"".join(run(*pair(Purpose.COUNT))[5::2]))

    assert len(points) == 6
    assert points == sorted(points)


@pytest.mark.parametrize("purpose", [Purpose.COUNT, Purpose.DEDUPLICATE])
def test_the_proposers_messages_do_not_depend_on_the_result(purpose):
    def requests(theirs: list[str]) -> list[bytes]:
        proposer = side(purpose, SHARED + OURS, 3, is_proposer=True, seed=bytes(32))
        return run(proposer, side(purpose, theirs, 6, is_proposer=False))[::2]

    assert requests(SHARED) == requests(THEIRS)
