"""The state tree against a plain rebuild: the root follows from the keys and values alone."""

import tracemalloc
from hashlib import sha256
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from node.base.ports import Writes
from node.base.top_levels import FIRST_BELOW, TOP_LEVELS, TopLevels
from node.base.types import ZERO_DIGEST
from node.ledger import tree
from node.ledger.memory import MemoryState
from node.ledger.tree import (
    StateProof,
    hashed,
    prove_key,
    state_root,
    subtree,
    top_levels_over,
    tree_rows,
    updated,
    verify_key,
)

pytestmark = pytest.mark.tier("ci")

KEYS = st.binary(min_size=1, max_size=2)
VALUES = st.binary(max_size=3)


def write(state: MemoryState, changes: dict[bytes, bytes | None]) -> bytes:
    ordered = tuple(sorted(changes.items()))
    made = updated(state, ordered)
    state.apply(Writes(ordered, made.pages, made.top_levels))
    assert made.root == state_root(state)
    return made.root


def rebuilt(values: dict[bytes, bytes]) -> MemoryState:
    state = MemoryState()
    write(state, dict(values))
    return state


def rows(state: MemoryState) -> list[tuple[bytes, bytes]]:
    return list(tree_rows(sorted(state.pages.items())))


def crown_again(state: MemoryState) -> TopLevels:
    """As a store computes it when it is opened."""
    pages = sorted(state.pages.items())
    return top_levels_over(lambda start: [page for page in pages if page[0] >= start])


def plain_root(values: dict[bytes, bytes]) -> bytes:
    """As the rule says it, without pages and crown."""

    def hashed(tag: str, data: bytes) -> bytes:
        return sha256(b"lepton/state-" + tag.encode() + b"\0" + data).digest()

    def node(leaves: dict[str, bytes], depth: int) -> bytes:
        if not leaves:
            return bytes(32)
        if depth >= 4 and (len(leaves) <= tree.LEAVES_MAX or depth == tree.DEPTH_MAX):
            return hashed("node", b"\0" + b"".join(bytes.fromhex(at) + leaves[at] for at in sorted(leaves)))
        parts = [{at: leaf for at, leaf in leaves.items() if at[depth] == digit} for digit in "0123456789abcdef"]
        return hashed("node", b"\1" + b"".join(node(part, depth + 1) for part in parts))

    return node({tree.key_hash(key).hex(): hashed("value", value) for key, value in values.items()}, 0)


class TreeMachine(RuleBasedStateMachine):
    """Any history of batches leaves the same nodes as one write of what is left."""

    def __init__(self) -> None:
        super().__init__()
        self.state = MemoryState()

    @rule(changes=st.dictionaries(KEYS, st.none() | VALUES, max_size=12))
    def batch(self, changes: dict[bytes, bytes | None]) -> None:
        write(self.state, changes)

    @rule()
    def delete_all_but_one(self) -> None:
        write(self.state, dict.fromkeys(sorted(self.state.values)[1:]))

    @invariant()
    def same_as_rebuilt(self) -> None:
        again = rebuilt(self.state.values)
        assert self.state.pages == again.pages
        assert state_root(self.state) == plain_root(self.state.values)


TestTree = TreeMachine.TestCase
TestTree.settings = settings(
    max_examples=60, stateful_step_count=12, deadline=None, suppress_health_check=list(HealthCheck)
)


def test_the_empty_state_has_the_zero_root() -> None:
    state = MemoryState()
    assert state_root(state) == ZERO_DIGEST
    write(state, {b"a": b"1"})
    write(state, {b"a": None})
    assert rows(state) == []
    assert state_root(state) == ZERO_DIGEST


def test_one_key_is_its_own_root_and_a_value_changes_it() -> None:
    one, other = rebuilt({b"a": b"1"}), rebuilt({b"a": b"2"})
    assert len(one.pages) == 1
    assert state_root(one) != state_root(other)


def test_the_cost_of_a_write_grows_with_the_logarithm_of_the_state() -> None:
    state = rebuilt({b"%d" % at: b"v" for at in range(10_000)})
    made = updated(state, [(b"77", b"new")])
    assert len(made.pages) == 1
    assert len(made.top_levels) == TOP_LEVELS + 1


def test_a_small_subtree_takes_little_memory() -> None:
    """A peer's chunk of a snapshot may have one key, and there may be many of them."""
    whole, leaves = updated(MemoryState(), [(b"key", b"value")]), hashed([(b"key", b"value")])
    tracemalloc.start()
    try:
        part = subtree(0, 0, leaves)
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert part == whole
    assert most < 64 << 10


def test_the_crown_follows_from_the_pages_below_it() -> None:
    state = rebuilt({b"%d" % at: b"v" for at in range(10_000)})
    again = crown_again(state)
    assert all(again.parts(index) == state.top_levels.parts(index) for index in range(FIRST_BELOW))
    assert again.digest(0) == state_root(state)


@pytest.fixture
def low(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pages that fork at few keys, and keys that agree in many bits."""
    monkeypatch.setattr(tree, "LEAVES_MAX", 2)
    plain = tree.key_hash
    monkeypatch.setattr(tree, "key_hash", lambda key: bytes(key[0] % 3 * 5) + plain(key)[key[0] % 3 * 5 :])


@pytest.mark.usefixtures("low")
def test_pages_fork_and_come_together_again() -> None:
    random = Random(7)
    state, values, forked = MemoryState(), dict[bytes, bytes](), 0
    for _ in range(60):
        keys = [random.randbytes(2) for _ in range(random.randint(1, 30))]
        keys += random.sample(sorted(values), random.randint(0, len(values)))
        changes = {key: random.choice((None, None, random.randbytes(3))) for key in keys}
        write(state, changes)
        values = {key: value for key, value in (values | changes).items() if value is not None}
        assert rows(state) == rows(rebuilt(values))
        assert state_root(state) == plain_root(values)
        assert all(tree.is_page(page) for page in state.pages.values())
        assert crown_again(state).digest(0) == state_root(state)
        forked += sum(page[0] for page in state.pages.values())
        for key in [*keys, random.randbytes(2)]:
            proof = prove_key(state, key)
            assert verify_key(state_root(state), key, values.get(key), proof)
    assert forked > 60


@given(values=st.dictionaries(KEYS, VALUES, max_size=30), key=KEYS, guess=st.none() | VALUES)
@settings(deadline=None, max_examples=100)
def test_a_proof_shows_exactly_what_is_there(values: dict[bytes, bytes], key: bytes, guess: bytes | None) -> None:
    state = rebuilt(values)
    root = state_root(state)
    proof = prove_key(state, key)
    assert verify_key(root, key, values.get(key), proof)
    if guess != values.get(key):
        assert not verify_key(root, key, guess, proof)


@pytest.mark.parametrize("at", range(5))
def test_a_changed_proof_does_not_hold(at: int) -> None:
    state = rebuilt({b"%d" % number: b"v" for number in range(50)})
    root = state_root(state)
    *branches, leaves = prove_key(state, b"7").nodes
    changed = (
        (*branches,),
        (*branches, leaves, leaves),
        (*branches, leaves[:-1] + bytes((leaves[-1] ^ 1,))),
        (*branches, b"\x00"),
        (),
    )[at]
    assert not verify_key(root, b"7", b"v", StateProof(changed))
    assert not verify_key(root, b"7", None, StateProof(changed))


def test_absence_is_not_shown_by_leaves_from_elsewhere() -> None:
    state = rebuilt({b"%d" % number: b"v" for number in range(50)})
    root = state_root(state)
    elsewhere = prove_key(state, b"8")
    assert not verify_key(root, b"7", None, elsewhere)
